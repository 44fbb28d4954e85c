"""When the tags and versions in member lists have changed. `stale_entries` draws the conclusions."""

from math import inf
from typing import Final

from moot.lab.history.metadata import Metadata
from moot.lab.history.records import Seen
from moot.lab.world.processes import Process

FREQUENT_CHANGES: Final = 3
"""A member that changes its tags this often by itself within `World.aftermath` is taken to keep changing them."""


class MetadataChanges:
    """The changes of `Seen.metadata`. Without `keeps_past`, only the last few of each process are known."""

    def __init__(self, *, keeps_past: bool) -> None:
        self.varying: set[str] = set()
        """The members that have been listed with more than one value. Only their entries can be stale."""
        self._keeps_past = keeps_past
        self._first: dict[str, Metadata] = {}
        self._own: dict[Process, list[Seen]] = {}
        self._updated_at: dict[tuple[str, str], float] = {}

    def add(self, seen: Seen, before: Seen | None, observer: Process | None) -> None:
        """Note that an entry has changed from `before` to `seen`, in the list of the process `observer`."""
        if seen.metadata is not None:
            if self._first.setdefault(seen.subject, seen.metadata) != seen.metadata:
                self.varying.add(seen.subject)
            if before is not None and before.metadata not in (None, seen.metadata):
                self._updated_at[seen.observer, seen.subject] = seen.at
        if observer is not None and observer.member == seen.subject:
            own = self._own.setdefault(observer, [])
            if not own or own[-1].metadata != seen.metadata:
                own.append(seen)
            if not self._keeps_past:
                del own[: -FREQUENT_CHANGES - 1]

    @property
    def are_observed(self) -> bool:
        """Whether any list has shown tags."""
        return bool(self._first)

    def own_entries(self, process: Process) -> list[Seen]:
        """A process's first entry for itself, and each later one with other metadata."""
        return self._own.get(process, [])

    def updated_at(self, observer: str, member: str) -> float:
        """When an entry last got other metadata than it had, or `-inf`."""
        return self._updated_at.get((observer, member), -inf)
