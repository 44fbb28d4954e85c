"""Checkers for the order of membership changes: old news never overrides newer news."""

from collections.abc import Iterator
from itertools import pairwise
from math import inf

from moot.gossip.text import count
from moot.lab.checks.checker import Checker
from moot.lab.checks.timeline import RUNNING, Timeline
from moot.lab.checks.verdicts import (
    Evidence,
    NotApplicable,
    Verdict,
    describe,
    holds,
    too_early,
    took,
    unknown,
    violated,
)
from moot.lab.model.amounts import Seconds
from moot.lab.model.coverage import Coverage, Observable
from moot.lab.model.history.records import RESOLUTION, Command, Sample, Seen
from moot.lab.model.operations import Prune
from moot.lab.model.views import Status


class Zombie(Checker):
    """A pruned dead member disappears from all views in at most `within` seconds, and stays out until it restarts.

    If even one view keeps the member, the stale entry can spread to all the others again.
    """

    within: Seconds = 60.0

    def needs(self) -> list[Observable]:
        return [Observable.MEMBERS]

    def judge(self, run: Timeline) -> Verdict:
        listed = (*RUNNING, Status.FAILED, Status.LEFT)
        evidence = []
        judged = 0
        undecided = 0
        decided_at = None
        for member, at, until in _prunes_of_dead_members(run):
            deadline = at + self.within
            for observer in (agent for agent in run.observers if run.runs(agent, at, at)):
                judged += 1
                removed_at = run.first_seen(observer, member, [Status.NONE], at, until)
                back_at = run.first_seen(observer, member, listed, removed_at, until)
                if back_at < inf:
                    seen = run.view(observer, member, back_at)
                    evidence.append(Evidence(back_at, f"{observer} lists {member} again, as {describe(seen)}", seen))
                elif removed_at > deadline and run.runs(observer, at, min(until, deadline)):
                    if until < deadline:
                        undecided += 1
                        decided_at = deadline if until == run.end else decided_at
                        continue
                    seen = run.view(observer, member, deadline)
                    text = f"{observer} still lists {member}, as {describe(seen)}"
                    evidence.append(Evidence(deadline, f"{text}, {took(self.within)} after it was pruned", seen))
        if evidence:
            return violated(f"{count(len(evidence), 'view')} listed a pruned member", evidence, zombies=len(evidence))
        if undecided:
            return too_early("too little time was left to judge a prune", decided_at)
        if not judged:
            return unknown("no member was pruned while it was down")
        return holds(f"{count(judged, 'view')} removed a pruned member for good", judged=judged)


def _prunes_of_dead_members(run: Timeline) -> Iterator[tuple[str, float, float]]:
    """Yield the member, the time of the prune, and the time at which the member restarted or the run ended."""
    for command in run.history.of(Command):
        if isinstance(command.operation, Prune) and not command.error:
            at = command.began + RESOLUTION  # so that it follows a kill in the same step
            for member in command.operation.member:
                until = run.absent_until(member, at)
                if until > at:
                    yield member, at, until


class Resurrection(Checker):
    """Once a view shows a dead member as failed or left, it never shows it as running unless the member restarts.

    A violation means that a stale message overrode newer state.
    """

    def needs(self) -> list[Observable]:
        return [Observable.MEMBERS]

    def judge(self, run: Timeline) -> Verdict:
        evidence = []
        judged = 0
        for gone in (life for life in run.lifetimes if life.exit):
            member = gone.member
            until = run.absent_until(member, gone.ended)
            for observer in run.observers:
                gone_at = _first_seen_gone(run, observer, member, gone.ended, until)
                if gone_at == inf or until == gone.ended:
                    continue
                judged += 1
                back_at = run.first_seen(observer, member, RUNNING, gone_at, until)
                if back_at < inf and run.runs(observer, gone.ended, back_at):
                    seen = run.view(observer, member, back_at)
                    incarnation = "" if seen.incarnation is None else f", incarnation {seen.incarnation}"
                    text = f"{observer} sees {member} {describe(seen)}{incarnation}, but it is gone"
                    evidence.append(Evidence(back_at, text, seen))
        if evidence:
            summary = f"{count(len(evidence), 'view')} showed a dead member as running"
            return violated(summary, evidence, views=len(evidence))
        if not judged:
            return unknown("no view showed a member as failed or left")
        return holds(f"{count(judged, 'view')} never showed a dead member as running", views=judged)


def _first_seen_gone(run: Timeline, observer: str, member: str, since: float, until: float) -> float:
    """The first time in the interval at which a view shows that a member has failed or left, or `inf`."""
    changes = run.views.get((observer, member), [])
    failures = [seen.at for seen in changes if since <= seen.at < until and run.is_failure(seen)]
    return min([run.first_seen(observer, member, [Status.FAILED, Status.LEFT], since, until), *failures])


