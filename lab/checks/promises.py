"""Promises, and the one function that judges whether they were kept in time.

A promise says: while this premise holds, an observer is right about a subject after at most `within` seconds, and
stays right. `kept` follows each pair of an observer and a subject through the epochs. A *term* is a time in which the
premise holds without a change, and in which the observer is ready, awake and readable. Each has its own deadline:

| the observer is             | the term                          | result                                     |
| --------------------------- | --------------------------------- | ------------------------------------------ |
| wrong after the deadline    |                                   | violated                                   |
| right when the term ends    |                                   | kept                                       |
| wrong when the term ends    | ends before its deadline          | not judged                                 |
| wrong when the run ends     | has not reached its deadline yet  | undecided; a real run continues until then |

A false alarm is corrected in a premise, or in `moot.lab.world.rumours`, but never here or in a checker.
"""

from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass, field
from functools import partial
from itertools import groupby, pairwise
from math import inf
from typing import Any, Final, Generic, NamedTuple, TypeAlias, TypeVar

from msgspec.structs import replace

from moot.lab.checks.gaps import list_gaps
from moot.lab.checks.review import Review
from moot.lab.checks.verdicts import (
    CAUSES_MAX,
    Evidence,
    Verdict,
    end_not_judged,
    not_yet_due,
    nothing_to_judge,
    took,
    violated,
    wrong_view,
)
from moot.lab.history.records import RESOLUTION, Seen
from moot.lab.history.symptoms import Claim, Truth
from moot.lab.world.epochs import Disturbance, Epoch, Epochs
from moot.lab.world.processes import Process, Span

_ROUNDING: Final = 2 * RESOLUTION
"""The effect of a request can be recorded this much earlier than the request."""
Subject = TypeVar("Subject")


@dataclass(frozen=True, slots=True)
class Hindrance:
    """The reason why a promise that concerns an observer is suspended, such as `pause moot-3`."""

    cause: str


Premise: TypeAlias = Disturbance | Hindrance | None
"""The disturbance to which an observer must react, or the reason why it need not. None if it is not concerned."""


Slowdown: TypeAlias = Callable[[Epoch], float]
"""How many times longer than usual a correct program may need during an epoch. It is at least 1."""


class TimeLimit(NamedTuple):
    """An observer has `within` seconds, on a clock that runs slower during the epochs that have a `slowdown`."""

    within: float
    slowdown: Slowdown = lambda epoch: 1.0

    def deadline(self, epochs: Epochs, since: float) -> float:
        remaining = self.within
        for epoch in epochs.during(Span(since, inf)):
            deadline = since + remaining * self.slowdown(epoch)
            if deadline <= epoch.ended:  # the last epoch never ends
                break
            remaining -= (epoch.ended - since) / self.slowdown(epoch)
            since = epoch.ended
        return deadline


class Term(NamedTuple):
    """During `span`, a process has to react to a disturbance. `epoch` is the one in which that begins.

    The observer's time starts with the term, or with the disturbance if that is later.
    """

    span: Span
    observer: Process
    disturbance: Disturbance
    epoch: Epoch


class Mistake(NamedTuple):
    """An observer was wrong during `span`, which ends at `inf` if it was still wrong at the end of the term.

    If the mistake has a `cause` of its own, the observer's time starts with that, and not with the term.
    """

    span: Span
    describe: Callable[[], Evidence]
    cause: Disturbance | None = None


class Promise(ABC, Generic[Subject]):
    """Something that each observer must get right. A subject is usually the name of a member."""

    def __init__(self, review: Review) -> None:
        self.review = review
        self.world = review.world

    @abstractmethod
    def subjects(self, observer: str) -> Iterable[Subject]:
        """The subjects for which the premise may hold at some time."""

    @abstractmethod
    def premise(self, epoch: Epoch, observer: Process, subject: Subject) -> Premise:
        """The observer's time starts again whenever the result changes."""

    @abstractmethod
    def mistakes(self, term: Term, subject: Subject) -> Iterable[Mistake]:
        """The times of a term at which the observer was wrong. One can begin after the run, if it is foreseeable."""

    def gaps(self, observer: Process) -> Sequence[Span]:
        """The times at which the lab could not read what it needs from an observer."""
        return ()

    def limit_for(self, observer: Process, limit: TimeLimit) -> TimeLimit:
        """The time that one observer gets, if the checker allows `limit`."""
        return limit

    def noise_in(self, epoch: Epoch) -> Hindrance | None:
        """The fault that makes the network unreliable, if this review takes that as an excuse."""
        is_excused = self.review.is_lenient and epoch.noise
        return Hindrance(self.world.name_of(next(iter(epoch.noise)))) if is_excused else None


