"""The kinds of observations that an agent allows.

Checkers use them to tell "nothing happened" from "nothing was seen".
"""

import enum
from typing import Annotated, Final

from msgspec import Meta, Struct

from moot.lab.model.views import Status


class Observable(enum.StrEnum):
    MEMBERS = "members"
    """The status of each member in the agent's view."""
    SUSPICIONS = "suspicions"
    INCARNATIONS = "incarnations"
    """Incarnations and Lamport times."""
    EVENTS = "events"
    KEYS = "keys"
    HTTP = "http"
    """The response times of the agent's API."""
    TRAFFIC = "traffic"
    VALUES = "values"
    """The values that the program's recipe names."""

    @property
    def noun(self) -> str:
        """The observable's name in a sentence."""
        return {"members": "member lists", "events": "user events", "http": "response times"}.get(self, self.value)


class Coverage(Struct, frozen=True, forbid_unknown_fields=True):
    """`program` is a short name such as `nomad`. `interval` is the time between polls in seconds, or 0 if the agent
    reports each change when it happens. `statuses` are those that its view can show.
    """

    program: str
    observables: tuple[Observable, ...]
    interval: Annotated[float, Meta(ge=0.0, le=1e6)] = 0.0
    statuses: tuple[Status, ...] = tuple(Status)


MOOT: Final = Coverage("moot", tuple(kind for kind in Observable if kind is not Observable.VALUES))
