"""Checkers for the order of membership changes: old news never overrides newer news."""

from collections import Counter
from collections.abc import Iterator
from itertools import dropwhile, pairwise
from math import inf

from moot.gossip.config import LOCAL
from moot.gossip.text import count
from moot.lab.checks.checker import Checker
from moot.lab.checks.review import Review
from moot.lab.checks.verdicts import Evidence, Verdict, excused_by, holds, nothing_to_judge, violated, wrong_view
from moot.lab.model.amounts import Seconds
from moot.lab.model.coverage import Observable
from moot.lab.model.history.records import RESOLUTION, Life, LifeEvent, Refuted, Sample, Seen
from moot.lab.model.symptoms import Claim, Symptom, Truth
from moot.lab.model.views import GONE, RUNNING, Status
from moot.lab.model.world.processes import Process, Span
from moot.lab.model.world.rumours import Doubt


class Resurrection(Checker):
    """Once a view shows a dead member as gone, it never shows it as running unless the member restarts.

    A violation means that a stale message overrode newer state. But if there was a rumour about the member in its
    last `grace` seconds, it had a reason to say that it is alive. That news may still arrive once, up to `grace`
    seconds after the exit, or after a fault or a pause has ended.
    """

    grace: Seconds = 30.0

    def needs(self) -> list[Observable]:
        return [Observable.MEMBERS]

    def judge(self, review: Review) -> Verdict:
        evidence = []
        excused: Counter[str] = Counter()
        judged = 0
        for gone in (process for process in review.world.processes if process.exit):
            for course in _views_while_down(review, gone):
                judged += any(seen.status in GONE for seen in course)
                returns = [
                    seen
                    for before, seen in pairwise(course)
                    if before.status in GONE and seen.status in RUNNING and not self._is_chaotic(review, seen)
                ]
                if returns and (cause := self._true_news(review, gone, returns[0])):
                    excused[cause] += 1
                    del returns[0]
                if returns:
                    truth = Truth.LEFT if gone.has_left else Truth.DEAD
                    when = f"again although it {truth.predicate}"
                    evidence.append(wrong_view(returns[0].at, returns[0], truth, when))
        if evidence:
            summary = f"{count(len(evidence), 'view')} showed a dead member as running"
            verdict = violated(summary, evidence, views=len(evidence))
        elif judged:
            verdict = holds(f"{count(judged, 'view')} never revived a dead member", views=judged)
        else:
            verdict = nothing_to_judge("no view showed a dead member as gone")
        return verdict.noting(*excused_by(excused, "revival"))

    def _is_chaotic(self, review: Review, back: Seen) -> bool:
        """Whether messages may be held up so badly that they revive a member any number of times."""
        doubts = {Doubt.NOISE, Doubt.OVERLOAD} & review.excusing
        return any(
            each.doubt in doubts for each in review.rumours.during(back.subject, back.at - self.grace, back.at)
        )

    def _true_news(self, review: Review, gone: Process, back: Seen) -> str | None:
        """Why a view's return to `alive` can be news that the member sent before its exit, if it can."""
        claims = review.world.claims
        left_at = claims.first_time(back.observer, gone.member, [Status.LEFT], Span(gone.stopped_at, back.at))
        has_clone = len([each for each in review.world.by_member[gone.member] if each.covers(gone.stopped_at)]) > 1
        if gone.leaves and gone.stopped_at < left_at < inf and not has_clone:
            return None  # the view knew of this very exit, so no news is newer
        recently = Span(back.at - self.grace, back.at)
        is_held_up = any(each.faults or each.up.keys() - each.awake for each in review.epochs.during(recently))
        if gone.ended < recently.began and not is_held_up:
            return None
        for rumour in review.rumours.during(gone.member, gone.ended - self.grace, _last_news_at(review, gone, back)):
            # a process that is paused after the exit passes on its old news when it resumes
            is_reason = rumour.span.began < gone.stopped_at or rumour.doubt is Doubt.CONFUSION
            if (
                is_reason
                and rumour.doubt is not Doubt.OVERLOAD
                and review.rumours.has_heard(back.observer, rumour, back.at)
            ):
                return rumour.cause.text
        if claims.at(back.observer, gone.member, gone.ended).status in GONE:
            return "news that was still on its way"
        return None


def _last_news_at(review: Review, gone: Process, back: Seen) -> float:
    """Until when a process can have got news of a member that looks new to an observer.

    Usually that is the member's last message. But to a view that has forgotten the member, any news looks new.
    """
    claims, last_message_at = review.world.claims, gone.ended + review.shortest
    if claims.at(back.observer, gone.member, back.at - 2 * RESOLUTION).status is not Status.NONE:
        return last_message_at
    return max(last_message_at, claims.first_time(back.observer, gone.member, GONE, Span(gone.ended, back.at)))


def _views_while_down(review: Review, gone: Process) -> Iterator[list[Seen]]:
    """Yield the entries that each process had for a member, from an exit until the member's next start."""
    world = review.world
    back_at = world.next_start(gone.member, gone.ended)
    for observer in review.observers:
        for process in world.by_agent[observer]:
            down = Span(max(gone.ended, process.began), min(back_at, process.ended))
            if down.seconds > 0 and world.claims.changes(observer, gone.member):
                course = [seen for _, seen in world.claims.course(observer, gone.member, down)]
                if world.claims.first_time(observer, gone.member, RUNNING, Span(process.began, down.began)) == inf:
                    # it has only just started, and may first hear that the member is running
                    course = list(dropwhile(lambda seen: seen.status not in RUNNING, course))
                yield course


