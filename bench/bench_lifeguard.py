"""Repeat the experiments of the Lifeguard paper in the simulator, and print a table in Markdown.

The pool has 128 members with the lan profile, `suspicion_mult` 5 and `suspicion_max_timeout_mult` 6. For 64 s, the
messages of some members are repeatedly blocked for 8 to 33 s, and then let through for 4 to 1,024 ms. FP (false
positives) counts how often any member marked a healthy one as failed; FP- counts only healthy observers. Each row
sums 36 runs. The time until detection comes from further runs, in which the members are blocked once.

The columns `%` and `paper` give our result and the paper's as a percentage of plain SWIM. Only these are comparable,
because the paper omits its durations and repetitions.

LHA means local health aware. With LHA-Probe, a slow member probes less often. With LHA-Suspicion, unconfirmed
suspicions last longer. With the buddy system, pings notify suspected members. LHA-Probe and the buddy system have
little effect here, because a blocked member also stops probing; with `--stop hold`, it keeps probing.
"""

from collections.abc import Sequence
from itertools import product
from statistics import median

import click

from bench.anomalies import CONFIGURATIONS, STOPS, Anomalies, AnomalyResult, config_of, run_anomalies
from bench.peer.table import number
from bench.sections import Table
from moot.lab.runs.workers import workers

COUNTS = (1, 4, 16, 32)
DURATIONS = (8.192, 16.384, 32.768)
INTERVALS = (0.004, 0.064, 1.024)
SECONDS = 64.0
THRESHOLD = 32.768
THRESHOLD_COUNTS = (4, 16, 32)
THRESHOLD_SEEDS = 6
PAPER = {
    "SWIM": (100.0, 100.0, 100.0, 100.0),
    "LHA-Probe": (67.72, 32.88, 98.46, 90.03),
    "LHA-Suspicion": (3.00, 6.71, 111.31, 106.52),
    "Buddy System": (94.08, 44.57, 100.07, 99.01),
    "Lifeguard": (1.53, 1.89, 110.59, 97.97),
}
"""The paper's totals of false positives (FP, FP-), messages and bytes, as percentages of those for plain SWIM."""
HEADER = (
    "| | FP | % | paper | FP- | % | paper | messages, M | % | paper | GiB | % | paper | detection, s |\n"
    "| --- |" + " ---: |" * 13
)


def run(task: tuple[str, Anomalies, int]) -> AnomalyResult:
    configuration, anomalies, seed = task
    return run_anomalies(config_of(configuration), anomalies, seed)


def totals(results: Sequence[AnomalyResult]) -> tuple[float, float, float, float]:
    """The sums of FP, FP-, messages in millions, and traffic in GiB."""
    return (
        sum(result.false_at_healthy + result.false_at_slow for result in results),
        sum(result.false_at_healthy for result in results),
        sum(result.messages for result in results) / 1e6,
        sum(result.bytes for result in results) / 2**30,
    )


@click.command(help=__doc__)
@click.option("--quick", is_flag=True, help="Run only one combination of parameters.")
@click.option("--jobs", default=1, help="The number of processes.")
@click.option("--stop", type=click.Choice(STOPS), default="block", help="How slow members are stopped.")
def main(quick: bool, jobs: int, stop: str) -> None:
    repeated = [
        Anomalies(count=count, duration=duration, interval=interval, seconds=SECONDS, stop=stop)
        for count, duration, interval in product(COUNTS, DURATIONS, INTERVALS)
    ]
    once = [
        (Anomalies(count=count, duration=THRESHOLD, interval=1.0, seconds=THRESHOLD, stop=stop), seed)
        for count, seed in product(THRESHOLD_COUNTS, range(THRESHOLD_SEEDS))
    ]
    if quick:
        repeated = [Anomalies(count=16, duration=16.384, interval=0.064, seconds=SECONDS, stop=stop)]
        once = once[:1]
    table = Table("lifeguard", HEADER)
    sums = {}
    with workers(jobs) as executor:
        for name in CONFIGURATIONS:
            sums[name] = totals(list(executor.map(run, [(name, anomalies, 1) for anomalies in repeated])))
            cells = [name]
            for value, swim, paper in zip(sums[name], sums["SWIM"], PAPER[name], strict=True):
                cells += [number(value), number(100 * value / swim) if swim else "", number(paper)]
            results = executor.map(run, [(name, anomalies, seed) for anomalies, seed in once])
            detection = median(seconds for result in results for seconds in result.detection_times)
            table.add(*cells, number(detection))


if __name__ == "__main__":
    main()
