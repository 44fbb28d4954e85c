"""Checkers for the order of membership changes: old news never overrides newer news."""

from collections import Counter
from collections.abc import Iterable, Iterator
from itertools import pairwise, takewhile
from math import inf
from typing import NamedTuple

from moot.gossip.faults.model import MessageKind
from moot.gossip.text import count
from moot.lab.checks.checker import Checker
from moot.lab.checks.excuses import Deadlines, Excuses, by_cause, cuts_between, drops_between, overloads_of, pauses_of
from moot.lab.checks.gaps import list_gaps
from moot.lab.checks.timeline import Lifetime, Span, Timeline
from moot.lab.checks.verdicts import Evidence, Verdict, holds, took, unknown, violated, wrong_view
from moot.lab.model.amounts import Seconds
from moot.lab.model.coverage import Observable
from moot.lab.model.history.records import RESOLUTION, Command, Life, LifeEvent, Sample, Seen
from moot.lab.model.operations import (
    Delay,
    Flood,
    ForceLeave,
    Join,
    Loss,
    PoolRequest,
    Prune,
    Reorder,
    Slow,
    names_in,
)
from moot.lab.model.symptoms import Claim, Symptom, Truth
from moot.lab.model.views import GONE, RUNNING, Status


class Zombie(Checker):
    """A pruned dead member disappears from all views in at most `within` seconds, and stays out until it restarts.

    If even one view keeps the member, the stale entry can spread to all the others again. An observer's time starts
    again after it was paused, or cut off from the member that got the request.
    """

    within: Seconds = 60.0

    def needs(self) -> list[Observable]:
        return [Observable.MEMBERS]

    def judge(self, run: Timeline) -> Verdict:
        return self._judge_prunes(run, _removals_of_dead_members(run, Prune), "prune of a dead member")

    def _judge_prunes(self, run: Timeline, prunes: Iterable[tuple[PoolRequest, str, Span]], subject: str) -> Verdict:
        deadlines = Deadlines(run, self.within, list_gaps(run))
        for prune, member, absent in prunes:
            until = absent.ended
            for observer, at in self._observers(run, member, absent):
                unlisted = run.coverage[observer].unlisted
                removed_at = run.first_seen(observer, member, unlisted, at, until)
                back_at = run.first_seen(observer, member, set(Status) - unlisted, removed_at, until)
                source = prune.by[0]
                drops = drops_between(run, MessageKind.LEAVE_INTENT, source, observer, at)  # no push/pull has a prune
                deadline = deadlines.judge(observer, at, removed_at, until=until, source=source, hindrances=drops)
                if back_at < inf:
                    seen = run.view(observer, member, back_at)
                    deadlines.evidence.append(wrong_view(back_at, seen, Truth.PRUNED, "again after it was pruned"))
                elif deadline is not None and removed_at > deadline:
                    seen = run.view(observer, member, deadline)
                    when = f"{took(deadline - absent.began)} after it was pruned"
                    deadlines.evidence.append(wrong_view(deadline, seen, Truth.PRUNED, when))
        success = holds(
            f"{count(deadlines.judged, 'view')} removed a pruned member for good", judged=deadlines.judged
        )
        failure = f"{count(len(deadlines.evidence), 'view')} listed a pruned member"
        verdict = deadlines.verdict(success, failure=failure, subject=subject)
        if any(run.coverage[observer].missing is not Status.NONE for observer in run.observers):
            return verdict.noting("the recipe's `missing` hides whether a list still has a member that is gone")
        return verdict

    def _observers(self, run: Timeline, member: str, absent: Span) -> Iterator[tuple[str, float]]:
        """Yield each agent that has to remove a member, and when its time for that begins."""
        for observer in run.observers:
            life = run.life_at(observer, absent.began)
            if life is not None and life.member != member:
                yield observer, absent.began