class ViewPromise(Promise[str]):
    """A promise about the entry for a member in an observer's list."""

    @abstractmethod
    def condition(self, epoch: Epoch, observer: Process, member: str) -> Premise:
        """The premise, apart from what suspends all promises about views."""

    @abstractmethod
    def flaw(self, seen: Seen, term: Term) -> Claim | None:
        """The wrong claim that an entry makes, or None if it is right."""

    def truth(self, term: Term, member: str) -> Truth:
        return term.epoch.truth(member)

    def premise(self, epoch: Epoch, observer: Process, subject: str) -> Premise:
        premise = self.condition(epoch, observer, subject)
        if not isinstance(premise, Disturbance):
            return premise
        if noise := self.noise_in(epoch):
            return noise
        if self.world.needs_majority(observer.agent, subject) and not epoch.has_quorum(observer.agent):
            return Hindrance("a missing majority")
        return premise

    def mistakes(self, term: Term, subject: str) -> Iterator[Mistake]:
        for span, seen in self.world.claims.course(term.observer.agent, subject, term.span):
            if (claim := self.flaw(seen, term)) is not None:
                yield Mistake(span, partial(self.describe, seen, term, claim))

    def describe(self, seen: Seen, term: Term, claim: Claim) -> Evidence:
        return wrong_view(seen.at, seen, self.truth(term, seen.subject), claim=claim)

    def gaps(self, observer: Process) -> Sequence[Span]:
        return list_gaps(self.review, observer)


class Reaction(NamedTuple):
    """At time `at`, an observer had finished reacting to the disturbance of a term."""

    at: float
    term: Term
    subject: object


@dataclass
class Tally:
    """The results of all terms."""

    late: list[Evidence] = field(default_factory=list)
    kept: int = 0
    reactions: list[Reaction] = field(default_factory=list)
    """One for each term that was kept after a mistake."""
    decided_at: float | None = None
    """If a term is undecided: the time until which the run would have to continue, at most."""
    hindrances: dict[str, None] = field(default_factory=dict)
    """The causes that kept an observer from being judged for longer than the bound, or until the end of the run."""
    reaches_end: bool = False
    """Whether any term lasts until the end of the run."""
    last_hindrance: str = ""
    """A cause that suspends a promise at the end of the run."""

    def add_objections(self, other: "Tally") -> None:
        """Add the late and the undecided terms of a promise whose successes must not count."""
        known = {evidence.symptom for evidence in self.late}
        self.late += [evidence for evidence in other.late if evidence.symptom not in known]
        if self.decided_at is None:
            self.decided_at = other.decided_at

    def verdict(self, success: Verdict, *, failure: str, subject: str) -> Verdict:
        """`failure` is the summary if an observer was late. `subject` is what they react to, such as `crash`."""
        if self.late:
            verdict = violated(failure, self.late, **success.figures)
        elif self.decided_at is not None:
            verdict = not_yet_due(f"the run ended too early after the last {subject}", self.decided_at)
        elif not self.kept:
            verdict = nothing_to_judge(f"there was no {subject} to judge")
        else:
            verdict = success
        return verdict.noting(
            f"some of the time was not judged, because of {_some(list(self.hindrances))}" if self.hindrances else ""
        )

    def agreement(self, success: Verdict, *, failure: str) -> Verdict:
        """Like `verdict`, for promises that concern the whole run. They do not hold unless its end was judged."""
        if not (self.late or self.reaches_end) and self.decided_at is None:
            reason = f"because of {self.last_hindrance}" if self.last_hindrance else "because no observer was running"
            return end_not_judged(f"the end of the run could not be judged, {reason}")
        return self.verdict(success, failure=failure, subject="disturbance")

    @property
    def slowest(self) -> float:
        """The longest time from a disturbance to a reaction, in seconds."""
        return max([0.0, *(reaction.at - reaction.term.disturbance.at for reaction in self.reactions)])


def _some(causes: Sequence[str]) -> str:
    return ", ".join(causes[:CAUSES_MAX]) + (" and other causes" if len(causes) > CAUSES_MAX else "")


class _Shift(NamedTuple):
    """A part of an epoch in which an observer's process is either able to react, or hindered."""

    span: Span
    epoch: Epoch
    process: Process
    hindrance: Hindrance | None


def kept(review: Review, promises: Iterable[Promise[Any]], limit: TimeLimit) -> Tally:
    """Judge promises that have the same time limit."""
    tally = Tally()
    for promise in promises:
        for process in review.processes:
            shifts = list(_shifts(review, process, promise.gaps(process)))
            own_limit = promise.limit_for(process, limit)
            for subject in promise.subjects(process.agent):
                _follow(tally, promise, shifts, subject, own_limit)
    return tally


