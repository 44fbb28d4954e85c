"""Indexes a history, so that checkers can look up the truth and the members' claims at any time.

The truth is what the lab did and saw itself: which processes ran, at which addresses, in which pools, and which links
worked. The claims are the members' views. A checker compares the two, and follows four rules:

1. It judges against the truth. Views that agree on something false have not converged.
2. An excuse needs a cause that could have had this effect, and the verdict says what it has excused or left out.
   A pause or fault that is shorter than `Timeline.shortest` excuses nothing.
3. It never blames a program for the lab's own failures; see `Checker.verdict`.
4. Each violation has a `Symptom`.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Collection, Sequence, Set
from copy import copy
from dataclasses import dataclass
from functools import cached_property
from itertools import pairwise
from math import inf
from operator import attrgetter
from typing import Final, NamedTuple

from msgspec.structs import replace

from moot.lab.checks.verdicts import NotApplicable
from moot.lab.model.connectivity import Connectivity
from moot.lab.model.coverage import Coverage, Observable
from moot.lab.model.history import History
from moot.lab.model.history.observer import Outsiders
from moot.lab.model.history.records import (
    EXITS,
    RESOLUTION,
    Command,
    FaultBegan,
    FaultEnded,
    Introduced,
    Life,
    LifeEvent,
    Overload,
    Record,
    Refuted,
    Seen,
    Sockets,
    Value,
    Waited,
)
from moot.lab.model.operations import Fault, Join, Joined, Operation, map_selectors, names_in
from moot.lab.model.operations.syntax import format_operation
from moot.lab.model.pools import Pools
from moot.lab.model.selectors import Selector, numbered
from moot.lab.model.symptoms import Truth
from moot.lab.model.values import ID
from moot.lab.model.views import Status

SHORTEST_EXCUSE: Final = 1.0
"""The default of `Timeline.shortest` in seconds, at the pace 1."""


class Span(NamedTuple):
    """An interval in seconds since the run began. `ended` is `inf` if it lasts until the end of the run."""

    began: float
    ended: float

    def covers(self, at: float) -> bool:
        return self.began <= at < self.ended

    def overlaps(self, since: float, until: float) -> bool:
        return self.began <= until and since <= self.ended

    @property
    def seconds(self) -> float:
        return self.ended - self.began


class Cause(NamedTuple):
    """Something that has misled or hindered a member, such as `pause moot-3`."""

    span: Span
    text: str


@dataclass(slots=True, eq=False)
class Lifetime:
    """One run of an agent's process. `member` is its name in the pool, which two agents can share.

    `exit` is the record of the process's exit. If there is none, `ended` is `inf`.
    """

    agent: str
    member: str
    began: float
    address: str
    pool_name: str
    location: str
    ended: float = inf
    exit: Life | None = None
    leaving_at: float = inf
    id: str = ""
    """The program's own identifier of the member, if the recipe has the value `id`."""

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


class Period(NamedTuple):
    """An interval during which the faults did not change."""

    began: float
    ended: float
    links: Connectivity