class StaysOut(Zombie):
    """A pruned member disappears from all other views in at most `within` seconds, even if it keeps running.

    It must stay out until it is started again, or a `join` names it. This is for programs in which a removal is
    final. In moot, a running member returns by design.
    """

    def judge(self, run: Timeline) -> Verdict:
        prunes = list(_prunes(run))
        verdict = self._judge_prunes(run, prunes, "prune")
        if verdict:  # a program may let the member back in only after a while
            return verdict.noting(f"observed for {took(min(span.seconds for _, _, span in prunes))} or more")
        return verdict

    def _observers(self, run: Timeline, member: str, absent: Span) -> Iterator[tuple[str, float]]:
        """Also those that start later and list the member, but not those that are pruned too, and so get no news."""
        deadline = absent.began + self.within
        removed = {other for _, other, span in _prunes(run) if span.overlaps(absent.began, deadline)}
        for observer in run.observers:
            if run.life_at(observer, absent.began) is None:
                next_start = run.absent_until(observer, absent.began)
                listed = set(Status) - run.coverage[observer].unlisted
                at = run.first_seen(observer, member, listed, next_start, absent.ended)
            else:
                at = absent.began
            life = run.life_at(observer, at)
            if life is not None and life.member not in removed:
                yield observer, at


def _prunes(run: Timeline) -> Iterator[tuple[PoolRequest, str, Span]]:
    """Yield each prune, its member, and the time from then until that was asked back or the run ended."""
    commands = run.history.of(Command)
    joins = [command for command in commands if isinstance(command.operation, Join)]
    for command in commands:
        if isinstance(command.operation, Prune) and not command.error:
            at = command.began + RESOLUTION
            for member in command.operation.member:
                returns = [life.began for life in run.lives_by_member.get(member, ())]
                returns += [join.began for join in joins if member in names_in(join.operation)]
                yield command.operation, member, Span(at, min([run.end, *(time for time in returns if time > at)]))


def _removals_of_dead_members(
    run: Timeline, kind: type[ForceLeave] | type[Prune]
) -> Iterator[tuple[PoolRequest, str, Span]]:
    """Yield each request of one kind, its member, and the time from then until that restarted or the run ended."""
    for command in run.history.of(Command):
        if isinstance(command.operation, kind) and not command.error:
            at = command.began + RESOLUTION  # so that it follows a kill in the same step
            for member in command.operation.member:
                until = run.absent_until(member, at)
                if until > at:
                    yield command.operation, member, Span(at, until)


