"""Measure large simulated pools, and print a table in Markdown.

The rows are the CPU time of a whole scenario, the CPU time of `bench.bench_sim` with 10,000 members, and the virtual
time in which an event from a new member reaches its pool. The pools start from a list, and the scenario counts
their traffic. Above 1,000 members, the simulator does not compute coordinates.
"""

import os
import resource
import subprocess
import sys
from collections.abc import Callable
from functools import partial
from pathlib import Path
from statistics import median
from typing import Final

import click

from bench.bench_sim import LARGE_PAGES
from bench.peer.table import number, summary
from bench.sections import Table, repeats_option
from moot.gossip.serf.events import UserEventReceived
from moot.gossip.sim import VirtualPool

ROOT: Final = Path(__file__).resolve().parents[1]
SCENARIO: Final = ROOT / "bench" / "lossy-wan.toml"
TAGS: Final = {"padding": "x" * 130}
"""As long as the tags of a Nomad server."""
SEEDS: Final = range(1, 6)


def run_python(checkout: Path, *arguments: str, **variables: str) -> str:
    """Run Python with the moot of a checkout, and return the output."""
    environment = {**os.environ, **variables, "PYTHONPATH": str(checkout / "src")}
    return subprocess.check_output([sys.executable, *arguments], cwd=checkout, env=environment, text=True)


def children_cpu_seconds() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


def scenario_seconds(size: int, checkout: Path) -> float:
    """The CPU time of `moot lab run --sim`, from its start to the verdicts."""
    before = children_cpu_seconds()
    run_python(checkout, "-m", "moot", "lab", "run", "--sim", f"--size={size}", str(SCENARIO))
    return children_cpu_seconds() - before


def minute_seconds(size: int, checkout: Path) -> float:
    """The CPU time of 60 virtual seconds with a crash and an event."""
    code = f"from bench.bench_sim import busy; print(busy({size})['busy_cpu_s'])"
    return float(run_python(checkout, "-c", code, **LARGE_PAGES))


def event_seconds(size: int, seed: int) -> float:
    """A member joins, and sends an event a second later. Returns the virtual time until all members have it."""
    cluster = VirtualPool(seed=seed)
    for index in range(size):
        cluster.add(f"n{index}", tags=TAGS)
    cluster.boot_converged()
    cluster.add("new", tags=TAGS)
    cluster.start("new", ["n0"])
    cluster.run_for(1.0)
    sent_at = cluster.now
    cluster.serf("new").user_events.send(sent_at, "deploy", bytes(300))
    cluster.run_until(lambda: len(cluster.events_of(UserEventReceived)) == size + 1, 300.0)
    return cluster.events_of(UserEventReceived)[-1][0] - sent_at


@click.command(help=__doc__)
@repeats_option
@click.option(
    "--baseline",
    type=click.Path(exists=True, file_okay=False, resolve_path=True, path_type=Path),
    help="A checkout of another commit, in which the pool of 10,000 is measured, too.",
)
def main(repeats: int, baseline: Path | None) -> None:
    def sample(measure: Callable[[Path], float], checkout: Path = ROOT) -> list[float]:
        return [measure(checkout) for _ in range(repeats)]

    table = Table("large", "| | measured |\n| --- | ---: |")
    events = [event_seconds(500, seed) for seed in SEEDS]
    table.add("an event from a new member reaches 500 members, virtual s", summary(events))
    for size in (500, 2000):
        seconds = sample(partial(scenario_seconds, size))
        table.add(f"`{SCENARIO.name}` with {size:,} members, CPU, s", summary(seconds))
    minutes = sample(partial(minute_seconds, 10_000))
    table.add("10,000 members for 60 virtual seconds, CPU, s", summary(minutes))
    if baseline is not None:
        earlier = sample(partial(minute_seconds, 10_000), baseline)
        table.add("the same in the baseline, CPU, s", summary(earlier))
        table.add("ratio", number(median(minutes) / median(earlier)))


if __name__ == "__main__":
    main()
