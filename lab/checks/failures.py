"""Checkers for failure detection: crashes are detected, and running members are not accused."""

from collections.abc import Iterator, Sequence
from math import inf
from statistics import median
from typing import NamedTuple

from moot.gossip.text import count
from moot.lab.checks.checker import Checker, Count, exceeds
from moot.lab.checks.timeline import GONE, Lifetime, Timeline
from moot.lab.checks.verdicts import Evidence, Verdict, describe, holds, too_early, took, unknown, violated
from moot.lab.model.amounts import Seconds
from moot.lab.model.coverage import Observable
from moot.lab.model.history.records import Seen
from moot.lab.model.views import Status


class _Observation(NamedTuple):
    """How long an observer took to detect an exit. The latency is `inf` if it did not within the window.

    `is_cut_short` means that the member restarted, or the run ended, before the window was over.
    """

    observer: str
    latency: float
    is_cut_short: bool


def _observations(run: Timeline, gone: Lifetime, window: float) -> Iterator[_Observation]:
    """Yield an observation for each agent that listed a member when it exited, and stayed running and connected."""
    deadline = gone.ended + window
    last = min(deadline, run.absent_until(gone.member, gone.ended))
    for observer in run.observers:
        life = run.life_at(observer, gone.ended)
        if life is None or observer == gone.agent or run.status(observer, gone.member, gone.ended) in GONE:
            continue
        seen_at = run.first_seen(observer, gone.member, GONE, gone.ended, life.ended)
        until = min(seen_at, last)
        if not run.runs(observer, gone.ended, until) or _was_isolated(run, observer, gone.ended, until):
            continue
        if seen_at <= last:
            yield _Observation(observer, seen_at - gone.ended, is_cut_short=False)
        else:
            yield _Observation(observer, inf, is_cut_short=last < deadline)


def _decided_at(run: Timeline, window: float) -> float | None:
    """Until when the run must continue so that all observers have had `window` seconds to detect each crash."""
    deadlines = [
        crash.ended + window
        for crash in run.crashes()
        if run.absent_until(crash.member, crash.ended) == run.end
        and any(observation.is_cut_short for observation in _observations(run, crash, window))
    ]
    return max(deadlines, default=None)


def _was_isolated(run: Timeline, agent: str, since: float, until: float) -> bool:
    """Whether an agent could reach none of the others at some time in the interval."""

    def others() -> Iterator[str]:  # lazy, because the first one is usually within reach
        return (life.agent for life in run.lifetimes if life.covers(until) and life.agent != agent)

    periods = run.periods(since, until)
    return any(others()) and any(all(period.is_cut(agent, other) for other in others()) for period in periods)


class Completeness(Checker):
    """Every observer marks a crashed member as failed or left, or removes it, in at most `within` seconds.

    Until then, agents keep sending requests to the dead member. Paused and isolated observers are ignored.
    """

    within: Seconds = 30.0

    def needs(self) -> list[Observable]:
        return [Observable.MEMBERS]

    def judge(self, run: Timeline) -> Verdict:
        limit = took(self.within)
        missed = []
        judged = 0
        undecided = 0
        for crash in run.crashes():
            deadline = crash.ended + self.within
            for observer, latency, is_cut_short in _observations(run, crash, self.within):
                if is_cut_short:
                    undecided += 1
                    continue
                judged += 1
                if latency == inf:
                    seen = run.view(observer, crash.member, deadline)
                    text = f"{observer} sees {crash.member} as {describe(seen)} {limit} after the crash"
                    missed.append(Evidence(deadline, text, seen))
        if missed:
            return violated(f"{count(len(missed), 'view')} missed a crash", missed, missed=len(missed), judged=judged)
        if undecided:
            summary = f"{count(undecided, 'view')} had less than {limit} to show a crash"
            return too_early(summary, _decided_at(run, self.within), judged=judged)
        if not judged:
            return unknown("no crash was observed")
        return holds(f"{count(judged, 'view')} showed a crash within {limit}", judged=judged)


