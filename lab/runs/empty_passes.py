"""Finds the steps that tested nothing, like the health checks of Hypothesis.

Members need time to notice a fault. So a goal that is met in the instant in which a fault begins says nothing about
that fault, and neither does a run that ends it in that instant. Lenient steps, and so all generated ones, are exempt.
"""

from collections.abc import Iterator
from itertools import pairwise, takewhile
from typing import Final

from msgspec.structs import replace

from moot.gossip.errors import GossipError
from moot.lab.model import operations as op
from moot.lab.model.goals import Goal, format_goal
from moot.lab.model.history import History
from moot.lab.model.history.records import RESOLUTION, STALL_MIN, Command, Life, Record, Waited
from moot.lab.model.operations.faults import changes_of
from moot.lab.model.operations.syntax import format_operation
from moot.lab.model.roster import Roster
from moot.lab.model.scenario import Scenario, Step, Wait, schedule
from moot.lab.model.selectors import ALL
from moot.lab.model.waiting import GoalCheck
from moot.lab.model.walk import walk
from moot.lab.model.world import World
from moot.lab.model.world.epochs import Epochs
from moot.lab.model.world.present import Present
from moot.lab.model.world.processes import Span

ROUNDING: Final = 2 * RESOLUTION
"""Two times that were equal can differ by this much in a history file."""


def empty_pass(scenario: Scenario, history: History, world: World) -> str:
    """A sentence that says why a run tested nothing, and what to write instead. It is empty if all is well."""
    return next(_early_goals(scenario, history), "") or next(_instant_faults(scenario, history, world), "")


def _instant(history: History) -> float:
    """The most seconds between two actions that follow each other at once."""
    return ROUNDING if history.source == "simulator" else STALL_MIN * history.speed


# goals that are met too early


def is_disruption(operation: op.Operation) -> bool:
    """Whether an operation begins a fault, or kills or pauses members."""
    return isinstance(operation, op.Fault | op.Kill | op.Pause) and op.inverse(operation) is not None


def was_met_before(waited: Waited, disruption: op.Operation, history: History) -> bool:
    """Whether a wait began right after a disruption, and its goal was met just before that."""
    records = list(takewhile(lambda record: record is not waited, history.records))
    earliest = waited.at - waited.seconds - _instant(history)
    while records and records[-1].at >= earliest:
        command = records.pop()
        if isinstance(command, Command) and command.operation.verb == disruption.verb:
            while records and _is_during(records[-1], command):
                records.pop()
            return _is_met(waited.goal, replace(history, records=records), command.began)
    return False


def _is_during(record: Record, command: Command) -> bool:
    # In a simulation, the record that ends the previous step can have the same time.
    return record.at >= command.began - ROUNDING and not isinstance(record, Command | Waited)


def _is_met(goal: Goal, history: History, now: float) -> bool:
    world = World.of(history)
    agents = {life.pool_name: life.agent for life in reversed(history.of(Life)) if life.pool_name}
    check = GoalCheck(Present(world, Epochs(world).last, now), history.names, agent_names=agents)
    try:
        return check.is_reached(goal)
    except GossipError:  # a history file can have a goal that does not suit its members
        return False


def _early_goals(scenario: Scenario, history: History) -> Iterator[str]:
    waits = (waited for waited in history.of(Waited) if not waited.is_startup)
    for number, (previous, step) in enumerate(pairwise([None, *scenario.steps]), 1):
        if not isinstance(step, Wait):
            continue
        waited = next(waits, None)  # a cluster that was operated by hand records no waits
        if waited is None or not waited.is_immediate or step.at is not None or step.after:
            continue
        if (
            isinstance(previous, Step)
            and _leaves_disruption(previous)
            and was_met_before(waited, previous.do[-1], history)
        ):
            change = "remove `background` from" if previous.background else 'add `for = "30s"` to'
            yield (
                f"`{format_goal(step.until)}` was met before `{format_operation(previous.do[-1])}` could have an "
                f'effect; {change} step {number - 1} to test the recovery, or add `after = "10s"` to step {number}'
            )


def _leaves_disruption(step: Step) -> bool:
    """Whether a strict step ends with a disruption that outlasts it."""
    is_lasting = step.lasts is None or step.background
    return is_lasting and not step.lenient and bool(step.do) and is_disruption(step.do[-1])


# faults that get no time


def _instant_faults(scenario: Scenario, history: History, world: World) -> Iterator[str]:
    # A real fault that is meant to be brief is no mistake.
    instant = min([_instant(history), *(time / 2 for time in _written_times(scenario) if time)])
    spans = [(Span(span.began, min(span.ended, world.end)), fault) for span, fault in world.faults]
    if all(span.lasts(instant) for span, _ in spans):
        return
    for number, step, part, roster in walk(scenario):
        if not isinstance(part, op.Fault) or not isinstance(step, Step) or step.lenient:
            continue
        # A fault has several spans if another one replaces it for a while.
        own = [span for span, fault in spans if _is_written_as(fault, part, roster)]
        if own and not any(span.lasts(instant) or _covers_work(span, history) for span in own):
            yield (
                f"`{format_operation(part)}` was over as soon as it began; "
                f'give it time, for example with `for = "30s"` in step {number}'
            )


def _written_times(scenario: Scenario) -> Iterator[float]:
    yield scenario.settle
    yield from (step.lasts or 0.0 for step in scenario.steps if isinstance(step, Step))
    yield from (later - earlier for (earlier, _), (later, _) in pairwise(schedule(scenario.steps)))


def _is_written_as(fault: op.Fault, written: op.Fault, roster: Roster) -> bool:
    try:
        return fault in changes_of(roster.resolve(written))
    except GossipError:  # only the run knew the members of a selector such as `leader`
        return op.map_selectors(fault, lambda _: ALL) == op.map_selectors(written, lambda _: ALL)


def _covers_work(span: Span, history: History) -> bool:
    """Whether a request, a start or a wait took some time during a fault, however little."""
    work: list[Command | Waited] = [waited for waited in history.of(Waited) if not waited.is_immediate]
    work += [command for command in history.of(Command) if isinstance(command.operation, op.Lengthy)]
    return any(span.began + ROUNDING < each.at <= span.ended for each in work)
