"""The result that the caller of an operation gets."""

from collections.abc import Sequence

from msgspec import Struct
from msgspec.structs import replace

from moot.lab.language.operations import Operation
from moot.lab.language.views import Status


class OperationResult(Struct, kw_only=True):
    """The effect of an operation, mostly as text for people. It never contains a gossip key."""

    operation: Operation
    """The operation as it ran: resolved, and for a request, with the member that got it."""
    text: str
    """The text of the operation as it was given."""
    agents: list[str] = []
    """The agents whose processes were affected."""
    faults: list[str] = []
    """All faults that are active now."""
    result: str = ""
    problem: str = ""
    """Why a request that was carried out has missed its aim, as when a member refutes a force-leave."""
    statuses: tuple[Status, Status] | None = None
    """For a force-leave or a prune, the member's status in the sender's view before and after, if it has a view."""
    undo: str = ""
    """What restores the faults and processes from before, if anything can. `and` connects several operations."""
    repair: str = ""
    """For a fault that was already active, and so is its own `undo`: the operation that ends it."""
    notes: list[str] = []
    """Which faults it has replaced, and which were already active."""
    warnings: list[str] = []


def combined(results: Sequence[OperationResult]) -> OperationResult:
    """One result for operations that `and` connects."""
    return replace(
        results[-1],
        text=" and ".join(result.text for result in results),
        agents=list(dict.fromkeys(name for result in results for name in result.agents)),
        undo=" and ".join(result.undo for result in reversed(results) if result.undo),
        repair=" and ".join(result.repair for result in results) if all(each.repair for each in results) else "",
        notes=[note for result in results for note in result.notes],
        warnings=[warning for result in results for warning in result.warnings],
    )
