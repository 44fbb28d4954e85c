"""Models of the one-way delay of packets and stream data in a network without faults.

There are four models: `constant`, `uniform`, `lognormal` (most delays are near the median, a few are much longer, as
in real networks), and `matrix` with a median for each pair of zones, such as datacentres. In a scenario file a
latency is a table:

```toml
[network]
latency = { model = "matrix", zones = ["1-4", "5-8"], times = [["1ms", "40ms"], ["42ms", "1ms"]], sigma = 0.1 }
```
"""

from collections import Counter
from collections.abc import Sequence
from functools import cached_property
from math import exp
from random import Random
from typing import Annotated, Final, TypeAlias

from msgspec import Meta, Struct
from msgspec.structs import replace

from moot.gossip.errors import ConfigError
from moot.gossip.faults.amounts import Seconds
from moot.gossip.faults.selectors import CLONE, select

CROSSING_MAX: Final = 60.0
Sigma: TypeAlias = Annotated[float, Meta(ge=0.0, le=3.0)]
"""The standard deviation of the logarithm. At 3, one delay in a hundred is a thousand times the median."""


class Latency(Struct, frozen=True, forbid_unknown_fields=True, tag_field="model"):
    """The base class of the models."""

    def draw(self, rng: Random, source: str, to: str) -> float:
        """Sample a one-way delay in seconds."""
        raise NotImplementedError


class Constant(Latency, frozen=True, tag="constant"):
    """Every message has the same delay."""

    time: Seconds

    def __post_init__(self) -> None:
        _check("time", self.time)

    def draw(self, rng: Random, source: str, to: str) -> float:
        return self.time


class Uniform(Latency, frozen=True, tag="uniform"):
    """Any time from `low` to `high` is equally likely."""

    low: Seconds
    high: Seconds

    def __post_init__(self) -> None:
        _check("high", self.high)
        if self.high < self.low:
            raise ConfigError("high: must not be below low")

    def draw(self, rng: Random, source: str, to: str) -> float:
        return self.low + (self.high - self.low) * rng.random()


class LogNormal(Latency, frozen=True, tag="lognormal"):
    """Log-normal delays around `median`."""

    median: Seconds
    sigma: Sigma

    def __post_init__(self) -> None:
        _check("median", self.median)

    def draw(self, rng: Random, source: str, to: str) -> float:
        return _log_normal(rng, self.median, self.sigma)


class Matrix(Latency, frozen=True, dict=True, tag="matrix"):
    """Zones of members, and the median time from each zone (a row) to each zone (a column).

    `zones` are selectors, which `placed` replaces with names. With `sigma`, delays are log-normal.
    """

    zones: Annotated[tuple[str, ...], Meta(min_length=1, max_length=256)]
    times: tuple[tuple[Seconds, ...], ...]
    sigma: Sigma = 0.0

    def __post_init__(self) -> None:
        count = len(self.zones)
        if len(self.times) != count or any(len(row) != count for row in self.times):
            raise ConfigError(f"times: must be {count} rows of {count}, from each zone to each")
        _check("times", max(map(max, self.times)))

    def draw(self, rng: Random, source: str, to: str) -> float:
        median = self.times[self._zone(source)][self._zone(to)]
        return _log_normal(rng, median, self.sigma) if self.sigma else median

    def _zone(self, name: str) -> int:
        return self._zones.get(name.partition(CLONE)[0], 0)  # unknown addresses are in the first zone

    @cached_property
    def _zones(self) -> dict[str, int]:
        return {name: number for number, zone in enumerate(self.zones) for name in zone.split(",")}


Model: TypeAlias = Constant | Uniform | LogNormal | Matrix


def placed(model: Model, names: Sequence[str]) -> Model:
    """Resolve a model's zones to member names. Raises ConfigError unless each member is in exactly one."""
    if not isinstance(model, Matrix):
        return model
    zones = [select(zone, names) for zone in model.zones]
    counts = Counter(name for zone in zones for name in zone)
    for name in names:
        if counts[name] != 1:
            raise ConfigError(f"zones: each member must be in one zone, but {name} is in {counts[name]}")
    return replace(model, zones=tuple(map(",".join, zones)))


def _check(key: str, time: float) -> None:
    if not 0.0 <= time <= CROSSING_MAX:
        raise ConfigError(f"{key}: must be from 0 to {CROSSING_MAX:g} s, got {time}")


def _log_normal(rng: Random, median: float, sigma: float) -> float:
    return min(CROSSING_MAX, median * exp(sigma * rng.gauss(0.0, 1.0)))
