"""Draws random faults and membership operations, like Jepsen's nemesis. A seed determines them before a run begins.

`random` steps, `moot chaos random` and `moot lab explore` all use `Nemesis`, and differ only in their timing.
"""

from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from copy import deepcopy
from math import ceil
from random import Random
from typing import Final, NamedTuple

from msgspec.structs import replace

from moot.common.errors import ConfigError
from moot.gossip.faults.model import Clock, MessageKind
from moot.lab.language import operations as op
from moot.lab.language.errors import Refused
from moot.lab.language.operations import Links, Operation
from moot.lab.language.scenario import TIME_DIGITS, AnyStep, RandomFaults, Scenario, Step
from moot.lab.language.selectors import ALL, Selector, select
from moot.lab.language.walk import walk
from moot.lab.runs.predicted_state import PredictedState

ATTEMPTS: Final = 50
"""How many operations are drawn until one makes sense."""
DROPPED: Final = tuple(kind for kind in MessageKind if not kind.is_intent)
"""The messages that every program has if it speaks memberlist."""
INTENTS: Final = tuple(kind for kind in MessageKind if kind.is_intent)
COLORS: Final = ("red", "green", "blue")
OVERLAP_MAX: Final = 3
"""In a `random` step, a fault lasts for up to this many intervals."""


class Operands(NamedTuple):
    """The material for one operation: its target, another member, and the target's side of a partition."""

    target: Selector
    other: Selector
    side: Selector
    rng: Random

    def share(self) -> float:
        return self.rng.randint(1, 30) / 100

    def delay(self) -> float:
        return self.rng.randint(10, 200) / 1000

    def links(self, protocol: op.Protocol | None = None) -> Links:
        """From or to the target, with one other member or with all."""
        ends = [self.target, self.rng.choice([self.other, ALL])]
        source, to = self.rng.sample(ends, 2)
        return Links(source, to, protocol=protocol)

    def all_paths(self, protocol: op.Protocol | None = None) -> Links:
        """From the target, to it, or between all members. Gossip would find its way around a single link."""
        source, to = self.rng.choice([(self.target, ALL), (ALL, self.target), (ALL, ALL), (ALL, ALL)])
        return Links(source, to, protocol=protocol)


KINDS: Final[Mapping[str, Callable[[Operands], Operation]]] = {
    "kill": lambda operands: op.Kill(operands.target),
    "pause": lambda operands: op.Pause(operands.target),
    "restart": lambda operands: op.Restart(operands.target),
    "leave": lambda operands: op.Leave(operands.target),
    "partition": lambda operands: op.Partition((operands.side,)),
    "cut": lambda operands: op.Cut(links=operands.links()),
    "cut-udp": lambda operands: op.Cut(links=operands.links("udp")),
    "cut-tcp": lambda operands: op.Cut(links=operands.links("tcp")),
    "drop-intent": lambda operands: op.Drop(operands.rng.choice(INTENTS), links=operands.all_paths()),
    "drop": lambda operands: op.Drop(operands.rng.choice(DROPPED), links=operands.all_paths()),
    "reject": lambda operands: op.Reject(links=Links(ALL, operands.target)),
    "mtu": lambda operands: op.Mtu(operands.rng.randint(200, 1200)),
    "loss": lambda operands: op.Loss(operands.share()),
    "delay": lambda operands: op.Delay(operands.delay()),
    "duplicate": lambda operands: op.Duplicate(operands.share()),
    "reorder": lambda operands: op.Reorder(operands.share(), operands.delay()),
    "straggle": lambda operands: op.Reorder(0.5, float(operands.rng.randint(1, 20)), links=operands.all_paths("udp")),
    "slow": lambda operands: op.Slow(operands.target, operands.rng.randint(100, 2000) / 1000),
    "clock": lambda operands: op.SetClock(operands.target, Clock(offset=float(operands.rng.randint(1, 60)))),
    # these cannot be undone
    "join": lambda operands: op.Join(operands.target, operands.other),
    "force-leave": lambda operands: op.ForceLeave(operands.target, by=operands.other),
    "prune": lambda operands: op.Prune(operands.target, by=operands.other),
    "tag": lambda operands: op.Tag(operands.target, (("color", operands.rng.choice(COLORS)),)),
    "move": lambda operands: op.Move(operands.target),
    "fresh": lambda operands: op.Restart(operands.target, fresh=True),
    "clone": lambda operands: op.Clone(operands.target),
}


