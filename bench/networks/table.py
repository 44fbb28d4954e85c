"""Runs the cases with both programs, and shows the outcomes side by side."""

import math
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from multiprocessing.pool import ThreadPool

from bench.networks import addresses, firewalls, links, restarts
from bench.networks.trial import Figure, InvalidTrial, Outcome, Trial
from tests.support.networks.agents import Program
from tests.support.networks.network import Network, why_unavailable

Case = Callable[[Trial], None]
"""A function that starts a pool and injects a fault. Its docstring is the description in the table."""

CASES: dict[str, Case] = {
    case.__name__: case for case in (*firewalls.CASES, *links.CASES, *addresses.CASES, *restarts.CASES)
}
RUN_ALONE: tuple[Case, ...] = (restarts.crash_among_30,)
"""Cases that would slow down the others, and whose times the others would disturb."""
PARALLEL_TRIALS = 12
HEADER = (
    "| case | false failures | late events | lost events | other figures | goal |\n"
    "| --- | ---: | ---: | ---: | --- | --- |\n"
)


@dataclass(frozen=True)
class Comparison:
    """The outcomes of a case with both programs."""

    case: Case
    moot: Outcome
    serf: Outcome

    def is_met(self) -> bool:
        return (
            self.moot.false_failures <= self.serf.false_failures
            and self.moot.lost_events <= self.serf.lost_events
            and all(_is_acceptable(moot, serf) for moot, serf in self._figures())
        )

    def _figures(self) -> Iterator[tuple[Figure, Figure]]:
        return zip(self.moot.figures, self.serf.figures, strict=True)

    def markdown(self) -> str:
        return _row(
            self.case,
            _pair(self.moot.false_failures, self.serf.false_failures),
            _pair(self.moot.late_events, self.serf.late_events),
            _pair(self.moot.lost_events, self.serf.lost_events),
            "; ".join(f"{moot.title}: {_pair(moot.value, serf.value)}" for moot, serf in self._figures()),
            "met" if self.is_met() else "**missed**",
        )


@dataclass(frozen=True)
class NotMeasured:
    """A case that could not be run with one of the programs."""

    case: Case
    reason: str

    def markdown(self) -> str:
        return _row(self.case, "", "", "", " ".join(self.reason.replace("|", "/").split()), "**not measured**")


def compare(cases: Sequence[Case]) -> Iterator[Comparison | NotMeasured]:
    """Run cases, several at a time, and yield their results. Each program gets a network of its own."""
    batches = [[case for case in cases if case not in RUN_ALONE]]
    batches += [[case] for case in cases if case in RUN_ALONE]
    # these threads are daemons, so Ctrl-C ends the process at once, and its networks with it
    with ThreadPool(PARALLEL_TRIALS) as threads:
        for batch in batches:
            trials = [[threads.apply_async(_run, (case, program)) for program in Program] for case in batch]
            for case, (moot, serf) in zip(batch, trials, strict=True):
                try:
                    yield Comparison(case, moot.get(), serf.get())
                except InvalidTrial as error:
                    yield NotMeasured(case, str(error))


def _run(case: Case, program: Program) -> Outcome:
    """Run a case with one program. Raises InvalidTrial."""
    if reason := why_unavailable():
        raise InvalidTrial(reason)
    try:
        with Network() as network:
            trial = Trial(network, program)
            case(trial)
            return trial.finish()
    except Exception as error:  # the remaining cases still run
        raise InvalidTrial(f"{program}: {str(error) or repr(error)}") from error


def _is_acceptable(moot: Figure, serf: Figure) -> bool:
    """Whether a figure meets its goal. Without a goal, moot must not time out where serf does not."""
    if moot.goal:
        return moot.goal.is_met([moot.value], [serf.value])
    return math.isfinite(moot.value) or math.isinf(serf.value)


def _pair(moot: float, serf: float) -> str:
    return f"{_number(moot)} / {_number(serf)}"


def _number(value: float) -> str:
    """Format a count, or seconds with one decimal."""
    return "timeout" if math.isinf(value) else str(round(value, 1))


def _row(case: Case, *cells: str) -> str:
    return f"| `{case.__name__}`: {case.__doc__} | {' | '.join(cells)} |\n"
