"""Why a view may be wrong or late although its program is correct.

`Excuses` finds the cause of a false accusation. `Deadlines` gives observers more time while they cannot act.
"""

from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import cache
from itertools import combinations, groupby
from math import inf
from typing import Final, NamedTuple

from msgspec.structs import replace

from moot.gossip.faults.model import MessageKind
from moot.lab.checks.heartbeats import Servers
from moot.lab.checks.timeline import Cause, Lifetime, Period, Span, Timeline
from moot.lab.checks.verdicts import Evidence, Verdict, too_early, unknown, violated
from moot.lab.model.connectivity import Connectivity
from moot.lab.model.coverage import Observable
from moot.lab.model.history.records import RESOLUTION, Command, Seen
from moot.lab.model.operations import Cut, Drop, ForceLeave, Pause, Prune, SetClock, Slow
from moot.lab.model.selectors import original_of
from moot.lab.model.views import Status

CAUSES_MAX: Final = 3
"""How many causes a summary names."""


class Excuse(NamedTuple):
    """`is_certain` is false if a misled member could have spread the accusation, but the accuser is unknown."""

    cause: Cause
    is_certain: bool = True


def by_cause(counts: Counter[str], wording: str) -> list[str]:
    """A remark for each of the most common causes, such as `12 excused by cut moot-3` for `excused by`."""
    common = counts.most_common(CAUSES_MAX)
    if others := counts.total() - sum(number for _, number in common):
        common.append(("other causes", others))
    return [f"{number} {wording} {cause}" for cause, number in common]


def pauses_of(run: Timeline, agent: str) -> list[Cause]:
    return [Cause(pause, run.name_of(Pause((agent,)))) for pause in run.lasting_pauses(agent)]


def overloads_of(run: Timeline) -> list[Cause]:
    return [Cause(Span(overload.began, overload.at), str(overload)) for overload in run.excusing_overloads()]


def _while(run: Timeline, condition: Callable[[Period], bool]) -> Iterator[Span]:
    """Yield the unbroken intervals in which the links met a condition, unless they are too short to count."""
    for is_met, group in groupby(run.periods, key=lambda period: period.links.has_cuts and condition(period)):
        periods = list(group)
        if is_met and run.is_lasting(span := Span(periods[0].began, periods[-1].ended)):
            yield span


def cuts_between(run: Timeline, one: str, other: str) -> list[Cause]:
    """The times at which the link between two agents was cut in at least one direction."""
    spans = _while(run, lambda period: other in period.links.cuts(one).either_way)
    return [Cause(span, run.name_of(run.links_at(span.began).cause(one, other))) for span in spans]


def drops_between(run: Timeline, kind: MessageKind, source: str, to: str, near: float) -> Iterator[Cause]:
    """Yield the drops that left a kind of message no path from one agent to another, not even through a third.

    Each drop is judged at its moment that is closest to the time `near`. A drop is not a cut: probes and push/pulls
    pass. It can therefore excuse only what a later push/pull cannot prevent or repair.
    """
    for span, drop in run.faults:
        if isinstance(drop, Drop) and drop.kind is kind and run.is_lasting(span):
            at = max(span.began, min(near, span.ended - RESOLUTION))
            faults = [
                Cut(links=replace(fault.links, protocol=None))
                if isinstance(fault, Drop) and fault.kind is kind
                else fault
                for fault in run.faults_at(at)
            ]
            if to not in run.links(faults).reached_from([source], (run.awake(at) - run.heartbeat_clients) | {to}):
                yield Cause(span, run.name_of(drop))


