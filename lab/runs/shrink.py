"""Reduces a failing scenario to a minimal one that fails in the same way, like Zeller's ddmin."""

from collections.abc import Callable, Iterator, Sequence
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from moot.gossip.errors import ConfigError
from moot.lab.checks.timeline import Timeline
from moot.lab.checks.verdicts import Evidence, Outcome
from moot.lab.model.history import Command, History
from moot.lab.model.operations import PROCESS_VERBS, Operation
from moot.lab.model.scenario import AnyStep, Expect, Goal, Scenario, Step
from moot.lab.model.selectors import select
from moot.lab.runs.results import Trial
from moot.lab.runs.simulation import run_trial
from moot.lab.runs.variations import renumber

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
    """The kinds of faults active when the violation occurred. `down` means an exited agent, `stop` a paused one."""
    cause: tuple[str, ...] = ()
    """The operations that a failed wait depends on, such as `kill` for the goal `3 failed`. Shrinking keeps them."""

    def is_like(self, other: "Finding") -> bool:
        """Whether another run went wrong in the same way, and not just because more faults were active."""
        if self.check == CRASH:
            return other.check == CRASH and self.summary == other.summary
        return (self.expect, self.cause) == (other.expect, other.cause) and other.faults <= self.faults


def findings(scenario: Scenario, seed: int) -> tuple[Finding, ...]:
    """Simulate a scenario and return its violations."""
    result = run_trial(Trial(scenario, seed))
    if result.crashed:
        summary, _, message = result.error.splitlines()[0].partition(": ")
        return (Finding(CRASH, summary, message),)
    results = []
    for expect, verdict in result.verdicts:
        if verdict.outcome is Outcome.VIOLATED and expect.verdict == "holds":
            first = verdict.evidence[0] if verdict.evidence else Evidence(0.0, "")
            faults = _active_faults(Timeline(result.history), first.at)
            cause = _cause(result.history, first, faults) if expect.check == "reached" else ()
            results.append(Finding(expect.check, verdict.summary, first.text, expect, faults, cause))
    return tuple(results)


def _active_faults(run: Timeline, at: float) -> frozenset[str]:
    kinds = {fault.split()[0] for span, fault in run.faults if span.began <= at < span.ended}
    if any(span.began <= at < span.ended for stops in run.stops.values() for span in stops):
        kinds.add("stop")
    if any(life.ended <= at and not run.life_at(life.agent, at) for life in run.lifetimes):
        kinds.add("down")
    return frozenset(kinds)


def _cause(history: History, failed_wait: Evidence, faults: frozenset[str]) -> tuple[str, ...]:
    """Compute `Finding.cause` from the operations on the goal's members, or from joins if the goal names none."""
    text = failed_wait.text.partition(":")[0]
    if text == "ready":
        return ()
    goal = Goal(text)
    verbs = [goal.kind, *(sorted(faults) if goal.kind == "groups" else ())]
    for command in history.of(Command):
        if command.at > failed_wait.at:
            break
        operation = Operation(command.operation)
        if not goal.members:
            verbs += ["join"] * (operation.verb == "join")
        elif operation.verb in (*PROCESS_VERBS, "force-leave", "prune"):
            members = operation.parts.get("MEMBER") or operation.parts["MEMBERS"]
            if _overlap(members, goal.members, history.names):
                verbs.append(operation.verb)
    return tuple(verbs)


def _overlap(first: str, second: str, names: list[str]) -> bool:
    try:
        return not set(select(first, names)).isdisjoint(select(second, names))
    except ConfigError:
        return first == second


def smaller_trials(trial: Trial, first_failing: Callable[[Sequence[Trial]], Trial | None]) -> Iterator[Trial]:
    """Yield successively smaller failing trials. `first_failing` runs candidates and returns the first that fails."""
    changed = True
    while changed:
        changed = False
        for reduction in (fewer_steps, fewer_members, fewer_operations, shorter):
            while found := first_failing(_trials(reduction(trial.scenario), trial.seed)):
                trial, changed = found, True
                yield trial


def _trials(scenarios: Iterator[Scenario], seed: int) -> list[Trial]:
    """Pair each scenario with the failing seed first, then with other seeds."""
    candidates = list(scenarios)
    seeds = [seed, *(other for other in range(SEEDS) if other != seed)][:SEEDS]
    return [Trial(scenario, candidate) for candidate in seeds for scenario in candidates]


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
