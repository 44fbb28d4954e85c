"""Generates random faults, like Jepsen's nemesis. The seed determines them all before the run begins."""

from collections.abc import Callable, Sequence
from random import Random
from typing import Final, TypeAlias

from moot.gossip.errors import ConfigError
from moot.gossip.faults.model import Clock
from moot.lab.model import operations as op
from moot.lab.model.operations import Links, Operation
from moot.lab.model.operations.syntax import ALIASES
from moot.lab.model.selectors import ALL, Selector

FaultGenerator: TypeAlias = Callable[[Random, Sequence[str]], Operation]


def _member(rng: Random, names: Sequence[str]) -> Selector:
    return (rng.choice(names),)


def _share(rng: Random) -> float:
    return rng.randint(1, 30) / 100


def _delay(rng: Random) -> float:
    return rng.randint(10, 200) / 1000


def _partition(rng: Random, names: Sequence[str]) -> op.Partition:
    size = rng.randint(1, max(1, len(names) - 1))
    group = tuple(sorted(rng.sample(names, size)))
    return op.Partition((group,))


def _cut(rng: Random, names: Sequence[str]) -> op.Cut:
    if len(names) == 1:
        return op.Cut(links=Links((names[0],), ALL))
    source, to = rng.sample(names, 2)
    return op.Cut(links=Links((source,), (to,)))


FAULT_GENERATORS: Final[dict[str, FaultGenerator]] = {
    "kill": lambda rng, names: op.Kill(_member(rng, names)),
    "pause": lambda rng, names: op.Pause(_member(rng, names)),
    "restart": lambda rng, names: op.Restart(_member(rng, names)),
    "leave": lambda rng, names: op.Leave(_member(rng, names)),
    "partition": _partition,
    "cut": _cut,
    "reject": lambda rng, names: op.Reject(links=Links(ALL, _member(rng, names))),
    "mtu": lambda rng, names: op.Mtu(rng.randint(200, 1200)),
    "loss": lambda rng, names: op.Loss(_share(rng)),
    "delay": lambda rng, names: op.Delay(_delay(rng)),
    "duplicate": lambda rng, names: op.Duplicate(_share(rng)),
    "reorder": lambda rng, names: op.Reorder(_share(rng), _delay(rng)),
    "slow": lambda rng, names: op.Slow(_member(rng, names), rng.randint(100, 2000) / 1000),
    "clock": lambda rng, names: op.SetClock(_member(rng, names), Clock(offset=float(rng.randint(1, 60)))),
}


def check_kinds(kinds: Sequence[str]) -> None:
    """Raises ConfigError unless there is at least one kind of fault, and each can be generated."""
    choices = ", ".join(FAULT_GENERATORS)
    if not kinds:
        raise ConfigError(f"name at least one kind of fault; choose from {choices}")
    for kind in kinds:
        if ALIASES.get(kind, kind) not in FAULT_GENERATORS:
            raise ConfigError(f"{kind!r} is not a random fault; choose from {choices}")


def draw(
    seed: int, kinds: Sequence[str], names: Sequence[str], lasts: float, every: float
) -> list[tuple[float, Operation]]:
    """Generate random faults of the given kinds for the named members, as (start in seconds, operation) pairs."""
    rng = Random(f"monkey/{seed}")  # with another prefix, each seed would give different faults
    faults = []
    for number in range(int(lasts / every)):
        kind = rng.choice(kinds)
        generate = FAULT_GENERATORS[ALIASES.get(kind, kind)]
        faults.append((number * every, generate(rng, names)))
    return faults
