"""The result that the caller of an operation gets."""

from msgspec import Struct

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
    """The operation that reverts this one, if any."""
    warnings: list[str] = []
