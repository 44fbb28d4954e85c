"""Indexes a history, so that checkers can look up processes, views and faults at any time."""

from bisect import bisect_left, bisect_right
from collections.abc import Collection, Iterator, Sequence, Set
from copy import copy
from dataclasses import dataclass
from itertools import pairwise
from math import inf
from operator import attrgetter
from typing import Final, NamedTuple

from moot.lab.checks.verdicts import NotApplicable
from moot.lab.model.coverage import Coverage, Observable
from moot.lab.model.history import History
from moot.lab.model.history.records import (
    EXITS,
    Command,
    FaultBegan,
    FaultEnded,
    Introduced,
    Life,
    LifeEvent,
    Refuted,
    Seen,
    Value,
)
from moot.lab.model.operations import Fault, ForceLeave, Prune
from moot.lab.model.operations.faults import effects
from moot.lab.model.views import Status

GONE: Final = (Status.FAILED, Status.LEFT, Status.NONE)
RUNNING: Final = (Status.ALIVE, Status.LEAVING)
"""GONE and RUNNING together cover every status in a view."""


class Span(NamedTuple):
    """An interval in seconds since the run began. `ended` is `inf` if it lasts until the end of the run."""

    began: float
    ended: float

    def covers(self, at: float) -> bool:
        return self.began <= at < self.ended


@dataclass(slots=True)
class Lifetime:
    """One run of an agent's process. `member` is its name in the pool, which two agents can share.

    `exit` is the record of the process's exit. If there is none, `ended` is `inf`.
    """

    agent: str
    member: str
    began: float
    ended: float = inf
    exit: Life | None = None
    leaving_at: float = inf

    def covers(self, at: float) -> bool:
        return self.began <= at < self.ended

    @property
    def has_left(self) -> bool:
        """Whether the process exited after a graceful leave."""
        return self.exit is not None and self.exit.what is LifeEvent.LEFT

    @property
    def has_crashed(self) -> bool:
        """Whether the process exited without beginning to leave."""
        return self.exit is not None and not self.has_left and self.leaving_at == inf


class Cuts(NamedTuple):
    """The agents that one agent cannot reach, and those that cannot reach it, because both UDP and TCP are cut."""

    unreached: frozenset[str]
    unheard: frozenset[str]

    @property
    def either_way(self) -> frozenset[str]:
        return self.unreached | self.unheard

    @property
    def both_ways(self) -> frozenset[str]:
        return self.unreached & self.unheard


class Period:
    """An interval during which the faults did not change."""

    def __init__(self, began: float, ended: float, active: Sequence[Fault], agents: Sequence[str]) -> None:
        self.began = began
        self.ended = ended
        self.faults = effects(active)
        self.has_cuts = bool(self.faults.sides) or any(fault.loss == 1.0 for fault in self.faults.links.values())
        self._agents = agents
        self._cuts: dict[str, Cuts] = {}

    def cuts(self, agent: str) -> Cuts:
        if agent not in self._cuts:
            others = [other for other in self._agents if other != agent] if self.has_cuts else []
            self._cuts[agent] = Cuts(
                unreached=frozenset(other for other in others if self.is_cut(agent, other)),
                unheard=frozenset(other for other in others if self.is_cut(other, agent)),
            )
        return self._cuts[agent]

    def is_cut(self, source: str, to: str) -> bool:
        """Whether neither UDP nor TCP gets from one agent to another."""
        return self.faults.is_cut(source, to, "packet") and self.faults.is_cut(source, to, "stream")


