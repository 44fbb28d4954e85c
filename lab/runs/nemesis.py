"""Generates random faults, like Jepsen's nemesis. The seed determines them all before the run begins."""

from collections.abc import Callable, Sequence
from math import ceil
from random import Random
from typing import Final, TypeAlias

from msgspec.structs import replace

from moot.gossip.errors import ConfigError
from moot.gossip.faults.model import Clock
from moot.lab.model import operations as op
from moot.lab.model.operations import Links, Operation
from moot.lab.model.scenario import TIME_DIGITS, AnyStep, RandomFaults, Scenario, Step
from moot.lab.model.selectors import ALL, Selector, select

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
        if kind not in FAULT_GENERATORS:
            raise ConfigError(f"{kind!r} is not a random fault; choose from {choices}")


def expand_random_steps(scenario: Scenario, seed: int, names: Sequence[str] = ()) -> Scenario:
    """Replace a scenario's random faults with the concrete steps that the seed generates.

    If `names` is given, the faults target these members instead of the scenario's own.
    """
    rng = Random(f"monkey/{seed}")  # with another prefix, each seed would give different faults
    steps: list[AnyStep] = []
    remaining = 0.0  # of a random step's last fault, from whose end the next step counts
    for step in scenario.steps:
        delayed = step.with_delay(step.after + remaining) if step.at is None else step
        remaining = 0.0
        if isinstance(delayed, RandomFaults):
            drawn = _draw(delayed, rng, select(delayed.members, names or scenario.cluster.names))
            steps += drawn
            remaining = drawn[-1].lasts or 0.0
        else:
            steps.append(delayed)
    return replace(scenario, steps=tuple(steps))


def _draw(random: RandomFaults, rng: Random, members: Sequence[str]) -> list[Step]:
    steps = []
    for number in range(max(1, ceil(round(random.lasts / random.every, TIME_DIGITS)))):
        fault = FAULT_GENERATORS[rng.choice(random.faults)](rng, members)
        lasts = min(random.every, round(random.lasts - number * random.every, TIME_DIGITS))
        steps.append(Step(do=(fault,), after=random.every, lasts=lasts, lenient=True))
    return [replace(steps[0], at=random.at, after=random.after), *steps[1:]]
