"""The table that compares moot with serf."""

import math
from collections.abc import Sequence
from dataclasses import dataclass
from statistics import median

HEADER = "|  | moot | serf | ratio | goal |\n| --- | ---: | ---: | ---: | --- |\n"


@dataclass(frozen=True)
class BenchGoal:
    """An upper limit for moot's median.

    If `worst` is true, it limits moot's maximum instead. If `ratio` is true, `limit` is multiplied by serf's median.
    """

    limit: float
    ratio: bool = False
    worst: bool = False

    def __str__(self) -> str:
        return f"{'worst ' if self.worst else ''}{'ratio ' if self.ratio else ''}≤ {self.limit:g}"

    def is_met(self, moot: Sequence[float], serf: Sequence[float]) -> bool:
        limit = self.limit * median(serf) if self.ratio else self.limit
        value = max(moot) if self.worst else median(moot)
        return math.isfinite(value) and value <= limit


@dataclass(frozen=True)
class Row:
    """A measured quantity. `samples` contains one (moot, serf) pair per repeat; infinity stands for a timeout."""

    title: str
    samples: Sequence[Sequence[float]]
    goal: BenchGoal | None = None

    def markdown(self, benchmark: str) -> str:
        moot, serf = zip(*self.samples, strict=True)
        comparable = median(moot) < math.inf and 0 < median(serf) < math.inf
        ratio = number(median(moot) / median(serf)) if comparable else ""
        verdict = f"{self.goal}: {'met' if self.goal.is_met(moot, serf) else '**missed**'}" if self.goal else ""
        return f"| {benchmark}: {self.title} | {summary(moot)} | {summary(serf)} | {ratio} | {verdict} |\n"


def number(value: float) -> str:
    """Format a number with three significant digits and no exponent."""
    if math.isinf(value):
        return "timeout"
    if value == 0 or value >= 100:
        return f"{value:,.0f}"
    return f"{value:.{2 - math.floor(math.log10(value))}f}"


def summary(values: Sequence[float]) -> str:
    """The median, followed by the range if the values differ."""
    low, high = number(min(values)), number(max(values))
    return low if low == high else f"{number(median(values))} ({low} to {high})"


def report(title: str, value: float, goal: float) -> None:
    """Print a row of a table with the columns `measured` and `goal`. The goal is an upper limit."""
    print(f"| {title} | {number(value)} | ≤ {goal:g}: {'met' if value <= goal else '**missed**'} |", flush=True)
