"""Each checker tests one property of a simulated or real run, and returns a verdict.

A checker is a function that takes a Timeline. Its keyword arguments, called bounds, are counts, flags or durations in
seconds. Scenario files spell their names with hyphens. Reports show the first line of each checker's docstring.
"""

import inspect
from collections.abc import Callable, Iterator, Sequence
from itertools import pairwise
from math import inf
from statistics import median as median_of
from typing import Final, TypeAlias

from moot.gossip.text import count
from moot.lab.checks.services import answered, commands, delivery, key_coverage, reached
from moot.lab.checks.timeline import GONE, RUNNING, Lifetime, Timeline
from moot.lab.checks.verdicts import Evidence, Verdict, holds, took, unknown, violated
from moot.lab.model.history import Command, Sample, Seen
from moot.lab.model.operations import Operation
from moot.lab.model.selectors import select_one

Bound: TypeAlias = float | bool


def detections(run: Timeline, gone: Lifetime, window: float) -> Iterator[tuple[str, float, float]]:
    """Yield (observer, detection latency, end of observation) for each agent that could detect a member's exit.

    These are the agents that listed the member when it exited, and then stayed running and connected. The latency is
    `inf` if the observer did not detect the exit within `window` seconds.
    """
    last = min(gone.ended + window, run.absent_until(gone.member, gone.ended))
    for observer in run.lives:
        life = run.life_at(observer, gone.ended)
        if life is None or observer == gone.agent or run.status(observer, gone.member, gone.ended) in GONE:
            continue
        seen_at = run.first_seen(observer, gone.member, GONE, gone.ended, life.ended)
        until = min(seen_at, last)
        others = run.running(until) - {observer}
        isolated = others and any(others <= period.cuts(observer)[0] for period in run.periods(gone.ended, until))
        if run.runs(observer, gone.ended, until) and not isolated:
            yield observer, seen_at - gone.ended if seen_at <= last else inf, until


def completeness(run: Timeline, *, within: float = 30.0) -> Verdict:
    """Every observer marks a crashed member as failed or left, or removes it, in at most `within` seconds.

    Until then, agents keep sending requests to the dead member. Paused and isolated observers are ignored.
    """
    missed = []
    judged = undecided = 0
    for crash in run.crashes():
        deadline = crash.ended + within
        for observer, latency, until in detections(run, crash, within):
            if latency == inf and until < deadline:
                undecided += 1
                continue
            judged += 1
            if latency == inf:
                status = run.status(observer, crash.member, deadline)
                text = f"{observer} sees {crash.member} as {status} {took(within)} after the crash"
                missed.append(Evidence(deadline, text))
    if missed:
        return violated(f"{count(len(missed), 'view')} missed a crash", missed, missed=len(missed), judged=judged)
    if undecided:
        return unknown(f"{count(undecided, 'view')} had less than {took(within)} to show a crash", judged=judged)
    if not judged:
        return unknown("no crash was observed")
    return holds(f"{count(judged, 'view')} showed a crash within {took(within)}", judged=judged)


def detection(run: Timeline, *, last: float = inf, window: float = 120.0) -> Verdict:
    """All observers detect each crash in time. `last` is the limit for the slowest observer, in seconds.

    The verdict reports the minimum, median, 99th percentile and maximum latency in seconds. If there are several
    crashes, it reports the highest value of each statistic. An observer that needs more than `window` seconds is
    treated as never detecting the crash.
    """
    figures = {"first": 0.0, "median": 0.0, "p99": 0.0, "last": 0.0}
    late = []
    undecided = judged = 0
    for crash in run.crashes():
        observations = list(detections(run, crash, window))
        if any(latency == inf and until < crash.ended + window for _, latency, until in observations):
            undecided += 1
        elif observations:
            judged += 1
            latencies = sorted(latency for _, latency, _ in observations)
            for which, part in (("first", 0.0), ("median", 0.5), ("p99", 0.99), ("last", 1.0)):
                figures[which] = max(figures[which], quantile(latencies, part))
            if latencies[-1] > last:
                text = f"{crash.member}: the slowest observer took {took(latencies[-1])}, more than {took(last)}"
                late.append(Evidence(crash.ended, text))
    if late:
        return violated("a crash was detected late", late, **figures)
    if undecided or not judged:
        why = "too little time was left to judge a crash" if undecided else "no crash was observed"
        return unknown(why, **figures)
    return holds(f"detected after {took(figures['first'])}, by all after {took(figures['last'])}", **figures)


def quantile(ordered: Sequence[float], part: float) -> float:
    """A quantile of sorted values, such as the median if `part` is 0.5."""
    return median_of(ordered) if part == 0.5 else ordered[min(len(ordered) - 1, int(part * len(ordered)))]