class Timeline:
    """An index of a history. The records must be in chronological order. Client-only moot agents are left out."""

    def __init__(self, history: History) -> None:
        self.history = history
        self.end = max((record.at for record in history.records), default=0.0)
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
        self.accusations: list[Seen] = []
        """The changes from `alive` to any other status."""
        self.suspicions: dict[tuple[str, str], list[tuple[Span, Seen]]] = {}
        """Each unbroken suspicion and its first record, for each (observer, subject) pair."""
        self._subjects: dict[str, set[str]] = {}
        self.coverage: dict[str, Coverage] = {}
        self._clients = {life.agent for life in history.of(Life) if life.is_client}
        self._pools = Pools(())
        self._pool_changes: list[Record] = []
        self._outsiders = Outsiders()
        self._read(history)
        self.outsiders = self._outsiders.names.difference(history.names)
        """The real members that the cluster did not start. The history does not say when they were running."""
        self.observers = list(self.lives)
        """The agents whose observations count; see `observed_by`."""
        self.heartbeat_clients = {agent for agent, coverage in self.coverage.items() if coverage.sends_heartbeats}
        """The members that do not gossip, and that their servers list; see `moot.lab.checks.heartbeats`."""
        self.value_names = sorted({value.name for value in history.of(Value)})
        self.lifetimes = [life for lives in self.lives.values() for life in lives]
        self.lives_by_member: dict[str, list[Lifetime]] = {}
        for life in self.lifetimes:
            self.lives_by_member.setdefault(life.member, []).append(life)
        self.formed_at = next((wait.at for wait in history.of(Waited) if wait.is_startup), 0.0)
        """When the initial pools had formed, or 0 if the history does not say."""
        self.pace = max((coverage.pace for coverage in self.coverage.values()), default=1.0)
        self.shortest = SHORTEST_EXCUSE * self.pace
        """A pause, fault or stall that lasts fewer seconds than this excuses nothing."""
        self.overloads = _merged(history.of(Overload))
        self._blames_lab = False
        self._names: dict[Operation, str] = {}
        self._agents = list(dict.fromkeys([*history.names, *self.lives]))
        self._transports = {sockets.agent: sockets.transports for sockets in history.of(Sockets)}

    def _read(self, history: History) -> None:
        active: dict[Fault, float] = {}
        for record in history.records:
            self._outsiders.apply(record)
            if _change_pools(self._pools, record, self.lives.keys()):
                self._pool_changes.append(record)
            match record:
                case Seen():
                    self._read_seen(record)
                case Introduced():
                    self._introductions |= dict.fromkeys(record.members, record)
                case Life(agent=agent) if agent not in self._clients:
                    self._read_life(record)
                case Value(agent=agent, name=name, value=str(value)) if name == ID and self.lives.get(agent):
                    self.lives[agent][-1].id = value
                case Refuted(agent=agent):
                    self.refutations.setdefault(agent, []).append(record)
                case FaultBegan(at, fault):
                    active[fault] = at
                case FaultEnded(at, fault) if fault in active:
                    self.faults.append((Span(active.pop(fault), at), fault))
        self.faults += [(Span(began, inf), fault) for fault, began in active.items()]
        self.faults.sort(key=lambda entry: entry[0].began)

    def _read_seen(self, seen: Seen) -> None:
        before = self._change_view(seen)
        self._subjects.setdefault(seen.observer, set()).add(seen.subject)
        if before is not None and before.status is Status.ALIVE and seen.status is not Status.ALIVE:
            self.accusations.append(seen)

    def _change_view(self, seen: Seen) -> Seen | None:
        """Add a change to its view, and return the previous one."""
        pair = seen.observer, seen.subject
        changes = self.views[pair] = self._changes(*pair)
        before = changes[-1] if changes else None
        changes.append(seen)
        if not seen.continues_suspicion(before):
            if before is not None and before.suspected:
                span, first = self.suspicions[pair].pop()
                self.suspicions[pair].append((Span(span.began, seen.at), first))
            if seen.suspected:
                self.suspicions.setdefault(pair, []).append((Span(seen.at, inf), seen))
        return before

    def _read_life(self, record: Life) -> None:
        lives = self.lives.setdefault(record.agent, [])
        pauses = self.pauses.setdefault(record.agent, [])
        if record.what is LifeEvent.STARTED:
            for subject in self._subjects_of(record.agent):
                self._change_view(Seen(record.at, record.agent, subject, Status.NONE))
            member = record.member or record.agent
            lives.append(Lifetime(record.agent, member, record.at, record.address, record.pool_name, record.location))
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

    # excuses

    def is_lasting(self, span: Span) -> bool:
        """Whether a pause or a fault is long enough to excuse anything."""
        return span.seconds + RESOLUTION >= self.shortest

    def lasting_pauses(self, agent: str) -> list[Span]:
        return [pause for pause in self.pauses.get(agent, ()) if self.is_lasting(pause)]

    def name_of(self, operation: Operation) -> str:
        """An operation as a verdict names it. Several members are given by number, as in `partition 1-2 3-5`."""
        if operation not in self._names:
            numbers = {
                name: number for number, name in enumerate(self.history.names, 1) if name.endswith(f"-{number}")
            }
            names = names_in(operation)
            is_numbered = len(names) > 1 and all(name in numbers for name in names)

            def by_number(selector: Selector) -> Selector:
                return numbered(sorted(numbers[name] for name in selector))

            self._names[operation] = format_operation(
                map_selectors(operation, by_number) if is_numbered else operation
            )
        return self._names[operation]

    def with_shortest(self, seconds: float) -> "Timeline":
        changed = copy(self)
        changed.shortest = seconds
        return changed

    def serious_overloads(self) -> list[Overload]:
        """The failures of the lab that can have misled the members."""
        return [each for each in self.overloads if each.dropped or each.clock_jump or each.seconds >= self.shortest]

    def blaming_lab(self) -> "Timeline":
        """A copy in which the lab's own failures are excuses too."""
        changed = copy(self)
        changed._blames_lab = True
        return changed

    def excusing_overloads(self, since: float = -inf, until: float = inf) -> list[Overload]:
        """The failures of the lab during an interval that count as excuses. Only `blaming_lab` has any."""
        overloads = self.serious_overloads() if self._blames_lab else []
        return [each for each in overloads if each.began <= until and since <= each.at]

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
        narrowed.accusations = [seen for seen in self.accusations if seen.observer not in ignored]
        narrowed.suspicions = {pair: spans for pair, spans in self.suspicions.items() if pair[0] not in ignored}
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

    def awake(self, at: float) -> set[str]:
        """The agents that were running at time `at`, and not in a lasting pause."""
        return {agent for agent in self.running(at) if not self._is_paused(agent, at)}

    def _is_paused(self, agent: str, at: float) -> bool:
        return any(pause.covers(at) for pause in self.lasting_pauses(agent))

    def runs(self, agent: str, since: float, until: float) -> bool:
        """Whether an agent ran throughout the interval without a lasting pause."""
        was_up = any(life.began <= since and until <= life.ended for life in self.lives.get(agent, ()))
        return was_up and not any(pause.overlaps(since, until) for pause in self.lasting_pauses(agent))

    def truth(self, member: str, at: float) -> Truth:
        """The state of a member's processes at time `at`."""
        lives = [life for life in self.lives_by_member.get(member, ()) if life.began <= at]
        current = [life.agent for life in lives if life.covers(at)]
        if current:
            return Truth.PAUSED if all(self._is_paused(agent, at) for agent in current) else Truth.RUNNING
        if lives:
            return Truth.LEFT if max(lives, key=attrgetter("ended")).has_left else Truth.DEAD
        return Truth.DEAD if member in self.history.names else Truth.NONEXISTENT

    def is_old_address(self, member: str, address: str, at: float) -> bool:
        """Whether a member once had this address, but none of its processes had it at time `at`."""
        lives = [life for life in self.lives_by_member.get(member, ()) if life.address == address]
        return bool(address and lives) and not any(life.covers(at) for life in lives)

    def pools_before(self, until: float) -> Pools:
        """The pools that the members had joined, or had been asked to join, before a time."""
        pools = Pools(())
        for record in self._pool_changes:
            if (record.began if isinstance(record, Command) else record.at) < until:
                _change_pools(pools, record, self.lives.keys())
        return pools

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
        """The members that all these observers got in their first list, and that have stayed alive ever since."""
        introduced = self._introductions.get(min(observers, default=""))
        if introduced is None or not observers <= introduced.members.keys():
            return set()
        if any(len(self.lives[observer]) > 1 for observer in observers):  # a new process has to learn them again
            return set()
        restarted = {member for member, lives in self.lives_by_member.items() if len(lives) > 1}
        return introduced.members.keys() - restarted - {seen.subject for seen in self.accusations}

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

    def course(self, observer: str, subject: str, since: float, until: float) -> list[tuple[Span, Seen]]:
        """The states of one view during an interval. The last one lasts until `inf`."""
        views = self._changes(observer, subject)
        first = bisect_right(views, since, key=attrgetter("at"))
        later = views[first : bisect_left(views, until, key=attrgetter("at"))]
        states = [views[first - 1] if first else Seen(since, observer, subject, Status.NONE), *later]
        marks = [since, *(seen.at for seen in later), inf]
        return [(Span(*span), seen) for span, seen in zip(pairwise(marks), states, strict=True)]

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

    def lasting_faults_at(self, at: float) -> list[Fault]:
        return [fault for span, fault in self.faults if span.covers(at) and self.is_lasting(span)]

    def links(self, faults: Sequence[Fault], *, any_block: bool = False) -> Connectivity:
        """The links between the agents under these faults; see `Connectivity`."""
        return Connectivity(faults, self._agents, self._transports, any_block=any_block)

    @cached_property
    def periods(self) -> list[Period]:
        """The whole run, divided at each change of the faults."""
        marks = sorted({at for span, _ in self.faults for at in span} | {-inf, inf})
        return [Period(began, ended, self.links(self.faults_at(began))) for began, ended in pairwise(marks)]

    def links_at(self, at: float) -> Connectivity:
        return self.periods[bisect_right(self.periods, at, key=attrgetter("began")) - 1].links


