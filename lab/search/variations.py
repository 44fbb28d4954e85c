"""Rewrites scenarios for searches: renumbers or removes members, and shifts steps."""

from collections.abc import Iterator, Mapping, Sequence
from random import Random
from typing import Final, TypeAlias

from msgspec.structs import replace

from moot.gossip.errors import ConfigError
from moot.lab.model import operations as op
from moot.lab.model.goals import HasStatus
from moot.lab.model.operations import Operation, map_selectors
from moot.lab.model.roster import Roster
from moot.lab.model.scenario import TIME_DIGITS, AnyStep, RandomFaults, Scenario, Step, Wait
from moot.lab.model.selectors import ALL, CLONE, Selector, numbered, original_of, select
from moot.lab.model.spec import ClusterSpec
from moot.lab.runs.nemesis import expand_random_steps

JITTER: Final = 0.25
"""The time between two events becomes longer or shorter by up to this fraction."""
SHIFT: Final = 0.2
"""The maximum random delay added to it, in seconds. This is one gossip round in the lan profile."""
Renumbering: TypeAlias = Mapping[int, int]
"""Maps old member numbers to new ones, counting from 1. Members that are not listed are removed."""


def randomize(scenario: Scenario, seed: int) -> Scenario:
    """Vary a scenario by seed: shuffle the members, shift the steps, and expand random faults into steps."""
    rng = Random(f"{seed}/schedule")
    numbers = range(1, scenario.cluster.size + 1)
    shuffled = renumber(scenario, dict(zip(numbers, rng.sample(numbers, len(numbers)), strict=True)))
    expanded = expand_random_steps(shuffled, seed)
    return replace(expanded, steps=tuple(_shifted(expanded.steps, rng)))


def _shifted(steps: Sequence[AnyStep], rng: Random) -> Iterator[AnyStep]:
    """Vary the times of steps, but keep the order of all steps and undos, and the duration of each fault.

    So only the time in which no undo is pending varies. A step that varies takes all later ones with it.
    """
    previous = last_undo = shift = 0.0  # the first two assume that nothing has to wait
    has_waited = False
    for step in steps:
        due = step.due(0.0, previous)
        idle = due - max(previous, last_undo)
        change = 0.0
        if has_waited and step.at is not None:
            # The wait may have taken all the time until `at`, so none of it is idle, and no undo has come closer.
            last_undo += due - previous
        elif idle >= 0:
            change = round(idle * JITTER * (2 * rng.random() - 1) + SHIFT * rng.random(), 3)
        shift += change
        yield step.with_delay(max(0.0, round(step.delay + (change if step.at is None else shift), TIME_DIGITS)))
        previous = due
        if isinstance(step, Step):
            last_undo = max(last_undo, round(due + (step.lasts or 0.0), TIME_DIGITS))
            has_waited |= any(isinstance(operation, op.Lengthy) for operation in step.do[:-1])
        else:
            has_waited = True


def renumber(scenario: Scenario, mapping: Renumbering) -> Scenario:
    """Renumber a scenario's members, and drop steps that involve only removed members.

    Members can be removed only from a cluster that has one group.
    """
    cluster = scenario.cluster
    renumberer = _Renumberer(cluster, mapping)
    islands = [renumberer.selector(island) for island in cluster.islands]
    smaller = replace(
        cluster,
        groups=cluster.groups if len(mapping) == cluster.size else (replace(cluster.groups[0], size=len(mapping)),),
        islands=tuple(island for island in islands if island),
        labels=tuple(label for label, island in zip(cluster.labels, islands, strict=False) if island),
    )
    steps = [renumberer.step(step) for step in scenario.steps]
    return replace(scenario, cluster=smaller, steps=tuple(step for step in steps if step is not None))


class _Renumberer:
    """Renumbers the steps of one scenario, which must be passed in order, because steps can create members."""

    def __init__(self, cluster: ClusterSpec, mapping: Renumbering) -> None:
        self._roster = Roster(cluster)
        self._numbers = {self._roster.members[old - 1]: new for old, new in mapping.items()}
        """The new number of each member that is kept, keyed by its old name."""

    def step(self, step: AnyStep) -> AnyStep | None:
        """Returns None if the step's members were all removed."""
        match step:
            case Step():
                operations = [self._operation(operation) for operation in step.do]
                kept = tuple(operation for operation in operations if operation is not None)
                return replace(step, do=kept) if kept else None
            case Wait(until=HasStatus() as goal):
                members = self.selector(goal.members)
                return replace(step, until=replace(goal, members=members)) if members else None
            case RandomFaults():
                members = self.selector(step.members)
                return replace(step, members=members) if members else None
            case _:
                return step

    def selector(self, selector: Selector) -> Selector:
        """The result is empty if the selected members were all removed."""
        if selector == ALL:
            return ALL
        try:
            selected = select(selector, self._roster.members)
        except ConfigError:
            return selector  # an address, or a member that the cluster did not start
        numbers = []
        clones = []
        for name in selected:
            number = self._numbers.get(original_of(name))
            if number is not None and CLONE in name:
                clones.append(self._roster.members[number - 1] + name.removeprefix(original_of(name)))
            elif number is not None:
                numbers.append(number)
        return (*numbered(sorted(numbers)), *clones)

    def _operation(self, operation: Operation) -> Operation | None:
        renumbered = map_selectors(operation, self.selector)
        if isinstance(operation, op.Add | op.Clone):
            self._create(operation)
        return _without_removed_members(renumbered)

    def _create(self, operation: op.Add | op.Clone) -> None:
        """Add the members that an operation creates. They keep their order, after the initial members."""
        if isinstance(operation, op.Clone):
            operation = replace(operation, members=select(operation.members, self._roster.members))
        agents = self._roster.new_agents(operation)
        self._roster.add(agents)
        if isinstance(operation, op.Add):
            for agent in agents:
                self._numbers[agent.name] = len(self._numbers) + 1


def _without_removed_members(operation: Operation) -> Operation | None:
    """Repair an operation whose selectors may have become empty. Returns None if it has nothing left to act on."""
    match operation:
        case op.LinkOperation(links=links) | op.Heal(links=op.Links() as links):
            return operation if links.source and links.to else None
        case op.Partition(groups):
            kept = tuple(group for group in groups if group)
            return op.Partition(kept) if kept else None
        case op.Join(members, targets):
            return operation if members and targets else None
        case op.MemberOperation(members):
            return operation if members else None
        case op.ForceLeave(member) | op.Prune(member) if not member:
            return None
        case op.PoolRequest():
            return replace(operation, by=operation.by or ALL)
        case _:
            return operation