def accuracy(
    run: Timeline, *, most: float = 0.0, suspicions: float = inf, healthy_only: bool = False, grace: float = 30.0
) -> Verdict:
    """False accusations are rare: up to `most` false failures and `suspicions` false suspicions are allowed.

    An accusation is justified if, in the last `grace` seconds, the member was down, paused, leaving, or cut off from
    the observer or from half of the agents. It is also justified if an accuser was paused, or cut off from the member
    in both directions. If `healthy-only` is set, so is accusing a member that is slow or has a clock fault.
    """
    false: dict[str, list[Evidence]] = {"failed": [], "suspect": []}
    longest = 0.0
    for views in run.views.values():
        alive_at = inf
        for seen in reversed(views):
            if seen.status == "alive":
                alive_at = seen.at
            elif seen.status in false and _is_unjustified(run, seen, grace, healthy_only):
                false[seen.status].append(_accusation(run, seen, alive_at - seen.at))
                if seen.status == "failed":
                    longest = max(longest, alive_at - seen.at)
    failures, suspected = false["failed"], false["suspect"]
    watched = sum(observer != subject for observer, subject in run.views)
    figures = {
        "false_failures": float(len(failures)),
        "false_suspicions": float(len(suspected)),
        "longest": longest,
        "watched": float(watched),
    }
    if not watched:
        return unknown("no agent observed another one")
    summary = count(len(failures), "false failure")
    suffix = f", {count(len(suspected), 'false suspicion')}" if suspected else ""
    evidence = (failures if len(failures) > most else []) + (suspected if len(suspected) > suspicions else [])
    if evidence:
        return violated(f"{summary}{suffix}", evidence, **figures)
    return holds(f"{summary} in {count(watched, 'view')}{suffix}", **figures)


def flaps(run: Timeline, *, most: float = 0.0, total: float = inf, grace: float = 30.0) -> Verdict:
    """Members rarely flap. `most` is the limit per view, and `total` is the limit across all views.

    A flap is a false failure (see `accuracy`) followed by a recovery. Flaps are costly, because a scheduler moves
    work away from a member that appears to have failed.
    """
    returns: dict[tuple[str, str], list[Seen]] = {}
    for pair, views in run.views.items():
        failure = None
        for seen in views:
            if seen.status == "alive" and failure and _is_unjustified(run, failure, grace):
                returns.setdefault(pair, []).append(seen)
            if seen.status in ("alive", "failed", "none"):
                failure = seen if seen.status == "failed" else None
    if not run.views:
        return unknown("no agent observed another one")
    number = sum(map(len, returns.values()))
    worst = max(map(len, returns.values()), default=0)
    evidence = [
        Evidence(seen.at, f"{seen.observer} sees {seen.subject} alive again after a false failure")
        for records in returns.values()
        for seen in records
        if len(records) > most or number > total
    ]
    if evidence:
        return violated(f"{count(number, 'flap')}, {worst} in one view", evidence, flaps=number, worst=worst)
    return holds(count(number, "flap"), flaps=number, worst=worst)


def _is_unjustified(run: Timeline, seen: Seen, grace: float, healthy_only: bool = False) -> bool:
    """Whether a running member was suspected or declared failed without justification, as defined by `accuracy`."""
    subject, observer, at = seen.subject, seen.observer, seen.at
    since = max(0.0, at - grace)
    lives = run.lives_by_member.get(subject, [])
    current = [life for life in lives if life.began <= at < life.ended]
    if not any(run.runs(life.agent, max(since, life.began), at) for life in current):
        return False
    if any(since <= life.ended <= at for life in lives) or current[-1].leaving_at <= at:
        return False
    if not run.life_at(observer, at):
        return False
    # excuse accusers that just resumed with stale state, or that were cut off from the member
    misled = {agent for agent, stops in run.stops.items() for stop in stops if since <= stop.ended <= at}
    agent = current[-1].agent
    for period in run.periods(since, at):
        if healthy_only and (agent in period.faults.slow or agent in period.faults.clocks):
            return False
        if period.has_cuts:
            unreached, unheard = period.cuts(agent)
            cut_off, others = unreached | unheard, run.running(at) - {agent}
            if observer in cut_off or 2 * len(others & cut_off) >= len(others) > 0:
                return False
            misled |= unreached & unheard
    if seen.accuser not in run.lives:
        return not misled
    accusations = [run.accusations.get((agent, subject), []) for agent in misled]
    return not any(since <= accused_at <= at for times in accusations for accused_at in times)