class Detection(Checker):
    """All observers detect each crash in time. `last` is the limit for the slowest observer, in seconds.

    The verdict reports the minimum, median, 99th percentile and maximum latency in seconds. If there are several
    crashes, it reports the highest value of each statistic. An observer that needs more than `window` seconds is
    treated as never detecting the crash.
    """

    last: Seconds | None = None
    window: Seconds = 120.0

    def needs(self) -> list[Observable]:
        return [Observable.MEMBERS]

    def judge(self, run: Timeline) -> Verdict:
        figures = {"first": 0.0, "median": 0.0, "p99": 0.0, "last": 0.0}
        late = []
        judged = 0
        undecided = 0
        for crash in run.crashes():
            observations = list(_observations(run, crash, self.window))
            if any(observation.is_cut_short for observation in observations):
                undecided += 1
            elif observations:
                judged += 1
                latencies = sorted(observation.latency for observation in observations)
                figures = {name: max(figures[name], value) for name, value in _statistics(latencies).items()}
                if self.last is not None and latencies[-1] > self.last:
                    text = f"the slowest observer took {took(latencies[-1])}, more than {took(self.last)}"
                    late.append(Evidence(crash.ended, f"{crash.member}: {text}", crash.exit))
        if late:
            return violated("a crash was detected late", late, **figures)
        if undecided:
            return too_early("too little time was left to judge a crash", _decided_at(run, self.window), **figures)
        if not judged:
            return unknown("no crash was observed", **figures)
        return holds(f"detected after {took(figures['first'])}, by all after {took(figures['last'])}", **figures)


def _statistics(ordered: Sequence[float]) -> dict[str, float]:
    p99 = ordered[int(0.99 * len(ordered))]
    return {"first": ordered[0], "median": median(ordered), "p99": p99, "last": ordered[-1]}


class _Accusation(NamedTuple):
    """A view began to suspect a member, or showed it as failed. It was alive again `lasted` seconds later."""

    seen: Seen
    lasted: float


def _accusations(run: Timeline, changes: Sequence[Seen]) -> Iterator[_Accusation]:
    """Yield the accusations in the changes of one observer's view of one subject, latest first."""
    alive_at = inf
    for index in reversed(range(len(changes))):
        seen = changes[index]
        before = changes[index - 1] if index else None
        was_suspected = before is not None and before.suspected and before.incarnation == seen.incarnation
        if run.is_failure(seen) or (seen.suspected and not was_suspected):
            yield _Accusation(seen, alive_at - seen.at)
        elif seen.status is Status.ALIVE and not seen.suspected:
            alive_at = seen.at


class Accuracy(Checker):
    """False accusations are rare: up to `most` false failures and `suspicions` false suspicions are allowed.

    An accusation is justified if, in the last `grace` seconds, the member was down, paused, leaving, or cut off from
    the observer or from half of the agents. It is also justified if an accuser was paused, or cut off from the member
    in both directions. If `healthy-only` is set, so is accusing a member that is slow or has a clock fault.
    """

    most: Count = 0
    suspicions: Count | None = None
    healthy_only: bool = False
    grace: Seconds = 30.0

    def needs(self) -> list[Observable]:
        return [Observable.MEMBERS] if self.suspicions is None else [Observable.MEMBERS, Observable.SUSPICIONS]

    def judge(self, run: Timeline) -> Verdict:
        watched = run.view_count()
        if not watched:
            return unknown("no agent observed another one")
        false = [
            accusation
            for changes in run.views.values()
            for accusation in _accusations(run, changes)
            if not _is_justified(run, accusation.seen, self.grace, healthy_only=self.healthy_only)
        ]
        failures = [accusation for accusation in false if run.is_failure(accusation.seen)]
        suspicions = [accusation for accusation in false if not run.is_failure(accusation.seen)]
        figures = {
            "false_failures": float(len(failures)),
            "false_suspicions": float(len(suspicions)),
            "longest": max((failure.lasted for failure in failures), default=0.0),
            "watched": float(watched),
        }
        if not any(Observable.SUSPICIONS in run.coverage[agent].observables for agent in run.observers):
            del figures["false_suspicions"]
        too_many = []
        if exceeds(len(failures), self.most):
            too_many += failures
        if exceeds(len(suspicions), self.suspicions):
            too_many += suspicions
        summary = count(len(failures), "false failure")
        suffix = f", {count(len(suspicions), 'false suspicion')}" if suspicions else ""
        if too_many:
            return violated(f"{summary}{suffix}", [_evidence(run, accusation) for accusation in too_many], **figures)
        return holds(f"{summary} in {count(watched, 'view')}{suffix}", **figures)


