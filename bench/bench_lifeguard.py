"""The Lifeguard paper's experiments in the simulator. Prints tables in Markdown.

    python -m bench.bench_lifeguard [--quick] [--jobs 2] [--stop hold]

The pool has 128 members with the lan profile, alpha 5 and beta 6. The interval experiment blocks some members
repeatedly for 64 s and counts false failures. The threshold experiment blocks them once and measures detection times.
"""

import argparse
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import product
from typing import TypeAlias

from bench.anomalies import CONFIGURATIONS, STOPS, Anomalies, AnomalyResult, config_of, run_anomalies
from moot.agent.lab.checkers import quantile
from moot.agent.lab.search import results_of, workers

COUNTS = (1, 4, 16, 32)
DURATIONS = (8.192, 16.384, 32.768)
INTERVALS = (0.004, 0.064, 1.024)
SECONDS = 64.0
QUICK = (4, 16), (16.384,), (0.064,)
"""Counts, durations and intervals of a quick run."""
THRESHOLD = 32.768
THRESHOLD_COUNTS = (4, 16, 32)
THRESHOLD_SEEDS = 6
ALPHA = 5
TUNED = (4, 2)
"""Further values of alpha for Lifeguard, tried with one of the intervals."""
TUNED_INTERVAL = 0.064
PAPER = {
    "SWIM": (100.0, 100.0, 100.0, 100.0),
    "LHA-Probe": (67.72, 32.88, 98.46, 90.03),
    "LHA-Suspicion": (3.00, 6.71, 111.31, 106.52),
    "Buddy System": (94.08, 44.57, 100.07, 99.01),
    "Lifeguard": (1.53, 1.89, 110.59, 97.97),
}
"""False positives (FP, FP-), messages and bytes over all experiments, as percentages of plain SWIM."""


@dataclass(frozen=True, slots=True)
class Experiment:
    experiment: str
    configuration: str
    alpha: int
    anomalies: Anomalies
    seed: int

    @property
    def label(self) -> str:
        return self.configuration if self.alpha == ALPHA else f"{self.configuration}, alpha {self.alpha}"


Outcomes: TypeAlias = dict[str, list[tuple[Experiment, AnomalyResult]]]
"""The runs of one experiment by configuration."""


def tasks(quick: bool, stop: str) -> Iterator[Experiment]:
    """All combinations of parameters."""
    plain = [(name, ALPHA) for name in CONFIGURATIONS]
    tuned = [("Lifeguard", alpha) for alpha in TUNED]
    for count, duration, interval in product(*(QUICK if quick else (COUNTS, DURATIONS, INTERVALS))):
        anomalies = Anomalies(count=count, duration=duration, interval=interval, seconds=SECONDS, stop=stop)
        for kind in plain + (tuned if interval == TUNED_INTERVAL else []):
            yield Experiment("interval", *kind, anomalies, 1)
    for count, seed in product(QUICK[0] if quick else THRESHOLD_COUNTS, range(1 if quick else THRESHOLD_SEEDS)):
        once = Anomalies(count=count, duration=THRESHOLD, interval=1.0, seconds=THRESHOLD, stop=stop)
        yield from (Experiment("threshold", *kind, once, seed) for kind in plain + tuned)


def play(task: Experiment) -> AnomalyResult:
    return run_anomalies(config_of(task.configuration, alpha=task.alpha), task.anomalies, task.seed)


def table(head: Sequence[str], rows: Sequence[Sequence[object]]) -> None:
    print("\n| " + " | ".join(head) + " |\n| --- |" + " ---: |" * (len(head) - 1))
    for row in rows:
        print("| " + " | ".join(str(cell) for cell in row) + " |")


def percent(part: float, whole: float) -> str:
    return f"{100 * part / whole:.3g} %" if whole else "-"


