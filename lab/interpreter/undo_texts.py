"""What the result of an operation says about its undo, and about the faults that it has replaced or missed."""

from collections.abc import Iterable, Sequence
from typing import Final

from msgspec.structs import replace

from moot.common.text import abridged
from moot.lab.interpreter.result import OperationResult
from moot.lab.language import operations as op
from moot.lab.language.faults import Change
from moot.lab.language.operations import Operation
from moot.lab.language.selectors import ALL, Selector, selector_for
from moot.lab.language.syntax import format_operation, format_operations
from moot.lab.language.undo import Overwrite, is_repair

LISTED_MAX: Final = 4
"""How many operations a message names."""


def with_undo(
    result: OperationResult, given: Operation, overwrite: Overwrite, active: Sequence[Change], names: Sequence[str]
) -> OperationResult:
    """Complete a result. `given` has the user's selectors, and `active` and `names` describe the cluster by now."""
    written = set(result.agents if isinstance(given, op.Add) else op.names_in(given))

    def short(members: Selector) -> Selector:
        return members if written.issuperset(members) else selector_for(members, names)

    def text(steps: Iterable[Operation]) -> str:
        return format_operations([op.map_selectors(step, short) for step in steps])

    steps, inverse = overwrite.undo(), op.inverse(result.operation)
    if isinstance(given, op.Kill | op.Leave | op.Pause) and given.members == ALL:
        steps = [replace(step, members=ALL) for step in steps]  # which is not refused once one member is back
    pairs = [(old, new) for place, old in overwrite.before.items() if old and (new := overwrite.after[place])]
    notes = {
        "already active": listed(old for old, new in pairs if old == new),
        "this replaces": listed(old for old, new in pairs if old != new),
    }
    result = replace(result, undo=text(steps), notes=[f"{label}: {each}" for label, each in notes.items() if each])
    if inverse and not steps:  # programs pass a fault's undo back, so it must not be empty
        return replace(result, undo=text([result.operation]), repair=text([inverse]))
    if is_repair(result.operation) and not steps:
        lasting = [change for change in active if not isinstance(change, op.Kill)]
        if repairs := [each for each in map(op.inverse, lasting) if each]:
            repairs.sort(key=lambda each: each.verb != given.verb)
            warning = f"this ended nothing. Use `clear` to end all faults, or: {listed(repairs)}"
            return replace(result, warnings=[warning])
    return result


def listed(operations: Iterable[Operation]) -> str:
    """The first few operations, for a message."""
    return ", ".join(abridged([f"`{format_operation(each)}`" for each in operations], LISTED_MAX))