def _evidence(run: Timeline, accusation: _Accusation) -> Evidence:
    seen = accusation.seen
    if seen.status is Status.FAILED:
        claim = f"sees {seen.subject} as failed"
    elif seen.status is Status.NONE:
        claim = f"no longer lists {seen.subject}"
    else:
        claim = f"suspects {seen.subject}"
    parts = [f"{seen.observer} {claim} although {seen.subject} is running"]
    if seen.accuser:
        parts.append(f"accused by {seen.accuser}")
    if seen.confirmed:
        parts.append(f"confirmed by {count(seen.confirmed, 'other')}")
    refuted_at = [
        refuted.at
        for refuted in run.refutations.get(seen.subject, [])
        if refuted.at >= seen.at and refuted.incarnation > (seen.incarnation or 0)
    ]
    if refuted_at:
        parts.append(f"refuted after {took(refuted_at[0] - seen.at)}")
    elif seen.subject in run.coverage and Observable.INCARNATIONS in run.coverage[seen.subject].observables:
        parts.append("never refuted")
    parts.append(f"alive again after {took(accusation.lasted)}" if accusation.lasted < inf else "never alive again")
    return Evidence(seen.at, ", ".join(parts), seen)


class Flaps(Checker):
    """Members rarely flap. `most` is the limit per view, and `total` is the limit across all views.

    A flap is a false failure (see `accuracy`) followed by a recovery. Flaps are costly, because a scheduler moves
    work away from a member that appears to have failed.
    """

    most: Count = 0
    total: Count | None = None
    grace: Seconds = 30.0

    def needs(self) -> list[Observable]:
        return [Observable.MEMBERS]

    def judge(self, run: Timeline) -> Verdict:
        if not run.views:
            return unknown("no agent observed another one")
        by_view = [list(self._recoveries(run, changes)) for changes in run.views.values()]
        flaps = sum(len(recoveries) for recoveries in by_view)
        worst = max(len(recoveries) for recoveries in by_view)
        evidence = [
            Evidence(seen.at, f"{seen.observer} sees {seen.subject} alive again after a false failure", seen)
            for recoveries in by_view
            if exceeds(len(recoveries), self.most) or exceeds(flaps, self.total)
            for seen in recoveries
        ]
        if evidence:
            return violated(f"{count(flaps, 'flap')}, {worst} in one view", evidence, flaps=flaps, worst=worst)
        return holds(count(flaps, "flap"), flaps=flaps, worst=worst)

    def _recoveries(self, run: Timeline, changes: Sequence[Seen]) -> Iterator[Seen]:
        """Yield the changes of one view that show the member alive again after a false failure."""
        failure = None
        for seen in changes:
            if run.is_failure(seen):
                failure = seen
            elif seen.status is Status.ALIVE:
                if failure is not None and not _is_justified(run, failure, self.grace):
                    yield seen
                failure = None
            elif seen.status is Status.NONE:
                failure = None


def _is_justified(run: Timeline, seen: Seen, grace: float, *, healthy_only: bool = False) -> bool:
    """Whether there was a reason to suspect a member or to declare it failed, as defined by `Accuracy`."""
    at = seen.at
    since = max(0.0, at - grace)
    lives = run.lives_by_member.get(seen.subject, [])
    current = [life for life in lives if life.covers(at)]
    if not any(run.runs(life.agent, max(since, life.began), at) for life in current):
        return True
    if any(since <= life.ended <= at for life in lives) or current[-1].leaving_at <= at:
        return True
    if not run.life_at(seen.observer, at):
        return True
    # excuse accusers that just resumed with stale state, or that were cut off from the member
    misled = {agent for agent, pauses in run.pauses.items() for pause in pauses if since <= pause.ended <= at}
    accused = current[-1].agent
    for period in run.periods(since, at):
        if healthy_only and (accused in period.faults.slow or accused in period.faults.clocks):
            return True
        if period.has_cuts:
            cuts = period.cuts(accused)
            others = run.running(at) - {accused}
            is_cut_off_from_half = bool(others) and 2 * len(others & cuts.either_way) >= len(others)
            if seen.observer in cuts.either_way or is_cut_off_from_half:
                return True
            misled |= cuts.both_ways
    if seen.accuser not in run.lives:
        return bool(misled)
    accused_at = [time for agent in misled for time in run.accusations.get((agent, seen.subject), [])]
    return any(since <= time <= at for time in accused_at)