def _accusation(run: Timeline, seen: Seen, lasted: float) -> Evidence:
    text = f"{seen.observer} {'suspects' if seen.status == 'suspect' else 'sees'} {seen.subject}"
    text += f"{' as failed' if seen.status == 'failed' else ''} although {seen.subject} is running"
    text += f", accused by {seen.accuser}" if seen.accuser else ""
    text += f", confirmed by {count(seen.confirmed, 'other')}" if seen.confirmed else ""
    refutations = run.refutations.get(seen.subject, [])
    newer = (
        refuted.at for refuted in refutations if refuted.at >= seen.at and refuted.incarnation > seen.incarnation
    )
    refuted_at = next(newer, None)
    text += ", never refuted" if refuted_at is None else f", refuted after {took(refuted_at - seen.at)}"
    text += f", alive again after {took(lasted)}" if lasted < inf else ", never alive again"
    return Evidence(seen.at, text)


def convergence(run: Timeline, *, within: float = 60.0, listed: bool = False) -> Verdict:
    """After a disturbance, views agree on the running members in at most `within` seconds, and stay in agreement.

    Disturbances are joins, force-leaves, prunes, changes to the faults, and agents starting, pausing or exiting. If
    `listed` is set, views must also agree about members that are gone. The check ignores paused agents and any
    isolated minority. It skips periods with floods, slow members, or any network fault besides that isolation.
    """
    late = []
    settled = []
    cut_short = False
    for at, until in run.quiet_periods():
        agreed_at, disputed = run.agreement(at, until, listed)
        if at < until and agreed_at - at <= within:
            settled.append(agreed_at - at)
        elif until - at >= within:
            text = f"views agreed {took(agreed_at - at)} after the last disturbance"
            if disputed:
                member, statuses = next(iter(disputed.items()))
                opinions = ", ".join(f"{status} in {count(n, 'view')}" for status, n in sorted(statuses.items()))
                text = f"no agreement; {member} is {opinions}"
            late.append(Evidence(at + within, text))
        elif until == run.end:
            cut_short = True
    slowest = max(settled, default=0.0)
    if late:
        return violated(f"views did not agree within {took(within)}", late, slowest=slowest)
    if not run.disturbances:
        return unknown("there was no disturbance")
    if cut_short:
        return unknown("the run ended too early after the last disturbance; increase `settle`")
    if not settled:
        return unknown("faults and disturbances left no time to agree")
    return holds(f"views agreed at most {took(slowest)} after a disturbance", slowest=slowest, times=len(settled))


def zombie(run: Timeline, *, within: float = 60.0) -> Verdict:
    """A pruned dead member disappears from all views in at most `within` seconds, and stays out until it restarts.

    If even one view keeps the member, the stale entry can spread to all the others again.
    """
    evidence = []
    judged = undecided = 0
    for command in run.history.of(Command):
        if command.error or not command.operation.startswith("prune "):
            continue
        at = command.at - command.seconds
        member = select_one(Operation(command.operation).parts["MEMBER"], run.history.names)
        until = run.absent_until(member, at)
        if until == at:
            continue
        for observer in (agent for agent in run.lives if run.runs(agent, at, at)):
            judged += 1
            removed_at = run.first_seen(observer, member, ("none",), at, until)
            back_at = run.first_seen(observer, member, (*RUNNING, "failed", "left"), removed_at, until)
            if back_at < inf:
                text = f"{observer} lists {member} again, as {run.status(observer, member, back_at)}"
                evidence.append(Evidence(back_at, text))
            elif removed_at > at + within and run.runs(observer, at, min(until, at + within)):
                if until < at + within:
                    undecided += 1
                    continue
                status = run.status(observer, member, at + within)
                text = f"{observer} still lists {member}, as {status}, {took(within)} after it was pruned"
                evidence.append(Evidence(at + within, text))
    if evidence:
        return violated(f"{count(len(evidence), 'view')} listed a pruned member", evidence, zombies=len(evidence))
    if undecided or not judged:
        return unknown(
            "too little time was left to judge a prune" if undecided else "no member was pruned while it was down"
        )
    return holds(f"{count(judged, 'view')} removed a pruned member for good", judged=judged)


def resurrection(run: Timeline) -> Verdict:
    """Once a view shows a dead member as failed or left, it never shows it as running unless the member restarts.

    A violation means that a stale message overrode newer state.
    """
    evidence = []
    judged = 0
    for gone in (life for life in run.lifetimes if life.exit_reason):
        member, until = gone.member, run.absent_until(gone.member, gone.ended)
        for observer in run.lives:
            gone_at = run.first_seen(observer, member, ("failed", "left"), gone.ended, until)
            if gone_at == inf or until == gone.ended:
                continue
            judged += 1
            back_at = run.first_seen(observer, member, RUNNING, gone_at, until)
            if back_at < inf and run.runs(observer, gone.ended, back_at):
                seen = run.view(observer, member, back_at)
                text = f"{observer} sees {member} {seen.status}, incarnation {seen.incarnation}, but it is gone"
                evidence.append(Evidence(back_at, text))
    if evidence:
        return violated(
            f"{count(len(evidence), 'view')} showed a dead member as running", evidence, views=len(evidence)
        )
    if not judged:
        return unknown("no view showed a member as failed or left")
    return holds(f"{count(judged, 'view')} never showed a dead member as running", views=judged)