class Timeline:
    """An index of a history. The records must be in chronological order. Clients are left out."""

    def __init__(self, history: History) -> None:
        self.history = history
        self.end = max((record.at for record in history.records), default=0.0)
        self.changes = history.of(Seen)
        self.views: dict[tuple[str, str], list[Seen]] = {}
        """The view changes for each (observer, subject) pair. When the observer restarts, the status becomes NONE.

        Pairs that were introduced to each other are left out if their view never changes."""
        self._introductions: dict[str, Introduced] = {}
        """The list of members with which each observer started, if it had one."""
        self.lives: dict[str, list[Lifetime]] = {}
        self.pauses: dict[str, list[Span]] = {}
        self.faults: list[tuple[Span, Fault]] = []
        """Each fault and its time span, sorted by start time."""
        self.refutations: dict[str, list[Refuted]] = {}
        self.accusations: dict[tuple[str, str], list[float]] = {}
        """When members were suspected or seen as failed, keyed by (observer, member) and by (accuser, member)."""
        self._subjects: dict[str, set[str]] = {}
        self.coverage: dict[str, Coverage] = {}
        self._clients = {life.agent for life in history.of(Life) if life.is_client}
        self._dropped: set[Seen] = set()
        self._removals = [
            (command.operation.member, command.began)
            for command in history.of(Command)
            if isinstance(command.operation, ForceLeave | Prune)
        ]
        self._read(history)
        self.observers = list(self.lives)
        """The agents whose observations count; see `observed_by`."""
        self.value_names = sorted({value.name for value in history.of(Value)})
        self.lifetimes = [life for lives in self.lives.values() for life in lives]
        self.lives_by_member: dict[str, list[Lifetime]] = {}
        for life in self.lifetimes:
            self.lives_by_member.setdefault(life.member, []).append(life)
        agents = list(dict.fromkeys([*history.names, *self.lives]))
        marks = sorted({at for span, _ in self.faults for at in span} | {-inf, inf})
        self._periods = [Period(began, ended, self.faults_at(began), agents) for began, ended in pairwise(marks)]

    def _read(self, history: History) -> None:
        active: dict[Fault, float] = {}
        for record in history.records:
            match record:
                case Seen():
                    self._read_seen(record)
                case Introduced():
                    self._introductions |= dict.fromkeys(record.members, record)
                case Life(agent=agent) if agent not in self._clients:
                    self._read_life(record)
                case Refuted(agent=agent):
                    self.refutations.setdefault(agent, []).append(record)
                case FaultBegan(at, fault):
                    active[fault] = at
                case FaultEnded(at, fault) if fault in active:
                    self.faults.append((Span(active.pop(fault), at), fault))
        self.faults += [(Span(began, inf), fault) for fault, began in active.items()]
        self.faults.sort(key=lambda entry: entry[0].began)

    def _read_seen(self, seen: Seen) -> None:
        changes = self.views[seen.observer, seen.subject] = self._changes(seen.observer, seen.subject)
        if changes and changes[-1].status is Status.ALIVE and self._is_unexplained_removal(seen):
            self._dropped.add(seen)
        changes.append(seen)
        self._subjects.setdefault(seen.observer, set()).add(seen.subject)
        if seen.suspected or self.is_failure(seen):
            for agent in {seen.observer, seen.accuser}:
                self.accusations.setdefault((agent, seen.subject), []).append(seen.at)

    def _is_unexplained_removal(self, seen: Seen) -> bool:
        """Whether a view that cannot show failures has dropped a member that no operation has removed."""
        coverage = self.coverage.get(seen.observer)
        if seen.status is not Status.NONE or coverage is None or Status.FAILED in coverage.statuses:
            return False
        return not any(seen.subject in members and at <= seen.at for members, at in self._removals)

    def _read_life(self, record: Life) -> None:
        lives = self.lives.setdefault(record.agent, [])
        pauses = self.pauses.setdefault(record.agent, [])
        if record.what is LifeEvent.STARTED:
            for subject in self._subjects_of(record.agent):
                changes = self.views[record.agent, subject] = self._changes(record.agent, subject)
                changes.append(Seen(record.at, record.agent, subject, Status.NONE))
            lives.append(Lifetime(record.agent, record.member or record.agent, record.at))
            self.coverage[record.agent] = record.coverage
        elif record.what is LifeEvent.PAUSED:
            pauses.append(Span(record.at, inf))
        elif record.what is not LifeEvent.LEAVING and pauses and pauses[-1].ended == inf:
            pauses[-1] = Span(pauses[-1].began, record.at)
        if lives and lives[-1].exit is None:
            if record.what is LifeEvent.LEAVING:
                lives[-1].leaving_at = record.at
            elif record.what in EXITS:
                lives[-1].ended = record.at
                lives[-1].exit = record

    # observers

    def supplying(self, needs: Collection[Observable]) -> list[str]:
        """The observers that supply all of `needs`. Raises NotApplicable if there are observers, but none does."""
        found = [
            agent
            for agent in self.observers
            if agent in self.coverage and set(needs).issubset(self.coverage[agent].observables)
        ]
        coverages = [self.coverage[agent] for agent in self.observers if agent in self.coverage]
        if coverages and not found:
            programs = " or ".join(dict.fromkeys(coverage.program for coverage in coverages))
            missing = [need for need in needs if any(need not in coverage.observables for coverage in coverages)]
            raise NotApplicable(f"the lab cannot observe {' and '.join(need.noun for need in missing)} of {programs}")
        return found

    def observed_by(self, needs: Collection[Observable]) -> "Timeline":
        """A copy whose observers are those that supply all of `needs`. Raises NotApplicable."""
        narrowed = copy(self)
        narrowed.observers = self.supplying(needs)
        ignored = set(self.observers).difference(narrowed.observers) | self._clients
        narrowed.views = {pair: changes for pair, changes in self.views.items() if pair[0] not in ignored}
        narrowed._introductions = {
            name: record for name, record in self._introductions.items() if name not in ignored
        }
        return narrowed

    @property
    def polling(self) -> float:
        """The longest time between two polls of an observer, in seconds. It is 0 if no observer is polled."""
        return max((self.coverage[agent].interval for agent in self.observers if agent in self.coverage), default=0.0)

    # agents

    def life_at(self, agent: str, at: float) -> Lifetime | None:
        """The agent's lifetime at time `at`, if it was running or paused."""
        return next((life for life in self.lives.get(agent, ()) if life.covers(at)), None)

    def crashes(self) -> list[Lifetime]:
        """The lifetimes that ended without a graceful leave."""
        return [life for life in self.lifetimes if life.has_crashed]

    def running(self, at: float) -> set[str]:
        """The agents that were running or paused at time `at`."""
        return {life.agent for life in self.lifetimes if life.covers(at)}

    def runs(self, agent: str, since: float, until: float) -> bool:
        """Whether an agent ran throughout the interval without being paused."""
        was_up = any(life.began <= since and until <= life.ended for life in self.lives.get(agent, ()))
        was_paused = any(pause.began <= until and since <= pause.ended for pause in self.pauses.get(agent, ()))
        return was_up and not was_paused

    def absent_until(self, member: str, since: float) -> float:
        """When the member next starts, or else when the run ends. Returns `since` if the member is already up."""
        starts = [max(since, life.began) for life in self.lives_by_member.get(member, ()) if since < life.ended]
        return min([self.end, *starts])

    # views

    def _changes(self, observer: str, subject: str) -> list[Seen]:
        """The changes of one view, including the introduction."""
        if changes := self.views.get((observer, subject)):
            return changes
        introduced = self._introductions.get(observer)
        return [introduced.seen(observer, subject)] if introduced and subject in introduced.members else []

    def _subjects_of(self, observer: str) -> set[str]:
        introduced = self._introductions.get(observer)
        return self._subjects.get(observer, set()).union(introduced.members if introduced else ())

    def subjects(self) -> set[str]:
        """The members that any observer has listed."""
        return {subject for _, subject in self.views}.union(self._introductions)

    def always_alive(self, observers: Set[str]) -> set[str]:
        """The members that all these observers got in their first list, and whose status no view has changed."""
        introduced = self._introductions.get(min(observers, default=""))
        if introduced is None or not observers <= introduced.members.keys():
            return set()
        changed = {seen.subject for views in self.views.values() for seen in views if seen.status is not Status.ALIVE}
        return introduced.members.keys() - changed

    def view_count(self) -> int:
        """The number of pairs of an observer and another member that it has listed."""
        introduced = {observer: record.members for observer, record in self._introductions.items()}
        others = sum(
            observer != subject and subject not in introduced.get(observer, ()) for observer, subject in self.views
        )
        return others + sum(len(members) - 1 for members in introduced.values())

    def view(self, observer: str, subject: str, at: float) -> Seen:
        """An observer's view of a subject at the given time. An observer that is down lists no member."""
        views = self._changes(observer, subject)
        earlier = bisect_right(views, at, key=attrgetter("at"))
        if earlier and self.life_at(observer, at):
            return views[earlier - 1]
        return Seen(at, observer, subject, Status.NONE)

    def status(self, observer: str, subject: str, at: float) -> Status:
        return self.view(observer, subject, at).status

    def is_failure(self, seen: Seen) -> bool:
        """Whether a view declares a member failed. Some programs just stop listing it."""
        return seen.status is Status.FAILED or (seen.status is Status.NONE and seen in self._dropped)

    def first_seen(
        self, observer: str, subject: str, statuses: Collection[Status], since: float, until: float = inf
    ) -> float:
        """The first time in the interval at which the observer sees the subject in one of `statuses`, or `inf`."""
        if self.status(observer, subject, since) in statuses:
            return since
        views = self._changes(observer, subject)
        later = views[bisect_right(views, since, key=attrgetter("at")) :]
        return next((seen.at for seen in later if seen.at < until and seen.status in statuses), inf)

    # faults

    def faults_at(self, at: float) -> list[Fault]:
        """The faults that were active at time `at`, oldest first."""
        return [fault for span, fault in self.faults if span.covers(at)]

    def periods(self, since: float, until: float) -> Iterator[Period]:
        """The periods that overlap the interval."""
        first = bisect_left(self._periods, since, key=attrgetter("ended"))
        for period in self._periods[first:]:
            if period.began > until:
                return
            yield period
