"""How each observer has listed each member over time.

An entry is one member in one observer's list. A claim is what that entry says, such as "moot-1 lists moot-3 as
failed".
"""

from bisect import bisect_left, bisect_right
from collections.abc import Collection, Iterator, Set
from itertools import pairwise
from math import inf
from operator import attrgetter
from typing import Final

from moot.lab.history.records import Introduced, Seen
from moot.lab.language.views import Status, View
from moot.lab.world.processes import Span

_TIME: Final = attrgetter("at")


class Claims:
    """The entries of all member lists over time. Without `keeps_past`, only the latest state of each is known.

    Members that start from a list know each other at once, which one `Introduced` record says for all of them. A
    large pool has millions of such entries, so they take no memory until they change.
    """

    def __init__(self, *, keeps_past: bool) -> None:
        self.listed: set[str] = set()
        """The members that any observer has listed at some time."""
        self.suspicions: dict[tuple[str, str], list[tuple[Span, Seen]]] = {}
        """Each unbroken suspicion and its first record, by observer and member."""
        self.open_suspicions: dict[tuple[str, str], Seen] = {}
        """The first record of each suspicion that has not ended, oldest first."""
        self._keeps_past = keeps_past
        self._changes: dict[str, dict[str, list[Seen]]] = {}
        self._introductions: dict[str, Introduced] = {}
        self._introduced_to: dict[str, frozenset[str]] = {}
        self._current: dict[str, dict[str, Status]] = {}
        """The cache of `current`."""
        self._snapshots: dict[str, View] = {}
        self._by_status: dict[str, dict[Status, frozenset[str]]] = {}

    def add(self, seen: Seen) -> Seen | None:
        """Apply a change, and return the entry's previous state, if it has had one."""
        observer, subject = seen.observer, seen.subject
        changes = self._changes.setdefault(observer, {})[subject] = self.changes(observer, subject)
        before = changes[-1] if changes else None
        if not self._keeps_past:
            changes.clear()
        changes.append(seen)
        if not seen.continues_suspicion(before):
            if before is not None and before.suspected:
                self._end_suspicion(seen)
            if seen.suspected:
                self.suspicions.setdefault((observer, subject), []).append((Span(seen.at, inf), seen))
                self.open_suspicions[observer, subject] = seen
        if before is None or before.status is not seen.status:
            self._change_status(seen)
        return before

    def _change_status(self, seen: Seen) -> None:
        self._drop_copies(seen.observer)
        current = self._current.get(seen.observer, {})
        if seen.status is Status.NONE:
            current.pop(seen.subject, None)
        else:
            current[seen.subject] = seen.status
            self.listed.add(seen.subject)

    def _end_suspicion(self, seen: Seen) -> None:
        pair = seen.observer, seen.subject
        del self.open_suspicions[pair]
        if self._keeps_past:
            span, first = self.suspicions[pair].pop()
            self.suspicions[pair].append((Span(span.began, seen.at), first))
        else:
            del self.suspicions[pair]

    def introduce(self, introduced: Introduced) -> None:
        self.listed.update(introduced.members)
        self._introduced_to |= dict.fromkeys(introduced.members, frozenset(introduced.members))
        for observer in introduced.members:
            self._introductions[observer] = introduced
            self._current.pop(observer, None)
            self._drop_copies(observer)

    def _drop_copies(self, observer: str) -> None:
        self._snapshots.pop(observer, None)
        self._by_status.pop(observer, None)

    def forget(self, observer: str, at: float) -> None:
        """Empty an observer's list, because it has a new process."""
        for member in list(self.current(observer)):
            self.add(Seen(at, observer, member, Status.NONE))

    # the current state

    def current(self, observer: str) -> View:
        """The latest status of each member that an observer lists. Later records change the result in place."""
        if observer not in self._current:
            introduced = self._introductions.get(observer)
            view = dict.fromkeys(introduced.members if introduced else (), Status.ALIVE)
            for member, changes in self._changes.get(observer, {}).items():
                view[member] = changes[-1].status
                if view[member] is Status.NONE:
                    del view[member]
            self._current[observer] = view
        return self._current[observer]

    def snapshot(self, observer: str) -> View:
        """A copy of `current`, which callers share until the list changes."""
        if observer not in self._snapshots:
            self._snapshots[observer] = dict(self.current(observer))
        return self._snapshots[observer]

    def with_status(self, observer: str, status: Status) -> frozenset[str]:
        """The members that an observer now lists with this status."""
        known = self._by_status.setdefault(observer, {})
        if status not in known:
            known[status] = frozenset([member for member, each in self.current(observer).items() if each is status])
        return known[status]

    def suspects(self, observer: str) -> set[str]:
        """The members that an observer suspects now."""
        return {member for member, changes in self._changes.get(observer, {}).items() if changes[-1].suspected}

    # the past

    def introduced_to(self, observer: str) -> frozenset[str]:
        """The members that an observer's first process listed from its start."""
        return self._introduced_to.get(observer, frozenset())

    def changed_in(self, observer: str) -> Set[str]:
        """The members whose entries in an observer's list have changed, other than by the introduction."""
        return self._changes.get(observer, {}).keys()

    def changes(self, observer: str, member: str) -> list[Seen]:
        """The states of one entry, including its introduction. The status is NONE when the observer restarts."""
        if changes := self._changes.get(observer, {}).get(member):
            return changes
        introduced = self._introductions.get(observer)
        return [introduced.seen(observer, member)] if introduced and member in introduced.members else []

    def transitions(self, observer: str) -> Iterator[tuple[Seen, Seen]]:
        """Yield each change of an entry in an observer's list, as the states before and after it."""
        for changes in self._changes.get(observer, {}).values():
            yield from pairwise(changes)

    def at(self, observer: str, member: str, time: float) -> Seen:
        """The latest state of an entry at a time, even if the observer has exited by then."""
        changes = self.changes(observer, member)
        earlier = bisect_right(changes, time, key=_TIME)
        return changes[earlier - 1] if earlier else Seen(time, observer, member, Status.NONE)

    def states(self, observer: str, member: str, span: Span) -> list[Seen]:
        """The state of one entry when an interval begins, and its changes before the interval ends."""
        changes = self.changes(observer, member)
        first = bisect_right(changes, span.began, key=_TIME)
        initial = changes[first - 1] if first else Seen(span.began, observer, member, Status.NONE)
        return [initial, *changes[first : bisect_left(changes, span.ended, key=_TIME)]]

    def timeline(self, observer: str, member: str, span: Span) -> list[tuple[Span, Seen]]:
        """The states of one entry during an interval, each with its span. The last one lasts until `inf`.

        If moot-1 lists moot-3 as failed at 15 s, its timeline from 10 s to 20 s is: alive from 10 s to 15 s, and
        failed from 15 s on.
        """
        began, (current, *later) = span.began, self.states(observer, member, span)
        timeline = []
        for seen in later:
            timeline.append((Span(began, seen.at), current))
            began, current = seen.at, seen
        timeline.append((Span(began, inf), current))
        return timeline

    def first_time(self, observer: str, member: str, statuses: Collection[Status], span: Span) -> float:
        """The first time in an interval at which an entry has one of these statuses, or `inf`."""
        states = self.states(observer, member, span)
        return next((max(span.began, seen.at) for seen in states if seen.status in statuses), inf)

    def suspicions_during(self, observer: str, member: str, span: Span) -> list[tuple[Span, Seen]]:
        """Those of an entry's `suspicions` that overlap an interval."""
        suspicions = self.suspicions.get((observer, member), [])
        first = bisect_right(suspicions, span.began, key=lambda each: each[0].ended)
        return suspicions[first : bisect_left(suspicions, span.ended, key=lambda each: each[0].began)]