def _shifts(review: Review, process: Process, gaps: Sequence[Span]) -> Iterator[_Shift]:
    """Divide the time in which a process was up, and not on its way out."""
    outages = [(span, "an overload of the lab") for span in review.excusing_overloads]
    outages += [(gap, f"unreadable answers of {process.agent}") for gap in gaps]
    for epoch in review.epochs.during(Span(process.began, process.ended)):
        if not process.covers(epoch.began):
            continue
        if process.agent not in epoch.awake or process.is_leaving(epoch.began):
            verb = "leave" if process.agent in epoch.awake else "pause"
            yield _Shift(epoch.span, epoch, process, Hindrance(f"{verb} {process.agent}"))
        elif process.agent in epoch.starting:
            yield _Shift(epoch.span, epoch, process, Hindrance(f"the start of {process.agent}"))
        elif outages:
            yield from _between_outages(epoch, process, outages, review.world.end)
        else:
            yield _Shift(epoch.span, epoch, process, None)


def _between_outages(
    epoch: Epoch, process: Process, outages: Sequence[tuple[Span, str]], end: float
) -> Iterator[_Shift]:
    marks = {at for span, _ in outages for at in span if epoch.began < at < min(epoch.ended, end)}
    for began, ended in pairwise([epoch.began, *sorted(marks), epoch.ended]):
        # an outage without a duration, such as a dropped packet, still starts the observer's time again
        cause = next((text for span, text in outages if span.covers(began) or span.began == began), None)
        is_lasting = any(span.covers(began) for span, _ in outages)
        if cause is not None:
            yield _Shift(Span(began, ended if is_lasting else began), epoch, process, Hindrance(cause))
        if not is_lasting:
            yield _Shift(Span(began, ended), epoch, process, None)


def _follow(
    tally: Tally, promise: Promise[Subject], shifts: Sequence[_Shift], subject: Subject, limit: TimeLimit
) -> None:
    """Judge each term of one process and one subject."""

    def premise_in(shift: _Shift) -> Premise:
        premise = promise.premise(shift.epoch, shift.process, subject)
        return None if premise is None else shift.hindrance or premise

    for premise, group in groupby(shifts, key=premise_in):
        first, *others = group
        span = Span(first.span.began, others[-1].span.ended) if others else first.span
        if isinstance(premise, Disturbance):
            _judge(tally, promise, Term(span, first.process, premise, first.epoch), subject, limit)
        elif premise is not None and span.seconds > limit.within:
            tally.hindrances[premise.cause] = None
            if span.ended == inf:
                tally.last_hindrance = tally.last_hindrance or premise.cause


def _judge(tally: Tally, promise: Promise[Subject], term: Term, subject: Subject, limit: TimeLimit) -> None:
    if term.span.seconds <= _ROUNDING:
        return
    is_last = term.span.ended == inf
    tally.reaches_end |= is_last
    until = promise.world.end if is_last else term.span.ended - _ROUNDING
    mistakes = [mistake for mistake in promise.mistakes(term, subject) if is_last or mistake.span.began <= until]
    if not mistakes:
        tally.kept += 1
        return

    def deadline_of(mistake: Mistake) -> float:
        return limit.deadline(promise.review.epochs, max(term.span.began, (mistake.cause or term.disturbance).at))

    begun = (each for each in mistakes if each.span.began <= until)
    if overdue := [each for each in begun if min(each.span.ended, until) > deadline_of(each) + RESOLUTION]:
        longest = max(overdue, key=lambda mistake: (mistake.span.seconds, mistake.span.began))
        tally.late.append(_evidence(longest, term, deadline_of(longest)))
        return
    if all(mistake.span.ended < inf for mistake in mistakes):
        tally.kept += 1
        if ends := [mistake.span.ended for mistake in mistakes if mistake.cause is None]:
            tally.reactions.append(Reaction(max(ends), term, subject))
    elif is_last:
        due_at = max(max(mistake.span.began, deadline_of(mistake)) for mistake in mistakes)
        tally.decided_at = max(due_at, tally.decided_at or 0.0)


def _evidence(mistake: Mistake, term: Term, deadline: float) -> Evidence:
    evidence = mistake.describe()
    at = max(deadline, mistake.span.began)
    cause = mistake.cause or term.disturbance
    text = f"{evidence.text}, {took(at - cause.at)} after {cause.text}"
    if mistake.span.ended < inf:
        text += f", and for {took(mistake.span.ended - at)} more"
        evidence = replace(evidence, lasted=mistake.span.seconds)
    return replace(evidence, at=at, text=text)