class Excuses:
    """Finds what can have made a correct program accuse a running member during the last `grace` seconds.

    With `unhealthy`, a member that is slow or has a wrong clock may be accused too.
    """

    def __init__(self, run: Timeline, grace: float, *, unhealthy: bool = False) -> None:
        self._run = run
        self._grace = grace
        self._unhealthy = unhealthy
        self._commands = run.history.of(Command)
        self._accused_at: dict[tuple[str, str], list[float]] = {}
        for seen in (*run.accusations, *(seen for spans in run.suspicions.values() for _, seen in spans)):
            for agent in {seen.observer, seen.accuser}:
                self._accused_at.setdefault((agent, seen.subject), []).append(seen.at)
        self._misled = cache(self._find_misled)
        self._informed = cache(self._find_informed)

    def find(self, seen: Seen) -> Excuse | None:
        """The excuse for a view that suspects or accuses a member, or None if there is none."""
        return self.find_direct(seen) or self._find_rumour(seen)

    def find_direct(self, seen: Seen) -> Excuse | None:
        """Like `find`, but only for what has happened to the observer or to the accused member."""
        for cause in self._direct_causes(seen):
            if cause.span.overlaps(seen.at - self._grace, seen.at):
                return Excuse(cause)
        return next((Excuse(start) for start in self._starts(seen.subject) if start.span.covers(seen.at)), None)

    def _direct_causes(self, seen: Seen) -> Iterator[Cause]:
        """Yield what has happened to the accused member or to the observer, at any time."""
        run = self._run
        yield from self._absences(seen.subject)
        yield from self._cuts(seen.observer, seen.subject)
        yield from pauses_of(run, seen.observer)
        # a second process with the observer's name may get the messages that were meant for the observer
        yield from self._clones(original_of(seen.observer))
        if self._can_be_removal(seen):
            yield from self._removals(seen.subject)
            yield from self._clones(seen.subject)
        yield from self._lost_refutations(seen, seen.observer)
        if self._unhealthy:
            yield from self._ailments(seen.subject)
        if seen.subject in run.heartbeat_clients:
            yield from self._lost_heartbeats(seen.subject)
            yield from self._absences(seen.observer)  # a server that restarts replays the client's earlier statuses
        yield from overloads_of(run)

    def _lost_refutations(self, seen: Seen, accuser: str) -> Iterator[Cause]:
        """Yield the drops that can have turned an accuser's suspicion into the failure that a view shows."""
        run = self._run
        missing = run.coverage[seen.observer].missing
        if seen.status in (Status.FAILED, missing):
            for life in run.lives_by_member.get(seen.subject, ()):
                yield from drops_between(run, MessageKind.SUSPECT, accuser, life.agent, seen.at)
                yield from drops_between(run, MessageKind.ALIVE, life.agent, accuser, seen.at)

    def _lost_heartbeats(self, client: str) -> Iterator[Cause]:
        servers = Servers(self._run, client)
        yield from servers.blocks()
        for server in sorted(servers.names):
            yield from pauses_of(self._run, server)

    def _absences(self, member: str) -> Iterator[Cause]:
        """Yield a member's pauses, and the exits of its processes until the next one started."""
        lives = self._run.lives_by_member.get(member, [])
        for life in lives:
            yield from pauses_of(self._run, life.agent)
            if life.exit and any(other.ended > life.ended for other in lives):
                back_at = self._run.absent_until(member, life.ended)
                text = f"the restart of {member}" if life.agent == member else f"the exit of {life.agent}"
                yield Cause(Span(life.ended, back_at), text)

    def _starts(self, member: str) -> Iterator[Cause]:
        """Yield the times in which a member's processes may not have been listening yet."""
        for life in self._run.lives_by_member.get(member, []):
            operations = [command.at for command in self._commands if command.began <= life.began <= command.at]
            ready_at = max([self._run.formed_at, *operations])
            yield Cause(Span(life.began, ready_at + self._run.polling), f"the start of {member}")

    def _cuts(self, observer: str, member: str) -> Iterator[Cause]:
        """Yield the cuts between an observer and a member, if they lasted while the member ran."""
        for life in self._run.lives_by_member.get(member, []):
            for cut in cuts_between(self._run, observer, life.agent):
                if self._run.is_lasting(Span(cut.span.began, min(cut.span.ended, life.ended))):
                    yield cut

    def _clones(self, member: str) -> Iterator[Cause]:
        """Yield the times in which two processes had a member's name."""
        for one, other in combinations(self._run.lives_by_member.get(member, []), 2):
            both = Span(max(one.began, other.began), min(one.ended, other.ended))
            if both.seconds > 0:
                yield Cause(both, f"the clone of {member}")

    def _can_be_removal(self, seen: Seen) -> bool:
        """Whether a view shows what its program shows after a force-leave or a prune."""
        if seen.status is Status.FAILED:
            coverage = self._run.coverage[seen.observer]
            return coverage.missing is Status.FAILED or not coverage.has_left
        return seen.status is not Status.ALIVE

    def _removals(self, member: str) -> Iterator[Cause]:
        """Yield a member's force-leaves and prunes, except those that failed at once."""
        for command in self._commands:
            if isinstance(command.operation, ForceLeave | Prune) and member in command.operation.member:
                span = Span(command.began, command.at)
                if not command.error or self._run.is_lasting(span):
                    yield Cause(span, f"{command.operation.verb} {member}")

    def _ailments(self, member: str) -> Iterator[Cause]:
        for span, fault in self._run.faults:
            if isinstance(fault, Slow | SetClock) and member in fault.members and self._run.is_lasting(span):
                yield Cause(span, self._run.name_of(fault))

    def _find_rumour(self, seen: Seen) -> Excuse | None:
        """An excuse by a third member that was misled, and whose accusation can have reached the observer."""
        run = self._run
        uncertain = None
        for life, cause in self._misled(seen.subject):
            if not cause.span.overlaps(seen.at - self._grace, seen.at):
                continue
            if self._informed(life, cause.span.began).get(seen.observer, inf) > seen.at:
                continue
            reveals_accusations = Observable.SUSPICIONS in run.coverage[life.agent].observables
            if reveals_accusations and not self._has_accused(life.agent, seen.subject, cause.span.began, seen.at):
                continue
            if reveals_accusations and seen.accuser in run.lives:
                return Excuse(cause)
            uncertain = uncertain or Excuse(cause, is_certain=False)
        is_known = seen.accuser in run.lives
        for accuser in [seen.accuser] if is_known else sorted(run.lives):
            for cause in self._lost_refutations(seen, accuser):
                if cause.span.overlaps(seen.at - self._grace, seen.at):
                    return Excuse(cause, is_certain=is_known)
        return uncertain

    def _has_accused(self, agent: str, member: str, since: float, until: float) -> bool:
        since = min(since, until - self._grace) - self._run.shortest
        return any(since <= at <= until for at in self._accused_at.get((agent, member), ()))

    def _find_misled(self, member: str) -> list[tuple[Lifetime, Cause]]:
        """The processes that a pause or cut has misled about a member. A span begins once that has happened."""
        run = self._run
        misled = [
            (life, Cause(Span(pause.ended, pause.ended), text))
            for life in run.lifetimes
            for pause, text in pauses_of(run, life.agent)
            if life.covers(pause.ended) and life.covers(pause.began)
        ]
        for accused in dict.fromkeys(life.agent for life in run.lives_by_member.get(member, ())):
            cut_off = {agent for period in run.periods for agent in period.links.cuts(accused).either_way}
            for life in (life for life in run.lifetimes if life.agent in cut_off):
                for span, text in cuts_between(run, accused, life.agent):
                    apart = Span(max(span.began, life.began), min(span.ended, life.ended))
                    if run.is_lasting(apart):
                        misled.append((life, Cause(Span(apart.began + run.shortest, apart.ended), text)))
        return misled

    def _find_informed(self, source: Lifetime, since: float) -> Mapping[str, float]:
        """The earliest time at which each agent can have heard what a process has been saying since a time."""
        run = self._run
        changes = {at for life in run.lifetimes for at in (life.began, life.ended)}
        changes.update(at for pauses in run.pauses.values() for pause in pauses for at in pause)
        changes.update(period.began for period in run.periods)
        informed = {source: since}
        for at in sorted({since} | {at for at in changes if since < at < inf}):
            awake = run.awake(at) - run.heartbeat_clients  # these do not gossip
            lives = {life.agent: life for life in run.lifetimes if life.covers(at) and life.agent in awake}
            senders = [agent for agent, life in lives.items() if life in informed]
            for agent in run.links_at(at).reached_from(senders, lives.keys()):
                informed.setdefault(lives[agent], at)
        return {life.agent: at for life, at in reversed(informed.items())}


