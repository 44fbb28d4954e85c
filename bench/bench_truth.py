"""Check the accuracy of the simulator by running the same scenarios on simulated and real agents.

    python -m bench.bench_truth [--runs 20] [--sim-runs 200] [--only NAME…] [--jobs 2]

Prints medians with the 5th and 95th percentiles. This takes about fifteen minutes. The timing of a start or leave
begins when it reaches the engine, because process startup and HTTP are not simulated. The scenarios add 40 ms of
latency, so that scheduling delays on a busy machine have little effect.
"""

import argparse
from collections.abc import Callable, Iterable, Iterator, Sequence
from pathlib import Path
from statistics import median, quantiles
from typing import Final, TypeAlias

from moot.lab.model.goals import Groups, is_reached
from moot.lab.model.history import History
from moot.lab.model.history.observer import CurrentViews
from moot.lab.model.history.records import EXITS, FaultBegan, FaultEnded, Life, LifeEvent, Record, Seen, Waited
from moot.lab.model.operations import Partition
from moot.lab.model.scenario import Scenario
from moot.lab.model.views import Status, Views, agreed
from moot.lab.runs.processes import RunOptions, run_on_agents
from moot.lab.runs.results import Result, Trial
from moot.lab.runs.scenario_file import load
from moot.lab.runs.simulation import run

SCENARIOS: Final = Path(__file__).parent / "truth"
Timings: TypeAlias = dict[str, list[float]]
"""Durations in seconds, by the name of the measurement."""


def scenarios(names: Sequence[str]) -> list[Scenario]:
    """Load the named scenarios, or all of them if `names` is empty."""
    loaded = [load(path.read_text(), str(path)) for path in sorted(SCENARIOS.glob("*.toml"))]
    return [scenario for scenario in loaded if not names or scenario.name in names]


def replayed(history: History) -> Iterator[tuple[Record, Views]]:
    """Yield each record, and the views of the running members after it. Later records change these views."""
    current = CurrentViews()
    running: set[str] = set()
    for record in history.records:
        current.apply(record)
        if isinstance(record, Life) and record.what is LifeEvent.STARTED:
            running.add(record.agent)
        elif isinstance(record, Life) and record.what in EXITS:
            running.discard(record.agent)
        yield record, {name: current.view(name) for name in running}


def first(history: History, since: float, condition: Callable[[Views], bool]) -> float | None:
    """Seconds from `since` until the views first meet the condition."""
    for record, views in replayed(history):
        if record.at >= since and condition(views):
            return record.at - since
    return None


def all_see(status: Status, member: str) -> Callable[[Views], bool]:
    """Return a predicate that is true when all other running members see a member with this status."""
    return lambda views: all(view.get(member) == status for name, view in views.items() if name != member)


def any_sees(status: Status, member: str) -> Callable[[Views], bool]:
    return lambda views: any(view.get(member) == status for view in views.values())


def rejoined(member: str) -> Callable[[Views], bool]:
    """Return a predicate that is true when the member is running and all views agree."""
    return lambda views: member in views and agreed(views)


def is_split(views: Views) -> bool:
    """Whether the pool has split into two groups."""
    return is_reached(Groups(2), views, list(views))


def measure(history: History) -> Timings:
    """Measure how long the members took to notice each operation in a run."""
    timings: Timings = {}

    def add(quantity: str, since: float, condition: Callable[[Views], bool]) -> None:
        seconds = first(history, since, condition)
        if seconds is not None:
            timings.setdefault(quantity, []).append(seconds)

    ready = next(record.at for record in history.records if isinstance(record, Waited))
    for record in (record for record in history.records if record.at > ready):
        if isinstance(record, Life) and record.what is LifeEvent.KILLED:
            add("crash: first seen", record.at, any_sees(Status.FAILED, record.agent))
            add("crash: seen by all", record.at, all_see(Status.FAILED, record.agent))
        elif isinstance(record, Seen) and record.status is Status.LEAVING and record.subject == record.observer:
            add("leave: seen by all", record.at, all_see(Status.LEFT, record.observer))
        elif isinstance(record, Life) and record.what is LifeEvent.STARTED:
            up = next(seen.at for seen in history.of(Seen) if seen.at >= record.at and seen.observer == record.agent)
            add("start: all see all", up, rejoined(record.agent))
        elif isinstance(record, FaultBegan) and isinstance(record.operation, Partition):
            add("partition: all see it", record.at, is_split)
        elif isinstance(record, FaultEnded):
            add("heal: all see all", record.at, agreed)
    return timings


def measure_all(results: Iterable[Result]) -> Timings:
    """Collect the measurements of several runs. Exits if a run has failed."""
    total: Timings = {}
    for result in results:
        if result.error:
            raise SystemExit(f"{result}: {result.error}")
        for quantity, times in measure(result.history).items():
            total.setdefault(quantity, []).extend(times)
    return total


def summary(times: list[float]) -> str:
    """The median with the 5th and 95th percentiles."""
    low, *_, high = quantiles(times, n=20)
    return f"{median(times):.2f} ({low:.2f} to {high:.2f})"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--runs", type=int, default=20, help="real runs of each scenario")
    parser.add_argument("--sim-runs", type=int, default=200, help="simulated runs of each scenario")
    parser.add_argument("--jobs", type=int, default=2, help="number of concurrent real runs")
    parser.add_argument("--only", nargs="+", default=[], metavar="NAME", help="run only these scenarios")
    options = parser.parse_args()
    print("| scenario | measurement (s) | processes | n | simulator | n | simulator / processes |")
    print("| --- | --- | ---: | ---: | ---: | ---: | ---: |")
    for scenario in scenarios(options.only):
        simulated = measure_all(run(scenario, seed) for seed in range(1, options.sim_runs + 1))
        trials = [Trial(scenario, seed) for seed in range(1, options.runs + 1)]
        measured = measure_all(run_on_agents(trials, options.jobs, lambda line: None, RunOptions(timeout=120.0)))
        for quantity, times in measured.items():
            ratio = median(simulated[quantity]) / median(times)
            cells = [
                scenario.name,
                quantity,
                summary(times),
                len(times),
                summary(simulated[quantity]),
                len(simulated[quantity]),
            ]
            print(f"| {' | '.join(map(str, cells))} | {ratio:.2f} |", flush=True)


if __name__ == "__main__":
    main()