def _merged(overloads: Sequence[Overload]) -> list[Overload]:
    """Join each series of stalls in which the lab stood still for longer than it ran."""
    merged = [overload for overload in overloads if overload.dropped or overload.clock_jump]
    stalls: list[Overload] = []
    for stall in sorted((each for each in overloads if each not in merged), key=attrgetter("began")):
        if stalls and stall.began - stalls[-1].at < stall.seconds:
            earlier = stalls.pop()
            ended = max(earlier.at, stall.at)
            stalls.append(replace(earlier, at=ended, seconds=ended - earlier.began))
        else:
            stalls.append(stall)
    return sorted([*merged, *stalls], key=attrgetter("at"))


def _change_pools(pools: Pools, record: Record, members: Set[str]) -> bool:
    """Apply a record to the pools, and return whether it may have changed them."""
    match record:
        case Seen(observer=observer, subject=subject, status=Status.ALIVE):
            if subject in pools.of(observer) or subject not in members:
                return False
            pools.merge(observer, subject)
        case Life(agent=agent, what=LifeEvent.STARTED):
            pools.move(agent, record.peers)
            pools.merge(agent, record.member or agent)
        case Introduced(members=introduced):
            for one, other in pairwise(introduced):
                pools.merge(one, other)
        case Command(operation=Join(joining, targets), reply=Joined(reached, asked), error="") if reached == asked:
            for one, other in pairwise(name for name in (*joining, *targets) if name in members):
                pools.merge(one, other)
        case _:
            return False
    return True
