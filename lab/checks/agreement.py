"""The base of the checkers which require that members settle on the truth after each disturbance."""

from collections.abc import Iterator
from dataclasses import dataclass, field
from itertools import pairwise
from math import inf
from typing import NamedTuple

from msgspec.structs import replace

from moot.lab.checks.checker import Checker
from moot.lab.checks.timeline import Span, Timeline
from moot.lab.checks.verdicts import Evidence, Verdict, holds, too_early, took, unknown, violated
from moot.lab.model.amounts import Seconds
from moot.lab.model.history.records import RESOLUTION, Command, Life, LifeEvent
from moot.lab.model.operations import ForceLeave, Join, Prune


class Dispute(NamedTuple):
    """An observer was wrong during `span`, which ends at `inf` if it was still wrong at the next disturbance."""

    span: Span
    evidence: Evidence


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
        disturbances = sorted(set(disturbances_of(run)))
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
                late += self._overdue(found.disputes, at)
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
        total = run.end - disturbances[0]
        return verdict.noting(
            share_of_time("not judged", unjudged, total), share_of_time("judged only in part", partial, total)
        )

    def _overdue(self, disputes: list[Dispute], disturbed_at: float) -> Iterator[Evidence]:
        deadline = disturbed_at + self.within
        for span, evidence in disputes:
            if span.ended > deadline:
                at = max(deadline, span.began)
                text = f"{evidence.text}, {took(at - disturbed_at)} after the last disturbance"
                if span.ended < inf:
                    text += f", and for {took(span.ended - at)} more"
                yield replace(evidence, at=at, text=text)


def share_of_time(remark: str, seconds: float, total: float) -> str:
    """A remark such as `not judged for 25 of 33 s`, or an empty string if the time is negligible."""
    return f"{remark} for {round(seconds, 1):g} of {round(total, 1):g} s" if round(seconds, 1) else ""


def disturbances_of(run: Timeline) -> Iterator[float]:
    """Yield the times at which the clock restarts. The starts before the first operation are not included.

    A brief pause or fault is no excuse, so it only starts a clock that is not running yet.
    """
    spans = [span for span, _ in run.faults] + [pause for pauses in run.pauses.values() for pause in pauses]
    times = [at for span in spans if run.is_lasting(span) for at in span if at < inf]
    times += [at for overload in run.excusing_overloads() for at in (overload.began, overload.at)]
    commands = run.history.of(Command)
    times += [command.began for command in commands if isinstance(command.operation, Join | ForceLeave | Prune)]
    lives = [life for life in run.history.of(Life) if life.what not in (LifeEvent.PAUSED, LifeEvent.RESUMED)]
    times += [life.at for life in lives if life.what is not LifeEvent.STARTED]
    began = [*times, *(span.began for span in spans)]
    first_operation = min([*began, *(command.began - RESOLUTION for command in commands)], default=inf)
    yield from times
    yield from (life.at for life in lives if life.at >= first_operation)
    if began:
        yield min(began)