class LeftStaysLeft(Checker):
    """A member that leaves is marked as left, or removed, in every view in at most `within` seconds.

    It must stay that way until it restarts, because agents keep trying to reconnect to members that they see as
    failed. Observers that were cut off from the member are ignored.
    """

    within: Seconds = 30.0

    def needs(self) -> list[Observable]:
        return [Observable.MEMBERS]

    def judge(self, run: Timeline) -> Verdict:
        observers = [agent for agent in run.observers if _can_show_leave(run.coverage[agent])]
        if run.observers and not observers:
            raise NotApplicable("the member lists show a member that has left as failed")
        evidence = []
        judged = 0
        undecided = 0
        decided_at = None
        for gone in (life for life in run.lifetimes if life.has_left):
            until = run.absent_until(gone.member, gone.ended)
            deadline = min(until, gone.ended + self.within)
            periods = list(run.periods(gone.ended - self.within, deadline))
            for observer in observers:
                if observer == gone.agent or not run.runs(observer, gone.ended, deadline):
                    continue
                if any(gone.agent in period.cuts(observer).either_way for period in periods):
                    continue
                wrong_at = run.first_seen(observer, gone.member, [*RUNNING, Status.FAILED], deadline, until)
                if wrong_at == deadline and deadline < gone.ended + self.within:
                    undecided += 1
                    decided_at = gone.ended + self.within if until == run.end else decided_at
                    continue
                judged += 1
                if wrong_at < inf and run.runs(observer, gone.ended, wrong_at):
                    seen = run.view(observer, gone.member, wrong_at)
                    when = f"{took(self.within)} after it left" if wrong_at == deadline else "but it left"
                    text = f"{observer} sees {gone.member} {describe(seen)}, {when}"
                    evidence.append(Evidence(wrong_at, text, seen))
        if evidence:
            summary = f"{count(len(evidence), 'view')} did not show that a member left"
            return violated(summary, evidence, views=len(evidence))
        if undecided:
            return too_early("too little time was left to judge a leave", decided_at)
        if not judged:
            return unknown("no member left")
        return holds(f"{count(judged, 'view')} showed that a member left", judged=judged)


def _can_show_leave(coverage: Coverage) -> bool:
    """Whether a view can show a member that has left as left, or at least not as failed."""
    return Status.LEFT in coverage.statuses or Status.FAILED not in coverage.statuses


class NeverFalls(Checker):
    """A running member's incarnation and Lamport time never decrease in any view, nor does an agent's Lamport clock.

    Members distinguish new messages from old ones by these numbers.
    """

    def needs(self) -> list[Observable]:
        return [Observable.INCARNATIONS]

    def judge(self, run: Timeline) -> Verdict:
        evidence = []
        judged = 0
        for before, seen in _comparable_views(run):
            judged += 1
            if _fell(before.incarnation, seen.incarnation) and not _predates_restart(run, before, seen.at):
                text = f"incarnation of {seen.subject} fell from {before.incarnation} to {seen.incarnation}"
                evidence.append(Evidence(seen.at, f"{seen.observer}: {text}", seen))
            if _fell(before.ltime, seen.ltime):
                text = f"Lamport time of {seen.subject} fell from {before.ltime} to {seen.ltime}"
                evidence.append(Evidence(seen.at, f"{seen.observer}: {text}", seen))
        for earlier, sample in _comparable_samples(run):
            judged += 1
            if _fell(earlier.ltime, sample.ltime):
                text = f"the member clock of {sample.agent} fell from {earlier.ltime} to {sample.ltime}"
                evidence.append(Evidence(sample.at, text, sample))
        if evidence:
            return violated(f"counters decreased {count(len(evidence), 'time')}", evidence, steps=len(evidence))
        if not judged:
            return unknown("no incarnations or Lamport times to compare")
        return holds(f"no counter decreased in {count(judged, 'comparison')}", judged=judged)


def _fell(before: int | None, after: int | None) -> bool:
    return before is not None and after is not None and after < before


def _comparable_views(run: Timeline) -> Iterator[tuple[Seen, Seen]]:
    """Yield the consecutive changes of each view that have counters and describe the same process."""
    for (_, subject), changes in run.views.items():
        lives = run.lives_by_member.get(subject, [])
        for before, seen in pairwise(changes):
            if Status.NONE in (before.status, seen.status):
                continue
            if seen.incarnation is None and seen.ltime is None:
                continue
            if any(before.at <= life.began <= seen.at for life in lives):
                continue  # a restart resets the counters to 1
            if len(lives) > 1 and before.address != seen.address:
                continue  # another agent with the same name
            yield before, seen


def _comparable_samples(run: Timeline) -> Iterator[tuple[Sample, Sample]]:
    """Yield the consecutive samples of each process's Lamport clock."""
    latest: dict[str, Sample] = {}
    for sample in run.history.of(Sample):
        if sample.ltime is None or sample.agent not in run.observers:
            continue
        earlier = latest.get(sample.agent)
        latest[sample.agent] = sample
        if earlier and run.life_at(sample.agent, earlier.at) is run.life_at(sample.agent, sample.at):
            yield earlier, sample


def _predates_restart(run: Timeline, old: Seen, at: float) -> bool:
    """Whether `old` predates a restart: the member's current process never reached `old.incarnation`."""
    lives = run.lives_by_member.get(old.subject, [])
    current = [life for life in lives if life.covers(at)]
    claims = [
        refuted.incarnation
        for life in current
        for refuted in run.refutations.get(life.agent, [])
        if life.began <= refuted.at <= at
    ]
    return len(lives) > 1 and bool(current) and (old.incarnation or 0) > max(claims, default=1)