class Resurrection(Checker):
    """Once a view shows a dead member as gone, it never shows it as running unless the member restarts.

    A violation means that a stale message overrode newer state. But if the member had a reason to say that it is
    alive in its last `grace` seconds, as after a restart, that news may still arrive once, up to `grace` seconds
    after the exit or after a cut has ended.
    """

    grace: Seconds = 30.0

    def needs(self) -> list[Observable]:
        return [Observable.MEMBERS]

    def judge(self, run: Timeline) -> Verdict:
        excuses = Excuses(run, self.grace, unhealthy=True)
        evidence = []
        excused: Counter[str] = Counter()
        judged = 0
        for gone in (life for life in run.lifetimes if life.exit):
            until = run.absent_until(gone.member, gone.ended)
            for observer in run.observers:
                life = run.life_at(observer, gone.ended)
                if life is None or until == gone.ended or (observer, gone.member) not in run.views:
                    continue
                course = [seen for _, seen in run.course(observer, gone.member, gone.ended, min(until, life.ended))]
                judged += any(seen.status in GONE for seen in course)
                returns = [
                    seen for before, seen in pairwise(course) if before.status in GONE and seen.status in RUNNING
                ]
                # a lab that delays the member's last heartbeats can revive it any number of times
                returns = [seen for seen in returns if not run.excusing_overloads(seen.at - self.grace, seen.at)]
                if returns and (cause := self._true_news(run, excuses, gone, returns[0])):
                    excused[cause] += 1
                    del returns[0]
                if returns:
                    truth = run.truth(gone.member, gone.ended)
                    evidence.append(
                        wrong_view(returns[0].at, returns[0], truth, f"again although it {truth.predicate}")
                    )
        if evidence:
            summary = f"{count(len(evidence), 'view')} showed a dead member as running"
            verdict = violated(summary, evidence, views=len(evidence))
        elif judged:
            verdict = holds(f"{count(judged, 'view')} never revived a dead member", views=judged)
        else:
            verdict = unknown("no view showed a dead member as gone")
        return verdict.noting(*by_cause(excused, "excused by"))

    def _true_news(self, run: Timeline, excuses: Excuses, gone: Lifetime, back: Seen) -> str | None:
        """Why a view's return to `alive` can be news that the member sent before its exit, if it can."""
        left_at = run.first_seen(back.observer, gone.member, [Status.LEFT], gone.leaving_at, back.at)
        if gone.leaving_at < left_at < inf:  # the view knew of this very exit, so no news can be newer
            return None
        holdups = [span for span, _ in run.faults] + [pause for pauses in run.pauses.values() for pause in pauses]
        since = back.at - self.grace
        if gone.ended < since and not any(run.is_lasting(span) and span.overlaps(since, back.at) for span in holdups):
            return None
        at_exit = Seen(gone.ended, back.observer, gone.member, Status.LEFT)
        if excuse := excuses.find(at_exit):
            return excuse.cause.text
        since = gone.ended - self.grace
        for span, fault in run.faults:
            is_misleading = isinstance(fault, Loss | Delay | Reorder | Slow | Flood)
            if is_misleading and run.is_lasting(Span(max(span.began, since), min(span.ended, gone.ended))):
                return run.name_of(fault)
        if run.status(back.observer, gone.member, gone.ended) in GONE:
            return "news that was still on its way"
        return None


class _Departure(NamedTuple):
    """A member has left at time `at`. Either its own process announced that, or `source` forced it out."""

    member: str
    at: float
    process: Lifetime | None = None
    source: str = ""


class LeftStaysLeft(Checker):
    """A member that leaves, or is forced to while it is down, is left or unlisted everywhere `within` seconds later.

    It must stay that way until it restarts, because agents keep trying to reconnect to members that they see as
    failed. But `failed` is accepted from a program that has no status `left`, and from an observer that a pause,
    a cut, a drop or a new address kept from hearing of the leave.
    """

    within: Seconds = 30.0

    def needs(self) -> list[Observable]:
        return [Observable.MEMBERS]

    def judge(self, run: Timeline) -> Verdict:
        deadlines = Deadlines(run, self.within, list_gaps(run))
        without_left = _programs_without_left(run)
        excused: Counter[str] = Counter()
        for member, left_at, process, source in _departures(run):
            until = run.absent_until(member, left_at)
            for observer in run.observers:
                life = run.life_at(observer, left_at)
                if life is None or life.member == member:
                    continue
                course = run.course(observer, member, left_at, min(until, life.leaving_at, life.ended))
                accepted = run.coverage[observer].unlisted | {Status.LEFT}
                if run.coverage[observer].program in without_left:
                    accepted = GONE
                elif process and (cause := _missed_leave(run, observer, process, [seen for _, seen in course])):
                    accepted = GONE
                    excused[cause] += 1
                wrong = [(span, seen) for span, seen in course if seen.status not in accepted]
                right_at = wrong[-1][0].ended if wrong else left_at
                deadline = deadlines.judge(observer, left_at, right_at, until=until, source=source)
                if deadline is not None and right_at > deadline:
                    span, seen = next(entry for entry in wrong if entry[0].ended > deadline)
                    at = max(span.began, deadline)
                    when = f"{took(at - left_at)} after it {'left' if process else 'was forced to leave'}"
                    deadlines.evidence.append(wrong_view(at, seen, Truth.LEFT, when))
        success = holds(f"{count(deadlines.judged, 'view')} showed that a member left", judged=deadlines.judged)
        failure = f"{count(len(deadlines.evidence), 'view')} did not show that a member left"
        verdict = deadlines.verdict(success, failure=failure, subject="leave")
        remarks = [f"`failed` counts as `left`, which {program} never showed" for program in sorted(without_left)]
        return verdict.noting(*remarks, *by_cause(excused, "excused by"))


