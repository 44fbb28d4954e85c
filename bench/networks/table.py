"""Runs the cases with both programs, and shows the outcomes side by side."""

import math
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, replace
from multiprocessing.pool import ThreadPool
from statistics import median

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
SECTION = "networks"
HEADER = (
    "| case | false failures | late events | lost events | other figures | where moot did worse |\n"
    "| --- | ---: | ---: | ---: | --- | --- |"
)
NOT_MEASURED = "**not measured**"


@dataclass(frozen=True)
class Comparison:
    """The outcomes of a case with both programs."""

    case: Case
    moot: Outcome
    serf: Outcome

    def where_moot_did_worse(self) -> list[str]:
        """The titles of the figures that are worse for moot, at the precision of the table."""
        pairs = zip(_all_figures(self.moot), _all_figures(self.serf), strict=True)
        return [moot.title for moot, serf in pairs if _badness(moot) > _badness(serf)]

    def cells(self) -> list[str]:
        others = zip(self.moot.figures, self.serf.figures, strict=True)
        return [
            _label(self.case),
            _pair(self.moot.false_failures, self.serf.false_failures),
            _pair(self.moot.late_events, self.serf.late_events),
            _pair(self.moot.lost_events, self.serf.lost_events),
            "; ".join(f"{moot.title}: {_pair(moot.value, serf.value)}" for moot, serf in others),
            "; ".join(self.where_moot_did_worse()),
        ]


@dataclass(frozen=True)
class NotMeasured:
    """A case that could not be run with one of the programs."""

    case: Case
    reason: str

    def cells(self) -> list[str]:
        return [_label(self.case), "", "", "", " ".join(self.reason.replace("|", "/").split()), NOT_MEASURED]


def compare(cases: Sequence[Case], repeats: int) -> Iterator[Comparison | NotMeasured]:
    """Run cases, several at a time, and yield their results. Each program gets a network of its own."""
    together = [case for case in cases if case not in RUN_ALONE]
    yield from _compare(together, repeats, PARALLEL_TRIALS)
    yield from _compare([case for case in cases if case in RUN_ALONE], repeats, len(Program))


def _compare(cases: Sequence[Case], repeats: int, parallel: int) -> Iterator[Comparison | NotMeasured]:
    # these threads are daemons, so Ctrl-C ends the process at once, and its networks with it
    with ThreadPool(parallel) as threads:
        trials = {
            case: [[threads.apply_async(_run, (case, program)) for program in Program] for _ in range(repeats)]
            for case in cases
        }
        for case, runs in trials.items():
            try:
                moot, serf = zip(*([trial.get() for trial in run] for run in runs), strict=True)
            except InvalidTrial as error:
                yield NotMeasured(case, str(error))
            else:
                yield Comparison(case, combined(moot), combined(serf))


def combined(runs: Sequence[Outcome]) -> Outcome:
    """The sums of the counts, since a median would hide a rare failure, and the medians of the other figures."""
    return Outcome(
        sum(run.false_failures for run in runs),
        sum(run.late_events for run in runs),
        sum(run.lost_events for run in runs),
        [
            replace(figures[0], value=median(figure.value for figure in figures))
            for figures in zip(*(run.figures for run in runs), strict=True)
        ],
    )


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


def _all_figures(outcome: Outcome) -> list[Figure]:
    return [
        Figure("false failures", outcome.false_failures),
        Figure("late events", outcome.late_events),
        Figure("lost events", outcome.lost_events),
        *outcome.figures,
    ]


def _badness(figure: Figure) -> float:
    return round(-figure.value if figure.more_is_better else figure.value, 1)


def _pair(moot: float, serf: float) -> str:
    return f"{_number(moot)} / {_number(serf)}"


def _number(value: float) -> str:
    """Format a count, or seconds with one decimal."""
    return "timeout" if math.isinf(value) else str(round(value, 1))


def _label(case: Case) -> str:
    return f"`{case.__name__}`: {case.__doc__}"
