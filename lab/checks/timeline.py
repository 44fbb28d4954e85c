"""Indexes a history, so that checkers can look up processes, views and faults at any time."""

from bisect import bisect_left, bisect_right
from collections import Counter
from collections.abc import Iterator, Sequence, Set
from dataclasses import dataclass
from itertools import pairwise
from math import inf, nextafter
from operator import attrgetter
from typing import Final, NamedTuple

from moot.gossip.faults.model import Faults
from moot.lab.model.history import Command, FaultBegan, FaultEnded, History, Life, Refuted, Seen
from moot.lab.model.operations import Operation, apply

GONE: Final = ("failed", "left", "none")
RUNNING: Final = ("alive", "suspect", "leaving")
"""GONE and RUNNING together cover every status in a view; `none` means not listed."""


class Span(NamedTuple):
    """An interval in seconds since the run began. `ended` is `inf` if it lasts until the end of the run."""

    began: float
    ended: float


@dataclass(slots=True)
class Lifetime:
    """One run of an agent's process. `member` is its name in the pool, which two agents can share.

    `exit_reason` is `killed`, `left` or `ended`. It is empty while the process runs.
    """

    agent: str
    member: str
    began: float
    ended: float = inf
    exit_reason: str = ""
    leaving_at: float = inf


class Period:
    """An interval during which the faults did not change."""

    def __init__(self, began: float, ended: float, operations: Sequence[str], agents: Sequence[str]) -> None:
        self.began, self.ended = began, ended
        self.faults = Faults()
        floods = [text for text in operations if not apply(self.faults, Operation(text), agents)]
        links = self.faults.links.values()
        self.has_cuts = bool(self.faults.groups) or any(fault.loss == 1.0 for fault in links)
        self.affects_all = bool(floods or self.faults.slow) or any(
            fault.loss < 1.0 or fault.transport is not None for fault in links
        )
        """Whether the faults can make agents misjudge each other even when no link between them is cut."""
        self._agents = agents
        self._cuts: dict[str, tuple[frozenset[str], frozenset[str]]] = {}

    def cuts(self, agent: str) -> tuple[frozenset[str], frozenset[str]]:
        """The agents that `agent` cannot reach, and those that cannot reach it, because both UDP and TCP are cut."""

        def is_cut(source: str, to: str) -> bool:
            return self.faults.is_cut(source, to, "packet") and self.faults.is_cut(source, to, "stream")

        if agent not in self._cuts:
            others = [other for other in self._agents if other != agent]
            unreached = frozenset(other for other in others if is_cut(agent, other))
            self._cuts[agent] = unreached, frozenset(other for other in others if is_cut(other, agent))
        return self._cuts[agent]


