"""Views, and what it means for them to agree. Goals, checkers and `moot cluster views` all use these definitions.

The live page repeats `groups` in JavaScript; `tests/fixtures/lab/views.json` keeps the two the same.
"""

import enum
from collections.abc import Collection, Mapping
from typing import TypeAlias

from moot.lab.model.selectors import original_of


class Status(enum.StrEnum):
    """A member's status in a view, as Serf reports it. A member under suspicion keeps its status."""

    ALIVE = "alive"
    LEAVING = "leaving"
    LEFT = "left"
    FAILED = "failed"
    NONE = "none"
    """The observer does not list the member."""


View: TypeAlias = Mapping[str, Status]
"""The status of each member that an observer lists."""
Views: TypeAlias = Mapping[str, View]
"""`views[observer][member]` is the member's status as the observer sees it."""


def alive_in(view: View) -> frozenset[str]:
    """The members that a view shows as alive. A member that is `leaving` is not alive."""
    return frozenset(name for name, status in view.items() if status is Status.ALIVE)


def is_settled(statuses: Collection[Status], *, is_running: bool) -> bool:
    """Whether the observers are right about one member: it is alive for all if it is running, and else for none."""
    return all((status is Status.ALIVE) == is_running for status in statuses)


def agreed(views: Views) -> bool:
    """Whether every member is settled, given the views of all running agents. False if no agent is running."""
    running = {original_of(observer) for observer in views}
    return bool(views) and all(alive_in(view) == running for view in views.values())


def groups(views: Views) -> list[list[str]]:
    """Group the observers that see the same members as alive, with the largest group first."""
    by_alive: dict[frozenset[str], list[str]] = {}
    for observer, view in views.items():
        by_alive.setdefault(alive_in(view), []).append(observer)
    return sorted(by_alive.values(), key=len, reverse=True)
