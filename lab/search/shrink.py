"""Reduces a failing scenario to a minimal one that fails in the same way, like Zeller's ddmin."""

from collections.abc import Callable, Iterator, Sequence
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from moot.gossip.errors import ConfigError
from moot.lab.checks.timeline import Timeline
from moot.lab.checks.verdicts import Evidence, Outcome
from moot.lab.model import operations as op
from moot.lab.model.goals import Groups, HasStatus
from moot.lab.model.history import History
from moot.lab.model.history.records import Command, Waited
from moot.lab.model.scenario import AnyStep, Expect, Scenario, Step
from moot.lab.runs import scenario_file
from moot.lab.runs.results import Result, Trial
from moot.lab.search.variations import renumber

SEEDS: Final = 3
"""Shrinking changes how a run unfolds, so each candidate is tried with this many seeds."""
CRASH: Final = "crash"
"""The value of `Finding.check` when the engine raised an exception."""


class Finding(Struct, frozen=True):
    """A violated expectation, or an exception in the engine."""

    check: str
    summary: str
    evidence: str
    expect: Expect | None = None
    faults: frozenset[str] = frozenset()
    """The kinds of faults active when the violation occurred. `down` means an exited agent, `pause` a paused one."""
    cause: tuple[str, ...] = ()
    """For a failed wait, its kind of goal and the verbs that the goal depends on, such as `failed` and `kill`.

    Shrinking must keep them, because a wait for `3 failed` also fails, trivially, if member 3 is never killed.
    """

    def is_like(self, other: "Finding") -> bool:
        """Whether another run went wrong in the same way, and not just because more faults were active."""
        if self.check == CRASH:
            return other.check == self.check and self.summary == other.summary
        return (self.expect, self.cause) == (other.expect, other.cause) and other.faults <= self.faults


def findings(result: Result) -> tuple[Finding, ...]:
    """The violations in a simulated run."""
    if result.crash:
        return (Finding(CRASH, result.crash.where, result.crash.message),)
    found = []
    for expect, verdict in result.verdicts:
        if verdict.outcome is Outcome.VIOLATED and expect.verdict == "holds":
            first = verdict.evidence[0] if verdict.evidence else Evidence(0.0, "")
            faults = _active_faults(Timeline(result.history), first.at)
            cause = _cause(result.history, first.record, faults) if isinstance(first.record, Waited) else ()
            found.append(Finding(expect.name, verdict.summary, first.text, expect, faults, cause))
    return tuple(found)


def _active_faults(run: Timeline, at: float) -> frozenset[str]:
    kinds = {fault.verb for fault in run.faults_at(at)}
    if any(pause.covers(at) for pauses in run.pauses.values() for pause in pauses):
        kinds.add("pause")
    if any(life.ended <= at and not run.life_at(life.agent, at) for life in run.lifetimes):
        kinds.add("down")
    return frozenset(kinds)


def _cause(history: History, failed: Waited, faults: frozenset[str]) -> tuple[str, ...]:
    """Compute `Finding.cause` from the operations on the goal's members, or from joins if the goal names none."""
    if failed.is_startup:
        return ()
    operations = [command.operation for command in history.of(Command) if command.at <= failed.at]
    joins = [operation.verb for operation in operations if isinstance(operation, op.Join)]
    match failed.goal:
        case HasStatus(members, status):
            relevant = [operation for operation in operations if set(members).intersection(_subjects(operation))]
            return (status.value, *(operation.verb for operation in relevant))
        case Groups():
            return ("groups", *sorted(faults), *joins)
        case _:
            return ("agreed", *joins)


def _subjects(operation: op.Operation) -> Sequence[str]:
    """The members whose status an operation changes directly."""
    match operation:
        case op.Kill() | op.Pause() | op.Resume() | op.Leave() | op.StartOperation():
            return operation.members
        case op.ForceLeave(member) | op.Prune(member):
            return member
        case _:
            return ()


def smaller_trials(trial: Trial, first_failing: Callable[[Sequence[Trial]], Trial | None]) -> Iterator[Trial]:
    """Yield successively smaller failing trials. `first_failing` runs candidates and returns the first that fails."""
    changed = True
    while changed:
        changed = False
        for reduction in (fewer_steps, fewer_members, fewer_operations, shorter):
            while found := first_failing(_trials(reduction(trial.scenario), trial.seed)):
                trial = found
                changed = True
                yield trial


def _trials(scenarios: Iterator[Scenario], seed: int) -> list[Trial]:
    """Pair each valid scenario with the failing seed first, then with other seeds."""
    candidates = [scenario for scenario in scenarios if _is_valid(scenario)]
    seeds = [seed, *(other for other in range(SEEDS) if other != seed)][:SEEDS]
    return [Trial(scenario, candidate) for candidate in seeds for scenario in candidates]


def _is_valid(scenario: Scenario) -> bool:
    """A reduction can make a scenario invalid, for example by removing the `add` that a later step depends on."""
    try:
        scenario_file.check(scenario)
    except ConfigError:
        return False
    return True


# reductions: each yields simpler versions of a scenario, smallest first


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
    """Remove some members, starting with the highest numbers, because the lowest are used as join targets."""
    if len(scenario.cluster.groups) > 1:
        return  # the members' names and programs depend on their groups
    size = scenario.cluster.size
    for first, last in _chunks(size):
        kept = [number for number in range(1, size + 1) if not first < number <= last]
        yield renumber(scenario, {number: index for index, number in enumerate(kept, 1)})


def fewer_operations(scenario: Scenario) -> Iterator[Scenario]:
    """Remove one operation from a step that has several."""
    for index, step in enumerate(scenario.steps):
        if isinstance(step, Step) and len(step.do) > 1:
            for number in range(len(step.do)):
                yield _with_step(scenario, index, replace(step, do=(*step.do[:number], *step.do[number + 1 :])))


def shorter(scenario: Scenario) -> Iterator[Scenario]:
    """Shorten delays and fault durations. Wait timeouts are kept, because they are part of the expectation."""
    for less in _shorter_times(scenario.settle):
        yield replace(scenario, settle=less)
    for index, step in enumerate(scenario.steps):
        for less in _shorter_times(step.delay):
            yield _with_step(scenario, index, step.with_delay(less))
        if isinstance(step, Step) and step.lasts:
            for less in _shorter_times(step.lasts):
                yield _with_step(scenario, index, replace(step, lasts=less))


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
