"""Finds the repairs that ended nothing, while a fault or a pause went on until the end, or until a clean-up.

`slow 4 off` after `slow 3 2s` is a mistake, but the same step can be a harmless clean-up. So it is never refused, and
never fails a run. A run that passes names it, and a run is inconclusive if it can hardly have been a clean-up.
"""

from bisect import bisect_left
from collections.abc import Iterator, Sequence
from contextlib import suppress
from math import inf
from operator import attrgetter
from typing import NamedTuple

from moot.common.errors import MootError
from moot.lab.checks.ineffective_steps import ROUNDING
from moot.lab.history.history import History
from moot.lab.history.records import Command, Waited
from moot.lab.language import operations as op
from moot.lab.language.faults import place_of
from moot.lab.language.scenario import Scenario, Step
from moot.lab.language.syntax import format_operation
from moot.lab.language.undo import is_repair, overwrite_of
from moot.lab.language.walk import walk
from moot.lab.world.epochs import Trouble
from moot.lab.world.processes import Span
from moot.lab.world.world import World


class MissedRepair(NamedTuple):
    text: str
    is_mistake: bool


def missed_repairs(scenario: Scenario, history: History, world: World) -> Iterator[MissedRepair]:
    """Yield the repairs that missed, in their order."""
    troubles: list[tuple[Span, Trouble]] = list(world.faults)
    troubles += [(span, op.Pause((each.agent,))) for each in world.processes for span in each.pauses]
    clean_ups = [each for each in world.commands if each.operation in (op.Clear(), op.Heal())]
    lasting = [
        (span, trouble) for span, trouble in troubles if span.ended == inf or _is_during(span.ended, clean_ups)
    ]
    if not lasting:
        return
    ends = sorted([inf, *(span.ended for span, _ in troubles)])
    last_wait = max((waited.at - waited.seconds for waited in history.of(Waited)), default=-inf)
    required = set(_required_repairs(scenario))
    for command in world.commands:
        repair, since = command.operation, command.began - ROUNDING
        if command.error or not is_repair(repair) or ends[bisect_left(ends, since)] <= command.at + ROUNDING:
            continue
        left = [
            trouble
            for span, trouble in lasting
            if span.began <= command.at < span.ended - world.shortest and not _ends(repair, trouble)
        ]
        matched = [span for span, each in troubles if left and span.began <= command.at and _ends(repair, each)]
        if not left or any(since <= span.ended < inf for span in matched):  # a resume is reported a little later
            continue
        meant = _meant_for(repair, left, is_awaited=last_wait + ROUNDING >= command.at)
        missed = format_operation((meant or left)[-1])
        text = f"`{format_operation(repair)}` ended nothing, and `{missed}` went on"
        yield MissedRepair(text, is_mistake=bool(meant) and not matched and repair in required)


def _is_during(at: float, commands: Sequence[Command]) -> bool:
    """Whether one of some commands, which are in order, was running at a time."""
    index = bisect_left(commands, at - ROUNDING, key=attrgetter("at"))
    return index < len(commands) and commands[index].began - ROUNDING <= at


def _ends(repair: op.Operation, trouble: Trouble) -> bool:
    return place_of(trouble) in overwrite_of(repair, [trouble]).after


def _meant_for(repair: op.Operation, left: Sequence[Trouble], *, is_awaited: bool) -> list[Trouble]:
    """The troubles that the author of a repair has probably tried to end. `is_awaited` says that a wait follows."""
    if repair == op.Heal():  # the usual clean-up at the end
        return [trouble for trouble in left if is_awaited and isinstance(trouble, op.Pause)]
    if same_members := [trouble for trouble in left if op.names_in(trouble) == op.names_in(repair) != []]:
        return same_members
    if isinstance(repair, op.Heal):  # a loss or a delay often lasts on purpose
        return [trouble for trouble in left if isinstance(trouble, op.Cut | op.Partition | op.Reject)]
    return [trouble for trouble in left if type(op.inverse(trouble)) is type(repair)]


def _required_repairs(scenario: Scenario) -> Iterator[op.Operation]:
    """The repairs in steps without `allow_failure`, resolved."""
    for _, step, part, roster in walk(scenario):
        if isinstance(step, Step) and not step.allow_failure and isinstance(part, op.Operation) and is_repair(part):
            with suppress(MootError):
                yield roster.resolve(part)
