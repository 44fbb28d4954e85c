"""Reduces a failing scenario to a minimal one that fails in the same way, like Zeller's ddmin."""

from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from typing import Any, Final

from msgspec.structs import replace

from moot.agent.lab.variations import renamed, renamed_operation
from moot.agent.scenario import AnyStep, Scenario, Step
from moot.gossip.errors import ConfigError
from moot.gossip.faults.operations import Operation
from moot.gossip.record import frozen

SEEDS: Final = 3
"""Shrinking changes how a run unfolds, so each candidate is tried with this many seeds."""


@frozen
class Trial:
    """A scenario to be played with a seed."""

    scenario: Scenario
    seed: int


def smaller_trials(trial: Trial, first_failing: Callable[[Sequence[Trial]], Trial | None]) -> Iterator[Trial]:
    """Yield ever smaller failing trials. `first_failing` runs candidates and returns the first that fails."""
    changed = True
    while changed:
        changed = False
        for reduction in (fewer_steps, fewer_members, fewer_operations, fewer_targets, plainer_cluster, shorter):
            while found := first_failing(_trials(reduction(trial.scenario), trial.seed)):
                trial, changed = found, True
                yield trial


def _trials(scenarios: Iterator[Scenario], seed: int) -> list[Trial]:
    """Pair each scenario with the failing seed first, then with other seeds."""
    candidates = list(scenarios)
    seeds = [seed, *(other for other in range(SEEDS) if other != seed)][:SEEDS]
    return [Trial(scenario, candidate) for candidate in seeds for scenario in candidates]


# reductions: each yields simpler scenarios than the given one, the smallest first


def fewer_steps(scenario: Scenario) -> Iterator[Scenario]:
    """Remove some steps; the rest keep their times."""
    steps = scenario.steps
    if steps:
        yield replace(scenario, steps=())
    for first, last in _chunks(len(steps)):
        rest = list(steps[last:])
        if rest and rest[0].at is None:
            pause = sum(step.after for step in steps[first:last] if step.at is None)
            rest[0] = replace(rest[0], after=round(rest[0].after + pause, 6))
        yield replace(scenario, steps=(*steps[:first], *rest))


def fewer_members(scenario: Scenario) -> Iterator[Scenario]:
    """Remove some members, starting from the end, because the first ones are join targets."""
    size = scenario.cluster.size
    for first, last in _chunks(size):
        kept = [number for number in range(1, size + 1) if not first < number <= last]
        fewer = renamed(scenario, {number: index for index, number in enumerate(kept, 1)})
        if fewer is not None:
            yield fewer


def fewer_operations(scenario: Scenario) -> Iterator[Scenario]:
    """Remove one operation from a step that has several."""
    for index, step in enumerate(scenario.steps):
        if isinstance(step, Step) and len(step.do) > 1:
            for number in range(len(step.do)):
                yield _with_step(scenario, index, replace(step, do=(*step.do[:number], *step.do[number + 1 :])))


def fewer_targets(scenario: Scenario) -> Iterator[Scenario]:
    """Remove one member from an operation's targets, but keep it in the pool."""
    for index, step in enumerate(scenario.steps):
        if isinstance(step, Step):
            for number, operation in enumerate(step.do):
                for less in _narrowed(operation, scenario.cluster.names):
                    do = (*step.do[:number], less, *step.do[number + 1 :])
                    yield _with_step(scenario, index, replace(step, do=do))


def plainer_cluster(scenario: Scenario) -> Iterator[Scenario]:
    """Reset one cluster option to its default."""
    cluster = scenario.cluster
    settings = cluster.settings or {}
    changes: list[dict[str, Any]] = [
        {"snapshots": False},
        {"keys": ()},
        {"labels": ()},
        {"islands": (), "labels": ()},
        {"latency": None},
        *({"settings": {key: settings[key] for key in settings if key != gone} or None} for gone in settings),
    ]
    for change in changes:
        with suppress(ConfigError):  # one setting may need another
            plainer = replace(cluster, **change)
            if plainer != cluster:
                yield replace(scenario, cluster=plainer)


def shorter(scenario: Scenario) -> Iterator[Scenario]:
    """Shorten pauses and faults. Wait timeouts are kept, because they are part of the expectation."""
    for less in _shorter_times(scenario.settle):
        yield replace(scenario, settle=less)
    for index, step in enumerate(scenario.steps):
        for less in _shorter_times(step.after if step.at is None else step.at):
            moved = replace(step, after=less) if step.at is None else replace(step, at=less)
            yield _with_step(scenario, index, moved)
        if isinstance(step, Step) and step.lasts:
            for less in _shorter_times(step.lasts):
                yield _with_step(scenario, index, replace(step, lasts=less))


def _chunks(count: int) -> Iterator[tuple[int, int]]:
    """Index ranges of a list, the last ones first: halves, quarters, down to single items. Never the whole list."""
    size = (count + 1) // 2
    while size >= 1:
        for last in range(count, 0, -size):
            first = max(0, last - size)
            if last - first < count:
                yield first, last
        size //= 2


def _narrowed(operation: Operation, names: Sequence[str]) -> Iterator[Operation]:
    groups = operation.parts.get("GROUPS", "").split()
    for group in groups if len(groups) > 1 else ():
        yield operation.having(GROUPS=" ".join(other for other in groups if other != group))
    unchanged = {number: number for number in range(1, len(names) + 1)}
    with suppress(ConfigError):  # it names members that the pool does not have
        plain = renamed_operation(operation, names, unchanged)
        for gone in unchanged:
            less = renamed_operation(operation, names, {number: number for number in unchanged if number != gone})
            if less is not None and less != plain:
                yield less


def _shorter_times(time: float) -> Iterator[float]:
    half = round(time / 2, 1)
    yield from dict.fromkeys(less for less in (0.0, half, float(int(time))) if less < time)


def _with_step(scenario: Scenario, index: int, step: AnyStep) -> Scenario:
    return replace(scenario, steps=(*scenario.steps[:index], step, *scenario.steps[index + 1 :]))
