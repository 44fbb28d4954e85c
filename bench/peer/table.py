"""The table that compares moot with serf."""

import math
from collections.abc import Sequence
from dataclasses import dataclass
from statistics import median

SECTION = "serf"
HEADER = "|  | moot | serf | ratio |\n| --- | ---: | ---: | ---: |"


@dataclass(frozen=True)
class Row:
    """A measured quantity. `samples` contains one (moot, serf) pair per repeat; infinity stands for a timeout."""

    title: str
    samples: Sequence[Sequence[float]]

    def cells(self, benchmark: str) -> list[str]:
        moot, serf = zip(*self.samples, strict=True)
        comparable = median(moot) < math.inf and 0 < median(serf) < math.inf
        ratio = number(median(moot) / median(serf)) if comparable else ""
        return [f"{benchmark}: {self.title}", summary(moot), summary(serf), ratio]


def number(value: float) -> str:
    """Format a number with three significant digits and no exponent."""
    if math.isinf(value):
        return "timeout"
    if value == 0 or value >= 100:
        return f"{value:,.0f}"
    return f"{value:.{2 - math.floor(math.log10(value))}f}"


def parse_number(text: str) -> float:
    """The inverse of `number`."""
    return math.inf if text == "timeout" else float(text.replace(",", ""))


def summary(values: Sequence[float]) -> str:
    """The median, followed by the range if the values differ."""
    low, high = number(min(values)), number(max(values))
    return low if low == high else f"{number(median(values))} ({low} to {high})"


class Samples:
    """Collects the figures of several runs by their titles."""

    def __init__(self) -> None:
        self._values: dict[str, list[float]] = {}

    def add(self, title: str, value: float) -> None:
        self._values.setdefault(title, []).append(value)

    def rows(self) -> list[tuple[str, str]]:
        """Each title with the summary of its values, in the order of the first run."""
        return [(title, summary(values)) for title, values in self._values.items()]