class Deadlines:
    """Judges whether observers react in time, and builds the verdict.

    An observer gets `within` seconds in a row in which it runs and is connected, and in which its list can be read.
    `gaps` are the times at which it cannot be read. Add the violations to `evidence`.
    """

    def __init__(self, run: Timeline, within: float, gaps: Mapping[str, Sequence[Span]]) -> None:
        self.evidence: list[Evidence] = []
        self.judged = 0
        self._run = run
        self._within = within
        self._gaps = gaps
        self._decided_at: float | None = None
        self._extended: Counter[str] = Counter()
        self._skipped: Counter[str] = Counter()
        self._survivors = cache(self._find_survivors)
        self._reached = cache(Connectivity.reached_from)

    def judge(
        self,
        observer: str,
        since: float,
        reacted_at: float,
        *,
        until: float = inf,
        source: str = "",
        hindrances: Iterable[Cause] = (),
    ) -> float | None:
        """The deadline of an observer that was running at `since`, or None if its reaction cannot be judged.

        The caller compares it with `reacted_at`. After `until`, there is nothing left to react to. If the observer
        needs news from a `source`, it must be connected to that. Otherwise any other member will do.
        `hindrances` are further times in which it need not react.
        """
        run = self._run
        life = run.life_at(observer, since)
        assert life is not None
        start = since
        hindrance = ""
        for span, text in sorted([*self._hindrances(observer, source, since), *hindrances]):
            if span.ended > start and span.began < min(start + self._within, reacted_at):
                start = span.ended
                hindrance = text
        has_lost_source = run.life_at(source, start) is not run.life_at(source, since)
        deadline = inf if has_lost_source and reacted_at > start else start + self._within
        last = min(until, life.leaving_at, life.ended, run.end)
        if min(reacted_at, deadline) <= last:
            self.judged += 1
            if since + self._within < reacted_at <= deadline:
                self._extended[hindrance] += 1
            return deadline
        if last < run.end:
            self.skip("a restart" if last == until else f"the exit of {observer}")
        elif deadline == inf:
            self.skip(hindrance)
        else:
            self._decided_at = max(deadline, self._decided_at or 0.0)
        return None

    def skip(self, cause: str) -> None:
        """Count a view that is not judged."""
        self._skipped[cause] += 1

    def verdict(self, success: Verdict, *, failure: str, subject: str) -> Verdict:
        """`failure` is the summary if there is evidence. `subject` is what observers react to, such as `crash`."""
        if self.evidence:
            verdict = violated(failure, self.evidence, **success.figures)
        elif self._decided_at is not None:
            verdict = too_early(f"the run ended too early after the last {subject}", self._decided_at)
        elif not self.judged:
            verdict = unknown(f"there was no {subject} to judge")
        else:
            verdict = success
        return verdict.noting(
            *by_cause(self._extended, "got more time because of"), *by_cause(self._skipped, "not judged because of")
        )

    def _hindrances(self, observer: str, source: str, since: float) -> Iterator[Cause]:
        run = self._run
        if sender := run.life_at(source, since):  # it needs a moment to pass its news on
            interruptions = [*pauses_of(run, source), Cause(Span(sender.ended, inf), f"the exit of {source}")]
            yield from (cause for cause in interruptions if cause.span.overlaps(since, since + run.shortest))
        yield from pauses_of(run, observer)
        for gap in self._gaps.get(observer, ()):
            yield Cause(Span(gap.began, inf if gap.ended == run.end else gap.ended), "an unreadable list")
        yield from overloads_of(run)
        for span in _while(run, lambda period: self._is_cut_off(period, observer, source)):
            links = run.links_at(span.began)
            other = min(links.cuts(observer).either_way, default="")
            yield Cause(span, run.name_of(links.cause(observer, other)) if other else f"a cut of {source}")

    def _is_cut_off(self, period: Period, observer: str, source: str) -> bool:
        running = self._survivors(period)
        if observer not in running:
            running |= {observer}
        if source:  # a member that the others cannot hear is declared failed, and then gets no gossip either
            is_mute = len(running) > 1 and running - period.links.cuts(observer).outgoing == {observer}
            return observer != source and (is_mute or observer not in self._reached(period.links, (source,), running))
        return len(running) > 1 and running - period.links.cuts(observer).either_way == {observer}

    def _find_survivors(self, period: Period) -> frozenset[str]:
        """The agents that were running at the end of a period, and could pass news on."""
        last = min(period.ended, self._run.end)
        running = frozenset(life.agent for life in self._run.lifetimes if life.began <= last <= life.ended)
        return running - self._run.heartbeat_clients