def false_failures(outcomes: Outcomes) -> None:
    """Print false positives (FP, FP-), messages and bytes next to the paper's values."""
    totals = {label: totals_of(outcomes[label]) for label in CONFIGURATIONS}
    rows = []
    for label, (false, at_healthy, messages, size) in totals.items():
        shares = [percent(mine, base) for mine, base in zip(totals[label], totals["SWIM"], strict=True)]
        values = (f"{false:,}", str(at_healthy), f"{messages / 1e6:.2f}", f"{size / 2**30:.3f}")
        triples = zip(values, shares, (f"{share:g} %" for share in PAPER[label]), strict=True)
        rows.append([label, *(cell for triple in triples for cell in triple)])
    head = (cell for name in ("FP", "FP-", "messages, M", "GiB") for cell in (name, "of SWIM's", "paper"))
    table(["interval", *head], rows)


def totals_of(runs: Sequence[tuple[Experiment, AnomalyResult]]) -> tuple[int, int, int, int]:
    """The sums of FP, FP-, messages and bytes."""
    return (
        sum(result.false_at_healthy + result.false_at_slow for _, result in runs),
        sum(result.false_at_healthy for _, result in runs),
        sum(result.messages for _, result in runs),
        sum(result.bytes for _, result in runs),
    )


def tuning(outcomes: Outcomes) -> None:
    """Print the effect of a smaller alpha."""
    shared = {label: [result for result in outcomes[label] if result[0].anomalies.interval == TUNED_INTERVAL]
              for label in outcomes if label == "SWIM" or label.startswith("Lifeguard")}  # fmt: skip
    base = totals_of(shared["SWIM"])
    rows = []
    for label, runs in shared.items():
        false, at_healthy, *_ = found = totals_of(runs)
        rows.append([label, f"{false:,}", percent(false, base[0]), at_healthy, percent(found[3], base[3])])
    table(["interval 64 ms", "FP", "of SWIM's", "FP-", "bytes, of SWIM's"], rows)


def latency(outcomes: Outcomes) -> None:
    """Print how long it takes to detect blocked members."""
    rows = []
    for label, runs in outcomes.items():
        slow = sum(task.anomalies.count for task, _ in runs)
        first = [at for _, result in runs for at in result.first_s]
        known = [at for _, result in runs for at in result.all_s]
        rows.append([label, slow, *spread(first), slow - len(first), *spread(known), slow - len(known)])
    columns = ["median", "99 %", "99.9 %", "never"]
    table(
        ["threshold", "anomalies", *(f"first: {name}" for name in columns), *(f"all: {name}" for name in columns)],
        rows,
    )


def spread(values: list[float]) -> list[str]:
    return [f"{quantile(values, share):.2f}" if values else "-" for share in (0.5, 0.99, 0.999)]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--quick", action="store_true", help="run only a few combinations")
    parser.add_argument("--jobs", type=int, default=1, metavar="N", help="processes")
    parser.add_argument("--stop", choices=STOPS, default=STOPS[0], help="how slow members are stopped")
    options = parser.parse_args()
    began = time.monotonic()
    todo = list(tasks(options.quick, options.stop))
    labels = dict.fromkeys(task.label for task in todo if task.anomalies.interval == TUNED_INTERVAL)
    outcomes: dict[str, Outcomes] = {name: {label: [] for label in labels} for name in ("interval", "threshold")}
    # the longest first, so that no process waits for another at the end
    todo.sort(key=lambda task: -task.anomalies.count * task.anomalies.seconds)
    with workers(options.jobs) as executor:
        for task, outcome in zip(todo, results_of(executor, play, todo, "runs"), strict=True):
            outcomes[task.experiment][task.label].append((task, outcome))
    false_failures(outcomes["interval"])
    tuning(outcomes["interval"])
    latency(outcomes["threshold"])
    print(f"\n{len(todo)} runs, {time.monotonic() - began:.0f} s with {options.jobs} processes")


if __name__ == "__main__":
    main()
