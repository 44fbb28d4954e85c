"""Rewrites scenarios for searches: renumbers or removes members, shifts steps, and expands random faults."""

from collections.abc import Mapping, Sequence
from random import Random
from typing import Final, TypeAlias

from msgspec.structs import replace

from moot.gossip.errors import ConfigError
from moot.lab.model.operations import ARROW, SELECTORS, Operation
from moot.lab.model.scenario import AnyStep, Goal, RandomFaults, Scenario, Step, Wait
from moot.lab.model.selectors import CLONE, numbered, select
from moot.lab.runs.nemesis import draw

JITTER: Final = 0.25
"""A step's delay becomes longer or shorter by up to this fraction."""
SHIFT: Final = 0.2
"""The maximum random delay added to every step, in seconds. This is one gossip round in the lan profile."""
Renumbering: TypeAlias = Mapping[int, int]
"""Maps old member numbers to new ones, counting from 1. Members that are not listed are removed."""


def randomize(scenario: Scenario, seed: int) -> Scenario:
    """Vary a scenario by seed: shuffle the members, shift the steps, and expand random faults into steps."""
    rng = Random(f"{seed}/schedule")
    numbers = range(1, scenario.cluster.size + 1)
    shuffled = renumber(scenario, dict(zip(numbers, rng.sample(numbers, len(numbers)), strict=True)))
    steps: list[AnyStep] = [_shifted(step, rng) for step in shuffled.steps]
    return expand_random_steps(replace(shuffled, steps=tuple(steps)), seed)


def expand_random_steps(scenario: Scenario, seed: int, names: Sequence[str] = ()) -> Scenario:
    """Replace a scenario's random faults with the concrete steps that the seed generates.

    If `names` is given, the faults target these members instead of the scenario's own.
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


def renumber(scenario: Scenario, mapping: Renumbering) -> Scenario:
    """Renumber a scenario's members, and drop steps that involve only removed members."""
    cluster = scenario.cluster
    names = cluster.names
    islands = [renumber_selector(island, names, mapping) for island in cluster.islands]
    labels = [label for label, island in zip(cluster.labels, islands, strict=False) if island]
    smaller = replace(
        cluster,
        size=len(mapping),
        serf=min(cluster.serf, len(mapping) - 1),
        islands=tuple(island for island in islands if island),
        labels=tuple(labels),
    )
    steps = (_renumber_step(step, names, mapping) for step in scenario.steps)
    return replace(scenario, cluster=smaller, steps=tuple(step for step in steps if step is not None))


def _renumber_step(step: AnyStep, names: Sequence[str], mapping: Renumbering) -> AnyStep | None:
    """Renumber a step's members. Returns None if they were all removed."""
    if isinstance(step, Step):
        operations = [_renumber_operation(operation, names, mapping) for operation in step.do]
        do = tuple(operation for operation in operations if operation is not None)
        return replace(step, do=do) if do else None
    if isinstance(step, Wait):
        if not step.until.members:
            return step
        members = renumber_selector(step.until.members, names, mapping)
        return replace(step, until=Goal(f"{members} {step.until.kind}")) if members else None
    members = renumber_selector(step.members, names, mapping)
    return replace(step, members=members) if members else None


def _renumber_operation(operation: Operation, names: Sequence[str], mapping: Renumbering) -> Operation | None:
    """Renumber an operation's members. Returns None if a selector other than `via` or `by` becomes empty."""
    parts = {}
    for part in SELECTORS:
        if selector := operation.parts.get(part):
            if part == "GROUPS":
                groups = [renumber_selector(group, names, mapping) for group in selector.split()]
                parts[part] = " ".join(filter(None, groups))
            else:
                ends = [
                    end if ARROW.fullmatch(end) else renumber_selector(end, names, mapping)
                    for end in ARROW.split(selector)
                ]
                parts[part] = "".join(ends) if all(ends) else ""
            if not parts[part] and part not in ("VIA", "BY"):
                return None
    return operation.with_parts(**parts)


def renumber_selector(selector: str, names: Sequence[str], mapping: Renumbering) -> str:
    """Renumber the members in a selector. The result is empty if they were all removed."""
    if CLONE in selector:
        parts = selector.split(",")
        others = ",".join(part for part in parts if CLONE not in part)
        clones = [_renumber_clone(part, names, mapping) for part in parts if CLONE in part]
        return ",".join(filter(None, (renumber_selector(others, names, mapping) if others else "", *clones)))
    if selector == "all":
        return selector
    try:
        selected = select(selector, names)
    except ConfigError:
        return selector  # not a member of the initial cluster
    return numbered(
        sorted(mapping[number] for number, name in enumerate(names, 1) if name in selected and number in mapping)
    )


def _renumber_clone(name: str, names: Sequence[str], mapping: Renumbering) -> str:
    """Renumber a clone: `moot-3~2` becomes `moot-5~2` if member 3 is now 5. Empty if the member was removed."""
    member, clone, number = name.partition(CLONE)
    bare = member.removeprefix("!")
    if bare not in names:
        return name
    new_number = mapping.get(names.index(bare) + 1)
    return f"{member.removesuffix(bare)}{names[new_number - 1]}{clone}{number}" if new_number else ""
