"""Rewrites scenarios for searches: renumbers or removes members, shifts steps, and expands random faults."""

from collections.abc import Mapping, Sequence
from random import Random
from typing import Final, TypeAlias

from msgspec.structs import replace

from moot.agent.lab.nemesis import draw
from moot.agent.scenario import AnyStep, Goal, RandomFaults, Scenario, Step, Wait
from moot.gossip.errors import ConfigError
from moot.gossip.faults.operations import ARROW, SELECTORS, Operation
from moot.gossip.faults.selectors import CLONE, numbered, select

JITTER: Final = 0.25
"""A pause becomes longer or shorter by up to this fraction."""
SHIFT: Final = 0.2
"""Seconds by which a step may shift even without a pause: one gossip round in most profiles."""
Places: TypeAlias = Mapping[int, int]
"""Maps old member numbers to new ones, counting from 1. Members that are not listed are removed."""


def varied(scenario: Scenario, seed: int) -> Scenario:
    """Vary a scenario by seed: shuffle the members, shift the steps, and expand random faults into steps."""
    rng = Random(f"{seed}/schedule")
    numbers = range(1, scenario.cluster.size + 1)
    shuffled = renamed(scenario, dict(zip(numbers, rng.sample(numbers, len(numbers)), strict=True)))
    steps: list[AnyStep] = [_shifted(step, rng) for step in shuffled.steps]
    return drawn(replace(shuffled, steps=tuple(steps)), seed)


def drawn(scenario: Scenario, seed: int, names: Sequence[str] = ()) -> Scenario:
    """Replace a scenario's random faults with the concrete steps that the seed generates.

    `names` replaces the scenario's member names.
    """
    steps: list[AnyStep] = []
    for step in scenario.steps:
        steps += _drawn(step, seed, names or scenario.cluster.names) if isinstance(step, RandomFaults) else [step]
    return replace(scenario, steps=tuple(steps))


def _shifted(step: AnyStep, rng: Random) -> AnyStep:
    return step.with_delay(round(step.delay * (1 + JITTER * (2 * rng.random() - 1)) + SHIFT * rng.random(), 3))


def _drawn(spec: RandomFaults, seed: int, names: Sequence[str]) -> list[AnyStep]:
    members = select(spec.members, names)
    faults = draw(seed, spec.faults, members, spec.lasts, spec.every)
    steps: list[AnyStep] = []
    previous = 0.0
    for offset, fault in faults:
        steps.append(Step(do=(fault,), after=offset - previous, lasts=spec.every, lenient=True))
        previous = offset
    steps.append(Step(do=(Operation("clear"),), after=spec.lasts + spec.every - previous))
    return [replace(steps[0], at=spec.at, after=0.0).with_delay(spec.delay + steps[0].after), *steps[1:]]


def renamed(scenario: Scenario, places: Places) -> Scenario:
    """Renumber a scenario's members, and drop steps that involve only removed members."""
    cluster = scenario.cluster
    names = cluster.names
    islands = [moved(island, names, places) for island in cluster.islands]
    labels = [label for label, island in zip(cluster.labels, islands, strict=False) if island]
    smaller = replace(
        cluster,
        size=len(places),
        serf=min(cluster.serf, len(places) - 1),
        islands=tuple(island for island in islands if island),
        labels=tuple(labels),
    )
    steps = (renamed_step(step, names, places) for step in scenario.steps)
    return replace(scenario, cluster=smaller, steps=tuple(step for step in steps if step is not None))


def renamed_step(step: AnyStep, names: Sequence[str], places: Places) -> AnyStep | None:
    """Renumber a step's members. Returns None if they were all removed."""
    if isinstance(step, Step):
        operations = [renamed_operation(operation, names, places) for operation in step.do]
        do = tuple(operation for operation in operations if operation is not None)
        return replace(step, do=do) if do else None
    if isinstance(step, Wait):
        if not step.until.members:
            return step
        members = moved(step.until.members, names, places)
        return replace(step, until=Goal(f"{members} {step.until.kind}")) if members else None
    members = moved(step.members, names, places)
    return replace(step, members=members) if members else None


def renamed_operation(operation: Operation, names: Sequence[str], places: Places) -> Operation | None:
    """Renumber an operation's members. Returns None if they were all removed, not counting `via` and `by`."""
    parts = {}
    for part in SELECTORS:
        if selector := operation.parts.get(part):
            if part == "GROUPS":
                groups = [moved(group, names, places) for group in selector.split()]
                parts[part] = " ".join(filter(None, groups))
            else:
                ends = [end if ARROW.fullmatch(end) else moved(end, names, places) for end in ARROW.split(selector)]
                parts[part] = "".join(ends) if all(ends) else ""
            if not parts[part] and part not in ("VIA", "BY"):
                return None
    return operation.having(**parts)


def moved(selector: str, names: Sequence[str], places: Places) -> str:
    """Renumber the members in a selector. The result is empty if they were all removed."""
    if CLONE in selector:
        parts = selector.split(",")
        others = ",".join(part for part in parts if CLONE not in part)
        clones = [_moved_clone(part, names, places) for part in parts if CLONE in part]
        return ",".join(filter(None, (moved(others, names, places) if others else "", *clones)))
    if selector == "all":
        return selector
    try:
        selected = select(selector, names)
    except ConfigError:
        return selector  # not a member of the initial cluster
    return numbered(
        sorted(places[number] for number, name in enumerate(names, 1) if name in selected and number in places)
    )


def _moved_clone(name: str, names: Sequence[str], places: Places) -> str:
    """`moot-3~1` becomes `moot-5~1` if the third member is now the fifth. Empty if it is removed."""
    member, clone, number = name.partition(CLONE)
    bare = member.removeprefix("!")
    if bare not in names:
        return name
    place = places.get(names.index(bare) + 1)
    return f"{member.removesuffix(bare)}{names[place - 1]}{clone}{number}" if place else ""