def _departures(run: Timeline) -> Iterator[_Departure]:
    for life in run.lifetimes:
        if life.has_left and life.agent not in run.heartbeat_clients:  # these only stop their heartbeats
            yield _Departure(life.member, life.ended, process=life)
    for request, member, absent in _removals_of_dead_members(run, ForceLeave):
        if run.truth(member, absent.began) is Truth.DEAD:
            yield _Departure(member, absent.began, source=request.by[0])


def _missed_leave(run: Timeline, observer: str, gone: Lifetime, course: list[Seen]) -> str | None:
    """Why an observer whose view took this course after a leave can have taken it for a failure, if it did."""
    statuses = [seen.status for seen in course]
    before_left = list(takewhile(lambda status: status is not Status.LEFT, statuses))
    if Status.FAILED not in before_left or Status.FAILED in statuses[len(before_left) :]:
        return None
    began = min(gone.leaving_at, gone.ended)
    if run.status(observer, gone.member, began) is Status.FAILED:
        return "a failure before the leave"
    if run.is_old_address(observer, run.view(gone.agent, observer, began).address, began):
        return f"a recent move of {observer}"
    cuts = cuts_between(run, observer, gone.agent)
    drops = drops_between(run, MessageKind.LEAVE_INTENT, gone.agent, observer, began)
    for span, text in (*pauses_of(run, observer), *cuts, *drops, *overloads_of(run)):
        if span.overlaps(began, gone.ended + run.shortest):
            return text
    return None


def _programs_without_left(run: Timeline) -> set[str]:
    """The programs whose recipes do not mention the status `left`, and whose lists have never shown it."""
    programs = {run.coverage[agent].program for agent in run.observers if not run.coverage[agent].has_left}
    for (observer, _), changes in run.views.items() if programs else ():
        if observer in run.coverage and any(seen.status is Status.LEFT for seen in changes):
            programs.discard(run.coverage[observer].program)
    return programs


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
            symptom = Symptom(seen.observer, seen.subject, Truth.RUNNING, Claim.OLDER)
            if _fell(before.incarnation, seen.incarnation) and not _predates_restart(run, before, seen.at):
                text = f"incarnation of {seen.subject} fell from {before.incarnation} to {seen.incarnation}"
                evidence.append(Evidence(seen.at, f"{seen.observer}: {text}", seen, symptom))
            if _fell(before.ltime, seen.ltime):
                text = f"Lamport time of {seen.subject} fell from {before.ltime} to {seen.ltime}"
                evidence.append(Evidence(seen.at, f"{seen.observer}: {text}", seen, symptom))
        for earlier, sample in _comparable_samples(run):
            judged += 1
            if _fell(earlier.ltime, sample.ltime):
                text = f"the member clock of {sample.agent} fell from {earlier.ltime} to {sample.ltime}"
                symptom = Symptom(sample.agent, sample.agent, Truth.RUNNING, Claim.OLDER)
                evidence.append(Evidence(sample.at, text, sample, symptom))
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
    for record in run.history.records:  # a restart can have the same time as a sample, so only the order tells
        if isinstance(record, Life) and record.what is LifeEvent.STARTED:
            latest.pop(record.agent, None)
        elif isinstance(record, Sample) and record.ltime is not None and record.agent in run.observers:
            if record.agent in latest:
                yield latest[record.agent], record
            latest[record.agent] = record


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
