"""Check the accuracy of the simulator by running the same scenarios on simulated and real agents.

Prints medians with the 5th and 95th percentiles. This takes about fifteen minutes. The timing of a start or leave
begins when it reaches the engine, because process startup and HTTP are not simulated. The scenarios add 40 ms of
latency, so that scheduling delays on a busy machine have little effect.
"""

from collections.abc import Callable, Iterable, Iterator, Sequence
from pathlib import Path
from statistics import median, quantiles
from typing import Final

import click

from bench.sections import Table, write_option
from moot.lab.checks.results import Result, Trial
from moot.lab.history.history import History
from moot.lab.history.records import FaultBegan, FaultEnded, Life, LifeEvent, Record, Seen, Waited
from moot.lab.language.operations import Partition
from moot.lab.language.scenario import Scenario
from moot.lab.language.views import Status, Views, alive_in, observers_by_view
from moot.lab.runs.real import RunOptions, run_on_agents
from moot.lab.runs.scenario_file import load
from moot.lab.runs.simulated import run
from moot.lab.world.world import World

SCENARIOS: Final = Path(__file__).parent / "truth"
HEADER: Final = (
    "| scenario | measurement, s | processes | n | simulator | n | simulator / processes |\n"
    "| --- | --- | ---: | ---: | ---: | ---: | ---: |"
)
NAMES: Final = sorted(path.stem for path in SCENARIOS.glob("*.toml"))
type Timings = dict[str, list[float]]
"""Durations in seconds, by the name of the measurement."""


def scenarios(names: Sequence[str]) -> list[Scenario]:
    """Load the named scenarios, or all of them if `names` is empty."""
    loaded = [load(path.read_text(), str(path)) for path in sorted(SCENARIOS.glob("*.toml"))]
    return [scenario for scenario in loaded if not names or scenario.name in names]


def replayed(history: History) -> Iterator[tuple[Record, Views]]:
    """Yield each record, and the views of the running members after it. Later records change these views."""
    world = World(history.names, keeps_past=False)
    for record in history.records:
        world.apply(record)
        yield record, {name: world.claims.current(name) for name, each in world.latest.items() if each.exit is None}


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


def see_each_other(views: Views) -> bool:
    return all(alive_in(view) == views.keys() for view in views.values())


def rejoined(member: str) -> Callable[[Views], bool]:
    """Return a predicate that is true when the member is running and all views agree."""
    return lambda views: member in views and see_each_other(views)


def is_split(views: Views) -> bool:
    """Whether the pool has split in two."""
    pools = observers_by_view(views)
    return len(pools) == 2 and all(see_each_other({name: views[name] for name in pool}) for pool in pools)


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
            add("heal: all see all", record.at, see_each_other)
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
    low, *_, high = quantiles(times, n=20, method="inclusive")
    return f"{median(times):.2f} ({low:.2f} to {high:.2f})"


@click.command(help=__doc__)
@click.option("--runs", type=click.IntRange(2), default=20, show_default=True, help="Real runs of each scenario.")
@click.option("--sim-runs", type=click.IntRange(2), default=200, show_default=True, help="Simulated runs of each.")
@click.option("--jobs", type=click.IntRange(1), default=2, show_default=True, help="Real runs at the same time.")
@click.option("--only", multiple=True, type=click.Choice(NAMES), help="Run this scenario. Repeatable.")
@write_option
def main(runs: int, sim_runs: int, jobs: int, only: tuple[str, ...], write: bool) -> None:
    table = Table("truth", HEADER, parts=NAMES)
    for scenario in scenarios(only):
        simulated = measure_all(run(scenario, seed) for seed in range(1, sim_runs + 1))
        trials = [Trial(scenario, seed) for seed in range(1, runs + 1)]
        measured = measure_all(run_on_agents(trials, jobs, lambda line: None, RunOptions(timeout=120.0)))
        for quantity, real in measured.items():
            virtual = simulated[quantity]
            ratio = f"{median(virtual) / median(real):.2f}"
            table.add(scenario.name, quantity, summary(real), len(real), summary(virtual), len(virtual), ratio)
        if write:
            table.save()


if __name__ == "__main__":
    main()
