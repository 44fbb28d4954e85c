"""Views, and what it means for them to agree. Goals, checkers and `moot cluster views` all use these definitions.

The live page repeats `groups` in JavaScript; `tests/fixtures/lab/views.json` keeps the two the same.
"""

import enum
import re
from collections.abc import Mapping, Set
from typing import Final, TypeAlias

from moot.gossip.faults.model import FORGED_NAMES
from moot.lab.model.selectors import original_of


class Status(enum.StrEnum):
    """A member's status in a view, as Serf reports it. A member under suspicion keeps its status."""

    ALIVE = "alive"
    LEAVING = "leaving"
    LEFT = "left"
    FAILED = "failed"
    NONE = "none"
    """The observer does not list the member."""


GONE: Final = frozenset({Status.FAILED, Status.LEFT, Status.NONE})
RUNNING: Final = frozenset({Status.ALIVE, Status.LEAVING})
"""GONE and RUNNING together cover every status in a view."""
SUSPICION_MAX: Final = 30.0
"""A running member counts as alive in a view that has suspected it for less than this many seconds, at the pace 1."""
IP_ADDRESS: Final = re.compile(r"(?<![\d.])\d{1,3}(?:\.\d{1,3}){3}(?!\d)")

View: TypeAlias = Mapping[str, Status]
"""The status of each member that an observer lists."""
Views: TypeAlias = Mapping[str, View]
"""`views[observer][member]` is the member's status as the observer sees it."""


def host_of(address: str) -> str:
    """The IP address in `ip:port`."""
    return address.rpartition(":")[0]


def alive_in(view: View) -> frozenset[str]:
    """The members that a view shows as alive. A member that is `leaving` is not alive."""
    return frozenset(name for name, status in view.items() if status is Status.ALIVE)


def agreed(views: Views, external: Set[str] = frozenset(), clients: Set[str] = frozenset()) -> bool:
    """Whether every member is settled, given the views of all running agents. False if no agent is running.

    `external` are real members that the cluster did not start. Only the agents can tell whether those are running, so
    it is enough that they agree. A forged member is never running. `clients` are running members that have no view.
    """
    if not views:
        return False
    alive = alive_in(next(iter(views.values())))
    running = {original_of(observer) for observer in views} | alive.intersection(external).difference(FORGED_NAMES)
    return all(alive_in(view) == running | clients for view in views.values())


def groups(views: Views) -> list[list[str]]:
    """Group the observers that see the same members as alive, with the largest group first."""
    by_alive: dict[frozenset[str], list[str]] = {}
    for observer, view in views.items():
        by_alive.setdefault(alive_in(view), []).append(observer)
    return sorted(by_alive.values(), key=len, reverse=True)