def left_stays_left(run: Timeline, *, within: float = 30.0) -> Verdict:
    """A member that leaves is marked as left, or removed, in every view in at most `within` seconds.

    It must stay that way until it restarts, because agents keep trying to reconnect to members that they see as
    failed. Observers that were cut off from the member are ignored.
    """
    evidence = []
    judged = undecided = 0
    for gone in (life for life in run.lifetimes if life.exit_reason == "left"):
        at, member = gone.ended, gone.member
        until = run.absent_until(member, at)
        deadline = min(until, at + within)
        periods = list(run.periods(at - within, deadline))
        for observer in run.lives:
            if observer == gone.agent or not run.runs(observer, at, deadline):
                continue
            if any(gone.agent in cut for period in periods for cut in period.cuts(observer)):
                continue
            wrong_at = run.first_seen(observer, member, (*RUNNING, "failed"), deadline, until)
            if wrong_at == deadline and deadline < at + within:
                undecided += 1
                continue
            judged += 1
            if wrong_at < inf and run.runs(observer, at, wrong_at):
                status = run.status(observer, member, wrong_at)
                text = f"{took(within)} after it left" if wrong_at == deadline else "but it left"
                evidence.append(Evidence(wrong_at, f"{observer} sees {member} {status}, {text}"))
    if evidence:
        return violated(
            f"{count(len(evidence), 'view')} did not show that a member left", evidence, views=len(evidence)
        )
    if undecided or not judged:
        return unknown("too little time was left to judge a leave" if undecided else "no member left")
    return holds(f"{count(judged, 'view')} showed that a member left", judged=judged)


def never_falls(run: Timeline) -> Verdict:
    """A running member's incarnation and Lamport time never decrease in any view, nor does an agent's Lamport clock.

    Members distinguish new messages from old ones by these numbers.
    """
    evidence = []
    judged = 0
    for (observer, subject), views in run.views.items():
        lives = run.lives_by_member.get(subject, [])
        for before, seen in pairwise(views):
            if "none" in (before.status, seen.status):
                continue
            if any(before.at <= life.began <= seen.at for life in lives):
                continue  # a restart resets the counters to 1
            if len(lives) > 1 and before.address != seen.address:
                continue  # another agent with the same name
            judged += 1
            if seen.incarnation < before.incarnation and not _predates_restart(run, before, seen.at):
                text = f"{observer}: incarnation of {subject} fell from {before.incarnation} to {seen.incarnation}"
                evidence.append(Evidence(seen.at, text))
            if seen.ltime < before.ltime:
                text = f"{observer}: Lamport time of {subject} fell from {before.ltime} to {seen.ltime}"
                evidence.append(Evidence(seen.at, text))
    clocks: dict[str, Sample] = {}
    for sample in (sample for sample in run.history.of(Sample) if sample.ltime >= 0):
        earlier = clocks.get(sample.agent)
        clocks[sample.agent] = sample
        if earlier and run.life_at(sample.agent, earlier.at) is run.life_at(sample.agent, sample.at):
            judged += 1
            if sample.ltime < earlier.ltime:
                text = f"the member clock of {sample.agent} fell from {earlier.ltime} to {sample.ltime}"
                evidence.append(Evidence(sample.at, text))
    if evidence:
        return violated(f"counters decreased {count(len(evidence), 'time')}", evidence, steps=len(evidence))
    if not judged:
        return unknown("no incarnations or Lamport times to compare")
    return holds(f"no counter decreased in {count(judged, 'comparison')}", judged=judged)


def _predates_restart(run: Timeline, old: Seen, at: float) -> bool:
    """Whether `old` predates a restart: the member's current process never reached `old.incarnation`."""
    lives = run.lives_by_member.get(old.subject, [])
    current = [life for life in lives if life.began <= at < life.ended]
    claims = [
        refuted.incarnation
        for life in current
        for refuted in run.refutations.get(life.agent, [])
        if life.began <= refuted.at <= at
    ]
    return len(lives) > 1 and bool(current) and old.incarnation > max(claims, default=1)


CHECKERS: Final[dict[str, Callable[..., Verdict]]] = {
    check.__name__.replace("_", "-"): check
    for check in (
        *(completeness, detection, accuracy, flaps, convergence, zombie, resurrection, left_stays_left, never_falls),
        *(delivery, key_coverage, answered, commands, reached),
    )
}
"""The checkers by their names in scenario files."""


def bounds_of(check: str) -> dict[str, Bound]:
    """A checker's bounds and their defaults, keyed as in scenario files."""
    bounds = list(inspect.signature(CHECKERS[check]).parameters.values())[1:]
    return {bound.name.replace("_", "-"): bound.default for bound in bounds}