class Timeline:
    """An index of a history. The records must be in chronological order."""

    def __init__(self, history: History) -> None:
        self.history = history
        self.end = max((record.at for record in history.records), default=0.0)
        self.changes = history.of(Seen)
        self.views: dict[tuple[str, str], list[Seen]] = {}
        """The view changes for each (observer, subject) pair, including those from before the observer restarted."""
        self.lives: dict[str, list[Lifetime]] = {}
        self.stops: dict[str, list[Span]] = {}
        """The intervals during which each agent was paused."""
        self.faults: list[tuple[Span, str]] = []
        """Each fault's time span and operation, sorted by start time."""
        self.disturbances: list[float] = []
        """The times of faults and operations that change views. The initial starts are not included."""
        self.refutations: dict[str, list[Refuted]] = {}
        self.accusations: dict[tuple[str, str], list[float]] = {}
        """The times of suspect and failed records, keyed by (observer, member) and also by (accuser, member)."""
        self._subjects: dict[str, set[str]] = {}
        self._read(history)
        self._find_disturbances(history)
        self.lifetimes = [life for lives in self.lives.values() for life in lives]
        self.lives_by_member: dict[str, list[Lifetime]] = {}
        for life in self.lifetimes:
            self.lives_by_member.setdefault(life.member, []).append(life)
        agents = list(dict.fromkeys([*history.names, *self.lives]))
        marks = sorted({at for span, _ in self.faults for at in span} | {-inf, inf})
        self._periods: list[Period] = []
        for began, ended in pairwise(marks):
            active = [operation for span, operation in self.faults if span.began <= began < span.ended]
            self._periods.append(Period(began, ended, active, agents))

    def _read(self, history: History) -> None:
        active: dict[str, float] = {}
        for record in history.records:
            match record:
                case Seen(at, observer, subject):
                    self.views.setdefault((observer, subject), []).append(record)
                    self._subjects.setdefault(observer, set()).add(subject)
                    if record.status in ("suspect", "failed"):
                        for agent in {observer, record.accuser}:
                            self.accusations.setdefault((agent, subject), []).append(at)
                case Life():
                    self._read_life(record)
                case Refuted(agent=agent):
                    self.refutations.setdefault(agent, []).append(record)
                case FaultBegan(at, operation):
                    active[operation] = at
                case FaultEnded(at, operation) if operation in active:
                    self.faults.append((Span(active.pop(operation), at), operation))
        self.faults += [(Span(began, inf), operation) for operation, began in active.items()]
        self.faults.sort(key=lambda fault: fault[0].began)

    def _read_life(self, record: Life) -> None:
        at, agent, what = record.at, record.agent, record.what
        lives, stops = self.lives.setdefault(agent, []), self.stops.setdefault(agent, [])
        if what == "started":
            for subject in self._subjects.get(agent, ()):
                views = self.views[agent, subject]
                views.append(Seen(at, agent, subject, views[-1].status, "none"))
            lives.append(Lifetime(agent, record.member or agent, at))
        elif what == "stopped":
            stops.append(Span(at, inf))
        elif what != "leaving" and stops and stops[-1].ended == inf:
            stops[-1] = Span(stops[-1].began, at)
        if lives and not lives[-1].exit_reason:
            if what == "leaving":
                lives[-1].leaving_at = at
            elif what in ("killed", "left", "ended"):
                lives[-1].ended, lives[-1].exit_reason = at, what

    def _find_disturbances(self, history: History) -> None:
        changes = [record for record in history.records if isinstance(record, Life | FaultBegan | FaultEnded)]
        commands = [(command.at - command.seconds, command.operation) for command in history.of(Command)]
        non_starts = [change.at for change in changes if not isinstance(change, Life) or change.what != "started"]
        first = min([*non_starts, *(at for at, _ in commands)], default=inf)
        times = {change.at for change in changes}
        times |= {at for at, text in commands if text.startswith(("join ", "force-leave ", "prune "))}
        self.disturbances = sorted(at for at in times if at >= first)

    # agents

    def life_at(self, agent: str, at: float) -> Lifetime | None:
        """The agent's lifetime at time `at`, if it was running or paused."""
        return next((life for life in self.lives.get(agent, ()) if life.began <= at < life.ended), None)

    def crashes(self) -> list[Lifetime]:
        """The lifetimes that ended without a graceful leave."""
        return [life for life in self.lifetimes if life.exit_reason in ("killed", "ended") and life.leaving_at == inf]

    def running(self, at: float) -> set[str]:
        """The agents that were running or paused at time `at`."""
        return {life.agent for life in self.lifetimes if life.began <= at < life.ended}

    def runs(self, agent: str, since: float, until: float) -> bool:
        """Whether an agent ran throughout the interval without being paused."""
        return any(life.began <= since and until <= life.ended for life in self.lives.get(agent, ())) and not any(
            stop.began <= until and since <= stop.ended for stop in self.stops.get(agent, ())
        )

    def absent_until(self, member: str, since: float) -> float:
        """When the member next starts, or else when the run ends. Returns `since` if the member is already up."""
        starts = [max(since, life.began) for life in self.lives_by_member.get(member, ()) if since < life.ended]
        return min([self.end, *starts])

    # views

    def view(self, observer: str, subject: str, at: float) -> Seen:
        """An observer's view of a subject at the given time."""
        views = self.views.get((observer, subject), [])
        place = bisect_right(views, at, key=attrgetter("at"))
        known = place and self.life_at(observer, at)
        return views[place - 1] if known else Seen(at, observer, subject, "none", "none")

    def status(self, observer: str, subject: str, at: float) -> str:
        return self.view(observer, subject, at).status

    def first_seen(
        self, observer: str, subject: str, statuses: Sequence[str], since: float, until: float = inf
    ) -> float:
        """The first time in the interval at which the observer sees the subject in one of `statuses`, or `inf`."""
        if self.status(observer, subject, since) in statuses:
            return since
        views = self.views.get((observer, subject), [])
        later = views[bisect_right(views, since, key=attrgetter("at")) :]
        return next((seen.at for seen in later if seen.at < until and seen.status in statuses), inf)

    # faults

    def periods(self, since: float, until: float) -> Iterator[Period]:
        """The periods that overlap the interval."""
        first = bisect_left(self._periods, since, key=attrgetter("ended"))
        for period in self._periods[first:]:
            if period.began > until:
                return
            yield period

    # agreement

    def quiet_periods(self) -> Iterator[tuple[float, float]]:
        """The intervals between disturbances, during which views must converge. The last may have zero length."""
        for at, following in pairwise([*self.disturbances, inf]):
            if self._comparable(at):
                yield at, min(following, self.end)

    def _comparable(self, at: float) -> Set[str]:
        """The agents whose views of each other must converge after a disturbance."""
        after = nextafter(at, inf)
        period = next(self.periods(after, after))
        awake = frozenset(agent for agent in self.running(at) if self.runs(agent, after, after))
        if period.affects_all:
            return frozenset()
        if not period.has_cuts:
            return awake
        groups = [awake - frozenset.intersection(*period.cuts(agent)) for agent in awake]
        together = max(groups, key=len, default=awake)
        apart = awake - together
        # compare views in the largest group only if it is a fully connected majority, cut off from all other agents
        clean = all(awake & frozenset.union(*period.cuts(agent)) == apart for agent in together)
        return together if clean and len(apart) < len(together) else frozenset()

    def agreement(self, at: float, until: float, listed: bool) -> tuple[float, dict[str, Counter[str]]]:
        """The time at which the views converged in a quiet period (or `inf`), and the statuses still in dispute.

        If `listed` is true, views must also agree about members that are down. Suspect members count as alive.
        """
        observers = self._comparable(at)
        running = {life.agent: life.member for life in self.lifetimes if life.began <= at < life.ended}
        members = {running[agent] for agent in observers}
        subjects = ({subject for _, subject in self.views} - set(running.values())) | members
        views = {
            subject: {
                observer: self.status(observer, subject, at).replace("suspect", "alive") for observer in observers
            }
            for subject in subjects
        }

        def is_disputed(subject: str) -> bool:
            statuses = set(views[subject].values())
            if subject in members:
                return statuses != {"alive"}
            return "alive" in statuses or (listed and len(statuses) > 1)

        disputed = {subject for subject in views if is_disputed(subject)}
        agreed_at = inf if disputed else at
        for seen in self.changes[bisect_right(self.changes, at, key=attrgetter("at")) :]:
            if seen.at > until or seen.at == until < self.end:
                break
            if seen.observer in views.get(seen.subject, ()):
                views[seen.subject][seen.observer] = seen.status.replace("suspect", "alive")
                (disputed.add if is_disputed(seen.subject) else disputed.discard)(seen.subject)
                agreed_at = inf if disputed else min(agreed_at, seen.at)
        return agreed_at, {subject: Counter(views[subject].values()) for subject in sorted(disputed)}