class NeverFalls(Checker):
    """A running member's incarnation and Lamport time never decrease in any view, nor does an agent's Lamport clock.

    Members distinguish new messages from old ones by incarnations and Lamport times. So a member that a view lists as
    gone returns only with a higher incarnation (SWIM, section 4.2). A view may forget the incarnation of a member
    that it has listed as gone for `memory` seconds. The default is the `gossip_to_the_dead_time` of the profile
    `local`, which is the shortest.
    """

    memory: Seconds = LOCAL.gossip_to_the_dead_time

    def needs(self) -> list[Observable]:
        return [Observable.INCARNATIONS]

    def judge(self, review: Review) -> Verdict:
        evidence = []
        judged = 0
        for before, seen in _comparable_views(review):
            judged += 1
            symptom = Symptom(seen.observer, seen.subject, Truth.RUNNING, Claim.OLDER)
            if (text := _describe_step_back(before, seen)) and self._still_counts(review, before, seen.at):
                evidence.append(Evidence(seen.at, f"{seen.observer}: {text}", seen, symptom))
            if _fell(before.ltime, seen.ltime):
                text = f"Lamport time of {seen.subject} fell from {before.ltime} to {seen.ltime}"
                evidence.append(Evidence(seen.at, f"{seen.observer}: {text}", seen, symptom))
        for earlier, sample in _comparable_samples(review):
            judged += 1
            if _fell(earlier.ltime, sample.ltime):
                text = f"the member clock of {sample.agent} fell from {earlier.ltime} to {sample.ltime}"
                symptom = Symptom(sample.agent, sample.agent, Truth.RUNNING, Claim.OLDER)
                evidence.append(Evidence(sample.at, text, sample, symptom))
        if evidence:
            return violated(
                f"old news overrode newer news {count(len(evidence), 'time')}", evidence, steps=len(evidence)
            )
        if not judged:
            return nothing_to_judge("no incarnations or Lamport times to compare")
        return holds(f"no counter decreased in {count(judged, 'comparison')}", judged=judged)

    def _still_counts(self, review: Review, old: Seen, at: float) -> bool:
        """Whether a view must still know an old incarnation. SWIM forgets a member some time after it is gone."""
        running_at = review.world.claims.first_time(old.observer, old.subject, RUNNING, Span(at - self.memory, at))
        is_forgotten = old.status in GONE and running_at == inf
        return not (is_forgotten or _predates_restart(review, old, at))


def _fell(before: int | None, after: int | None) -> bool:
    return before is not None and after is not None and after < before


def _describe_step_back(before: Seen, seen: Seen) -> str | None:
    """A sentence about the outdated incarnation of a changed entry, or None if the change can be news."""
    if _fell(before.incarnation, seen.incarnation):
        return f"incarnation of {seen.subject} fell from {before.incarnation} to {seen.incarnation}"
    is_back = before.status in GONE and seen.status in RUNNING
    if is_back and seen.incarnation is not None and seen.incarnation == before.incarnation:
        return f"{seen.subject} returned with incarnation {seen.incarnation}, with which it was {before.status}"
    return None


def _comparable_views(review: Review) -> Iterator[tuple[Seen, Seen]]:
    """Yield the consecutive changes of each view that have counters and describe the same process."""
    for observer in review.observers:
        for before, seen in review.world.claims.transitions(observer):
            processes = review.world.by_member.get(seen.subject, [])
            if Status.NONE in (before.status, seen.status):
                continue
            if seen.incarnation is None and seen.ltime is None:
                continue
            if any(before.at <= process.began <= seen.at for process in processes):
                continue  # a restart resets the counters to 1
            if len(processes) > 1 and before.address != seen.address:
                continue  # another agent with the same name
            yield before, seen


def _comparable_samples(review: Review) -> Iterator[tuple[Sample, Sample]]:
    """Yield the consecutive samples of each process's Lamport clock."""
    latest: dict[str, Sample] = {}
    observers = set(review.observers)
    for record in review.history.records:  # a restart can have the same time as a sample, so only the order tells
        if isinstance(record, Life) and record.what is LifeEvent.STARTED:
            latest.pop(record.agent, None)
        elif isinstance(record, Sample) and record.ltime is not None and record.agent in observers:
            if record.agent in latest:
                yield latest[record.agent], record
            latest[record.agent] = record


def _predates_restart(review: Review, old: Seen, at: float) -> bool:
    """Whether `old` predates a restart: the member's current process never reached `old.incarnation`."""
    processes = review.world.by_member.get(old.subject, [])
    current = [process for process in processes if process.covers(at)]
    claims = [
        refuted.incarnation
        for refuted in review.history.of(Refuted)
        for process in current
        if refuted.agent == process.agent and process.began <= refuted.at <= at
    ]
    return len(processes) > 1 and bool(current) and (old.incarnation or 0) > max(claims, default=1)
