"""Proposes smaller scenarios that may fail in the same way. `findings` decides which to run, and how often."""

from collections.abc import Callable, Iterator, Sequence
from typing import NamedTuple

from msgspec.structs import replace

from moot.common.errors import ConfigError, MootError
from moot.lab.language import operations as op
from moot.lab.language.operations import Operation
from moot.lab.language.roster import Roster
from moot.lab.language.scenario import TIME_DIGITS, AnyStep, Scenario, Step, Wait, schedule
from moot.lab.language.selectors import CLONE, original_of
from moot.lab.programs.recipe.file import load_recipe
from moot.lab.runs import scenario_file
from moot.lab.runs.predicted_state import PredictedState
from moot.lab.runs.recipes import recipes_of
from moot.lab.search.cases import GOSSIP_WAIT, SIZE_MIN
from moot.lab.search.failures import Failure
from moot.lab.search.variations import names_members_in_text, renumber


class Size(NamedTuple):
    """Sizes compare in the order of these fields."""

    operations: int
    members: int
    steps: int
    seconds: float

    @classmethod
    def of(cls, scenario: Scenario) -> Size:
        operations = sum(len(step.do) for step in scenario.steps if isinstance(step, Step))
        return cls(operations, scenario.cluster.size, len(scenario.steps), scenario.least_seconds)


def guesses(scenario: Scenario, failure: Failure, formed_at: float) -> Iterator[Scenario]:
    """The smaller scenarios that a failed run suggests, smallest first. Its steps began at `formed_at`.

    They omit the steps that came too late to matter, and those that concern other members. If moot-1 has been wrong
    about moot-3 since 40 s, the first guess keeps only the steps on moot-3 up to then, and those that affect all
    members, such as partitions and heals.
    """
    timely = [
        index
        for index, (earliest, step) in enumerate(schedule(scenario.steps))
        if formed_at + earliest <= failure.since or _is_repair(step)
    ]
    symptom = failure.symptom
    involved = [{symptom.subject}, {symptom.subject, symptom.observer}] if symptom else []
    choices = [[index for index in timely if _concerns(scenario, index, members)] for members in involved]
    return _worth_trying(scenario, (_keeping(scenario, indexes) for indexes in [*choices, timely]))


def reductions(scenario: Scenario, *, thorough: bool) -> Iterator[Scenario]:
    """Scenarios with a part removed, as in Zeller's ddmin. `thorough` adds many that are only slightly smaller."""
    kinds: list[Callable[[Scenario], Iterator[Scenario]]] = [fewer_steps, fewer_operations]
    kinds += [fewer_members, shorter] if thorough else [without_bystanders]
    return _worth_trying(scenario, (smaller for kind in kinds for smaller in kind(scenario)))


def _worth_trying(original: Scenario, candidates: Iterator[Scenario]) -> Iterator[Scenario]:
    """Yield the candidates that are valid, and smaller than the original.

    If the original could be a generated case, they must obey the same rules. Otherwise shrinking could remove the
    `heal` after a partition, and the views would then disagree without any bug.
    """
    follows_rules = _tidied(original) == original
    for candidate in candidates:
        tidied = _tidied(candidate) if follows_rules else candidate
        if tidied is not None and Size.of(tidied) < Size.of(original) and _is_valid(tidied):
            yield tidied


def _tidied(scenario: Scenario) -> Scenario | None:
    """Drop the steps that make no sense. Returns None if a fault remains, or if a case would not have such steps."""
    predicted = PredictedState(scenario.cluster.names)
    kept = []
    for index, step in enumerate(scenario.steps):
        if not (isinstance(step, Step) and step.allow_failure and step.lasts is None and len(step.do) == 1):
            return None
        operation = _resolved(scenario, step.do[0])
        if predicted.allows(operation):
            predicted.apply(operation)
            kept.append(index)
    return None if predicted.ending() else _keeping(scenario, kept)


def _resolved(scenario: Scenario, operation: Operation) -> Operation:
    """An operation on a member that a step creates, or that cannot run, is returned as it is."""
    try:
        return Roster(scenario.cluster).resolve(operation)
    except MootError:
        return operation


def _is_repair(step: AnyStep) -> bool:
    match step:
        case Step(do=[op.Heal() | op.Clear() | op.Resume()]):
            return True
        case Step(do=[op.Kill([name])]):
            return CLONE in name
        case _:
            return False


def _concerns(scenario: Scenario, index: int, members: set[str]) -> bool:
    """Whether a step can affect one of these members directly. A partition affects all."""
    step = scenario.steps[index]
    if not isinstance(step, Step):
        return True
    for operation in step.do:
        names = set(map(original_of, op.names_in(_resolved(scenario, operation))))
        if not names or isinstance(operation, op.Partition) or not names.isdisjoint(members):
            return True
    return False


def _is_valid(scenario: Scenario) -> bool:
    """A reduction can make a scenario invalid, for example by removing the `add` that a later step depends on."""
    try:
        scenario_file.check(scenario)
    except ConfigError:
        return False
    return True