def check_kinds(kinds: Sequence[str]) -> None:
    """Raises ConfigError unless there is at least one kind, and each can be drawn."""
    choices = ", ".join(KINDS)
    if not kinds:
        raise ConfigError(f"name at least one kind of fault; choose from {choices}")
    for kind in kinds:
        if kind not in KINDS:
            raise ConfigError(f"{kind!r} is not a random fault; choose from {choices}")


class Nemesis:
    """Draws operations of some `kinds` on the `targets`. Half of them hit one victim, so that they interact.

    The caller applies the operations that it uses to `predicted`.
    """

    def __init__(self, rng: Random, kinds: Sequence[str], predicted: PredictedState, targets: Sequence[str]) -> None:
        self._rng = rng
        self._kinds = kinds
        self._predicted = predicted
        self._targets = targets
        self._victim = rng.choice(targets)

    def draw(self) -> Operation | None:
        """An operation that the predicted state allows, or None if none was found."""
        drawn = (KINDS[self._rng.choice(self._kinds)](self.operands(self.target())) for _ in range(ATTEMPTS))
        return next(filter(self._predicted.allows, drawn), None)

    def target(self) -> str:
        return self._rng.choice([self._victim, self._rng.choice(self._targets)])

    def operands(self, target: str) -> Operands:
        rng = self._rng
        others = [name for name in self._predicted.members if name != target]
        fellows = [name for name in self._targets if name != target]
        side = [target, *rng.sample(fellows, rng.randrange(max(1, len(fellows))))]
        return Operands((target,), (rng.choice(others),) if others else ALL, tuple(sorted(side)), rng)


def expand_random_steps(scenario: Scenario, seed: int, names: Sequence[str] = ()) -> Scenario:
    """Replace a scenario's random faults with the concrete steps that the seed generates. Raises ConfigError.

    If `names` is given, the faults target these members instead of the scenario's own.
    """
    rng = Random(f"nemesis/{seed}")
    members = names or scenario.cluster.names
    predicted = PredictedState(members)
    steps: list[AnyStep] = []
    remaining = 0.0  # of a random step's last fault, from whose end the next step counts
    changes = _process_changes(scenario)
    for number, step in enumerate(scenario.steps, 1):
        delayed = step.with_delay(step.after + remaining) if step.at is None else step
        remaining = 0.0
        if isinstance(delayed, RandomFaults):
            drawn = list(_draw_steps(delayed, rng, deepcopy(predicted)))
            if not drawn:
                raise ConfigError(f"the cluster is too small for the random faults {', '.join(delayed.faults)}")
            steps += [replace(drawn[0], at=delayed.at, after=delayed.after), *drawn[1:]]
            remaining = max(0.0, round(delayed.lasts - sum(each.after for each in drawn), TIME_DIGITS))
        else:
            steps.append(delayed)
            for operation in changes[number]:
                predicted.apply_where_possible(operation)
    return replace(scenario, steps=tuple(steps))


def _process_changes(scenario: Scenario) -> defaultdict[int, list[Operation]]:
    """The resolved operations with which each step stops or starts members for good, by the step's number.

    A random restart must not undo the scenario's own kill.
    """
    changes = defaultdict(list)
    for number, step, part, roster in walk(scenario):
        is_for_good = isinstance(step, Step) and step.lasts is None
        if is_for_good and isinstance(part, op.ProcessOperation | op.Leave | op.Clear):
            with suppress(ConfigError, Refused):  # a selector such as `leader` has no members before the run
                changes[number].append(roster.resolve(part))
    return changes


def _draw_steps(random: RandomFaults, rng: Random, predicted: PredictedState) -> Iterator[Step]:
    """Yield a step for each interval in which an operation is possible. All faults end with the last interval."""
    nemesis = Nemesis(rng, random.faults, predicted, select(random.members, predicted.members))
    undos: dict[int, list[Operation]] = {}
    previous = 0
    for interval in range(max(1, ceil(round(random.lasts / random.every, TIME_DIGITS)))):
        for undo in filter(predicted.allows, undos.pop(interval, ())):
            predicted.apply(undo)
        if (operation := nemesis.draw()) is None:
            continue
        predicted.apply(operation)
        length = rng.randint(1, OVERLAP_MAX)
        if (inverse := op.inverse(operation)) is not None:
            undos.setdefault(interval + length, []).append(inverse)
        lasts = round(min(length * random.every, random.lasts - interval * random.every), TIME_DIGITS)
        after = round((interval - previous) * random.every, TIME_DIGITS)
        yield Step(
            do=(operation,), after=after, lasts=lasts if inverse else None, background=True, allow_failure=True
        )
        previous = interval
