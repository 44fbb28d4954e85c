"""The kinds of observations that an agent allows.

Checkers use them to tell "nothing happened" from "nothing was seen".
"""

import enum
from typing import Annotated, Final

from msgspec import Meta, Struct

from moot.lab.language.goals import VOTERS
from moot.lab.language.selectors import LEADER
from moot.lab.language.views import GONE, Status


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
    """The values that the program's recipe names, or the leader that a moot agent serves."""

    @property
    def noun(self) -> str:
        """The observable's name in a sentence."""
        return {"members": "member lists", "events": "user events", "http": "response times"}.get(self, self.value)


class Capabilities(Struct, frozen=True, forbid_unknown_fields=True):
    """The observations that an agent allows, and how to read them. `program` is a short name such as `nomad`."""

    program: str
    observables: tuple[Observable, ...]
    interval: Annotated[float, Meta(ge=0.0, le=1e6)] = 0.0
    """The time between polls in seconds, or 0 if the agent reports each change when it happens."""
    time_factor: Annotated[float, Meta(gt=0.0, le=1e6)] = 1.0
    """How many times longer than moot the program takes to notice things."""
    is_exact: bool = True
    """Whether it keeps listing members that have failed or left, and tells the two apart, as Serf does."""
    has_left: bool = True
    """Whether its list is known to have the status `left`."""
    missing: Status = Status.NONE
    """The status that the history gives a member that its list has dropped."""
    admits_outsiders: bool = False
    """Whether agents that the cluster did not start can reach it."""
    sends_heartbeats: bool = False
    """Whether it is a client that does not gossip. Its servers list it, and need a majority to change its status."""
    failover: Annotated[float, Meta(ge=0.0, le=1e6)] = 0.0
    """For how many seconds after an election the servers may keep such a client without a heartbeat."""
    needs_majority: bool = False
    """Whether its list changes only while it belongs to a connected majority."""
    needs_admission: bool = False
    """Whether a new process belongs to the pool only after the lab has asked a peer to add it."""
    voters: tuple[tuple[str, str], ...] = ()
    """Names and values, such as `role` and `master`. A majority also needs most of the members that have them."""
    disturbing: tuple[str, ...] = ()
    """The names of its own operations after which members need time to agree again, such as `failover`."""
    resetting_voters: tuple[str, ...] = ()
    """The names of its own operations after which the servers that stay down no longer count."""
    commands: tuple[str, ...] = ()
    """The names of its own operations that are commands. They also work while it is down."""

    @property
    def has_list(self) -> bool:
        """Whether the lab can read its member list."""
        return Observable.MEMBERS in self.observables

    @property
    def has_list_or_values(self) -> bool:
        """Whether the lab can read its member list, or any values."""
        return self.has_list or Observable.VALUES in self.observables

    def may_have_value(self, name: str) -> bool:
        """Whether a step may use this value. For a program with a recipe, the recipe has the last word."""
        return Observable.VALUES in self.observables and (not self.is_observed_in_process or name in (LEADER, VOTERS))

    @property
    def is_observed_in_process(self) -> bool:
        """Whether the lab observes its engine, and every request to it. Nothing else reveals incarnations."""
        return Observable.INCARNATIONS in self.observables

    @property
    def unlisted(self) -> frozenset[Status]:
        """The statuses that can mean that the list does not have a member."""
        return frozenset({Status.NONE, self.missing})

    def equivalents(self, status: Status) -> frozenset[Status]:
        """The statuses that count as this one.

        Unless it `is_exact`, a program may forget a failed or left member at any time, and may force a failed member
        to leave. So `left` and unlisted both count as `failed`.
        """
        if self.is_exact or status not in GONE:
            return frozenset({status})
        if status is Status.FAILED or (status is Status.LEFT and not self.has_left):
            return GONE
        return self.unlisted | {status}


MOOT: Final = Capabilities("moot", tuple(kind for kind in Observable if kind is not Observable.VALUES))