def _keeping(scenario: Scenario, indexes: Sequence[int]) -> Scenario:
    """Keep the steps with these indexes. The time of a removed step is added to the next one that is kept.

    If steps run at 10 s, 15 s and 30 s, and the second is removed, the third still runs at 30 s. A wait for a value
    stays if a later operation selects by that value, because `kill role=leader` tests nothing without a leader.
    """
    steps: list[AnyStep] = []
    waits = []
    for index, step in enumerate(scenario.steps):
        waits.append(step.after)
        if index in indexes or _is_needed_wait(scenario, index, indexes):
            wait = round(sum(waits), TIME_DIGITS) if steps else waits[0]
            steps.append(step if step.at is not None else step.with_delay(wait))
            waits = []
        else:
            waits.append(step.duration)
    return replace(scenario, steps=tuple(steps))


def _is_needed_wait(scenario: Scenario, index: int, kept: Sequence[int]) -> bool:
    """Whether a step waits for a value by which a later operation, of those that are kept, selects its members."""
    wait = scenario.steps[index]
    later = (scenario.steps[other] for other in kept if other > index)
    selected = (name for step in later if isinstance(step, Step) for name in step.needed_values)
    return isinstance(wait, Wait) and any(name in wait.needed_values for name in selected)


# reductions: each yields simpler versions of a scenario, smallest first


def fewer_steps(scenario: Scenario) -> Iterator[Scenario]:
    count = len(scenario.steps)
    if count == 1:
        yield replace(scenario, steps=())
    for first, last in _chunks(count):
        yield _keeping(scenario, [*range(first), *range(last, count)])


def without_bystanders(scenario: Scenario) -> Iterator[Scenario]:
    """Remove the last members that no step names, as long as the cluster stays large enough to have a majority."""
    cluster = scenario.cluster
    operations = [operation for step in scenario.steps if isinstance(step, Step) for operation in step.do]
    named = {original_of(name) for operation in operations for name in op.names_in(_resolved(scenario, operation))}
    bystanders = [number for number, name in enumerate(cluster.names[: cluster.size], 1) if name not in named]
    smaller = [size for size in range(SIZE_MIN, cluster.size) if _can_have(scenario, size)]
    if smaller and (count := cluster.size - smaller[-1]) <= len(bystanders) and _can_lose_members(scenario):
        kept = [number for number in range(1, cluster.size + 1) if number not in bystanders[-count:]]
        yield renumber(scenario, {number: index for index, number in enumerate(kept, 1)})


def _can_have(scenario: Scenario, size: int) -> bool:
    return all(load_recipe(program).allows_size(size) for program in recipes_of(scenario))


def fewer_members(scenario: Scenario) -> Iterator[Scenario]:
    """Remove some members, starting with the highest numbers, because the lowest are used as join targets."""
    if not _can_lose_members(scenario):
        return
    size = scenario.cluster.size
    for first, last in _chunks(size):
        kept = [number for number in range(1, size + 1) if not first < number <= last]
        yield renumber(scenario, {number: index for index, number in enumerate(kept, 1)})


def _can_lose_members(scenario: Scenario) -> bool:
    """With several groups, the members' names and programs depend on their numbers."""
    return len(scenario.cluster.groups) == 1 and not names_members_in_text(scenario)


def fewer_operations(scenario: Scenario) -> Iterator[Scenario]:
    """Remove one operation from a step that has several."""
    for index, step in enumerate(scenario.steps):
        if isinstance(step, Step) and len(step.do) > 1:
            for number in range(len(step.do)):
                yield _with_step(scenario, index, replace(step, do=(*step.do[:number], *step.do[number + 1 :])))


def shorter(scenario: Scenario) -> Iterator[Scenario]:
    """Shorten delays and fault durations. Each `within` is kept, because it decides whether a run fails."""
    for less in _shorter_times(scenario.settle):
        yield replace(scenario, settle=less)
    for index, step in enumerate(scenario.steps):
        follows_start = index > 0 and _starts_member(scenario.steps[index - 1])
        for less in _shorter_times(step.delay):
            if not follows_start or less >= GOSSIP_WAIT[0]:  # a new process needs time to join
                yield _with_step(scenario, index, step.with_delay(less))
        if isinstance(step, Step) and step.lasts:
            for less in _shorter_times(step.lasts):
                yield _with_step(scenario, index, replace(step, lasts=less))


def _starts_member(step: AnyStep) -> bool:
    return isinstance(step, Step) and any(isinstance(operation, op.StartOperation) for operation in step.do)


def _chunks(count: int) -> Iterator[tuple[int, int]]:
    """Yield index ranges for a list's halves, quarters and so on, down to single items. Each pass runs backwards."""
    size = (count + 1) // 2
    while size >= 1:
        for last in range(count, 0, -size):
            first = max(0, last - size)
            if last - first < count:
                yield first, last
        size //= 2


def _shorter_times(time: float) -> Iterator[float]:
    half = round(time / 2, 1)
    yield from dict.fromkeys(less for less in (0.0, half, float(int(time))) if less < time)


def _with_step(scenario: Scenario, index: int, step: AnyStep) -> Scenario:
    return replace(scenario, steps=(*scenario.steps[:index], step, *scenario.steps[index + 1 :]))
