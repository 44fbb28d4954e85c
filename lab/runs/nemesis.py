"""Generates random faults, like Jepsen's nemesis. The seed determines them all before the run begins."""

from collections.abc import Callable, Sequence
from random import Random
from typing import Final

from moot.lab.model.operations import Operation

FaultGenerator = Callable[[Random, Sequence[str]], str]


def _on_member(template: str) -> FaultGenerator:
    return lambda rng, names: template.format(rng.choice(names))


def _on_link(template: str) -> FaultGenerator:
    return lambda rng, names: (
        template.format(*rng.sample(names, 2)) if len(names) > 1 else template.format(names[0], "all")
    )


def _partition(rng: Random, names: Sequence[str]) -> str:
    count = rng.randint(1, max(1, len(names) - 1))
    return f"partition {','.join(sorted(rng.sample(names, count)))}"


FAULT_GENERATORS: Final[dict[str, FaultGenerator]] = {
    "kill": _on_member("kill {}"),
    "stop": _on_member("stop {}"),
    "restart": _on_member("restart {}"),
    "leave": _on_member("leave {}"),
    "partition": _partition,
    "cut": _on_link("cut {}>{}"),
    "loss": lambda rng, names: f"loss {rng.randint(1, 30)}%",
    "delay": lambda rng, names: f"delay {rng.randint(10, 200)}ms",
    "duplicate": lambda rng, names: f"duplicate {rng.randint(1, 30)}%",
    "reorder": lambda rng, names: f"reorder {rng.randint(1, 30)}% {rng.randint(10, 200)}ms",
    "slow": lambda rng, names: f"slow {rng.choice(names)} {rng.randint(100, 2000)}ms",
    "clock": lambda rng, names: f"clock {rng.choice(names)} +{rng.randint(1, 60)}s",
}


def draw(
    seed: int, faults: Sequence[str], names: Sequence[str], lasts: float, every: float
) -> list[tuple[float, Operation]]:
    """Generate random faults of the given kinds for the named members, as (start in seconds, operation) pairs."""
    rng = Random(f"monkey/{seed}")  # with another prefix, each seed would give different faults
    return [
        (number * every, Operation(FAULT_GENERATORS[rng.choice(faults)](rng, names)))
        for number in range(int(lasts / every))
    ]
