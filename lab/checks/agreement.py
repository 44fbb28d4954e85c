"""The base of the checkers which require that members settle on the truth after each disturbance."""

from collections.abc import Iterator
from dataclasses import dataclass, field
from itertools import pairwise
from math import inf
from typing import Final, NamedTuple

from msgspec.structs import replace

from moot.lab.checks.checker import Checker
from moot.lab.checks.timeline import Span, Timeline
from moot.lab.checks.verdicts import Evidence, Verdict, holds, too_early, took, unknown, violated
from moot.lab.model.amounts import Seconds
from moot.lab.model.history.records import RESOLUTION, Command, Life, LifeEvent
from moot.lab.model.operations import ForceLeave, Join, Prune

_STOPS: Final = {
    LifeEvent.LEAVING: "began to leave",
    LifeEvent.LEFT: "left",
    LifeEvent.KILLED: "was killed",
    LifeEvent.ENDED: "exited",
}


class Dispute(NamedTuple):
    """An observer was wrong during `span`, which ends at `inf` if it was still wrong at the next disturbance."""

    span: Span
    evidence: Evidence


class Disturbance(NamedTuple):
    """Something that restarts the clock. `text` can follow the word "after", as in `moot-2 was killed`."""

    at: float
    text: str


@dataclass
class Examination:
    """The findings between two disturbances."""

    disputes: list[Dispute] = field(default_factory=list)
    is_empty: bool = True
    """Whether nothing could be judged."""
    is_partial: bool = False
    """Whether faults, pauses or gaps kept some running members from being judged."""
    decided_at: float | None = None
    """Until when the run must continue, if something may yet turn out to be wrong."""


class AgreementChecker(Checker):
    """Connected members must be right `within` seconds after each disturbance, and stay right until the next one.

    Disturbances are joins, force-leaves, prunes, faults that begin or end, and agents starting, pausing or exiting.
    """

    within: Seconds = 60.0

    def _examine(self, run: Timeline, window: Span) -> Examination:
        """Follow the observers from one disturbance to the next. The last window ends at `inf`."""
        raise NotImplementedError

    def _hides_outcome(self, run: Timeline, gap: Span, window: Span) -> bool:
        """Whether a gap reaches the part of a window in which an observer must be right."""
        return gap.overlaps(min(window.began + self.within, window.ended, run.end), window.ended)

    def _judge_agreement(self, run: Timeline, subject: str) -> Verdict:
        """`subject` is what must agree, as a plural noun."""
        disturbances = {each.at: each for each in sorted(disturbances_of(run))}
        if not disturbances:
            return unknown("there was no disturbance")
        late: list[Evidence] = []
        settled = []
        decided_at = None
        unjudged = 0.0
        partial = 0.0
        for at, following in pairwise([*disturbances, inf]):
            seconds = min(following, run.end) - at
            is_overloaded = run.excusing_overloads(at + RESOLUTION, following - RESOLUTION)
            found = Examination() if is_overloaded else self._examine(run, Span(at, following))
            needed = max((dispute.span.ended - at for dispute in found.disputes), default=0.0)
            if found.is_empty:
                unjudged += seconds
                continue
            if found.is_partial:
                partial += seconds
            if seconds > 0 and needed <= self.within:
                settled.append(needed)
                decided_at = found.decided_at
            elif seconds >= self.within:
                late += self._overdue(found.disputes, disturbances[at])
            elif following == inf:
                decided_at = at + self.within
            else:  # the next disturbance came before the deadline
                unjudged += seconds
        slowest = max(settled, default=0.0)
        if late:
            verdict = violated(f"{subject} did not converge within {took(self.within)}", late, slowest=slowest)
        elif decided_at is not None:
            verdict = too_early(f"the run ended before the {subject} were certain to have converged", decided_at)
        elif not settled:
            verdict = unknown("faults and disturbances left no time to agree")
        else:
            summary = f"{subject} agreed at most {took(slowest)} after a disturbance"
            verdict = holds(summary, slowest=slowest, times=len(settled), unjudged=unjudged)
        total = run.end - min(disturbances)
        return verdict.noting(
            share_of_time("not judged", unjudged, total), share_of_time("judged only in part", partial, total)
        )

    def _overdue(self, disputes: list[Dispute], disturbance: Disturbance) -> Iterator[Evidence]:
        deadline = disturbance.at + self.within
        for span, evidence in disputes:
            if span.ended > deadline:
                at = max(deadline, span.began)
                text = f"{evidence.text}, {took(at - disturbance.at)} after {disturbance.text}"
                if span.ended < inf:
                    text += f", and for {took(span.ended - at)} more"
                yield replace(evidence, at=at, text=text)


def share_of_time(remark: str, seconds: float, total: float) -> str:
    """A remark such as `not judged for 25 of 33 s`, or an empty string if the time is negligible."""
    return f"{remark} for {round(seconds, 1):g} of {round(total, 1):g} s" if round(seconds, 1) else ""


def disturbances_of(run: Timeline) -> Iterator[Disturbance]:
    """Yield all that restarts the clock. The starts before the first operation are not included.

    A brief pause or fault is no excuse, so it only starts a clock that is not running yet.
    """
    found: list[Disturbance] = []
    beginnings: list[Disturbance] = []
    for beginning, end in _faults_and_pauses(run):
        beginnings.append(beginning)
        if run.is_lasting(Span(beginning.at, end.at)):
            found += [each for each in (beginning, end) if each.at < inf]
    for overload in run.excusing_overloads():
        found += [Disturbance(at, "an overload of the lab") for at in (overload.began, overload.at)]
    commands = run.history.of(Command)
    for command in commands:
        if isinstance(command.operation, Join | ForceLeave | Prune):
            found.append(Disturbance(command.began, f"`{run.name_of(command.operation)}`"))
    lives = run.history.of(Life)
    found += [Disturbance(life.at, f"{life.agent} {_STOPS[life.what]}") for life in lives if life.what in _STOPS]
    yield from found

    first = min([*found, *beginnings], default=None)
    if first is not None:
        yield first
    first_operation = min([first.at if first else inf, *(command.began - RESOLUTION for command in commands)])
    for life in lives:
        if life.what is LifeEvent.STARTED and life.at >= first_operation:
            yield Disturbance(life.at, f"{life.agent} started")


def _faults_and_pauses(run: Timeline) -> Iterator[tuple[Disturbance, Disturbance]]:
    """Yield the beginning and the end of each. The end is at `inf` if it lasts until the end of the run."""
    for span, fault in run.faults:
        name = f"`{run.name_of(fault)}`"
        yield Disturbance(span.began, f"{name} began"), Disturbance(span.ended, f"{name} ended")
    for agent, pauses in run.pauses.items():
        for span in pauses:
            yield Disturbance(span.began, f"{agent} was paused"), Disturbance(span.ended, f"the pause of {agent}")
