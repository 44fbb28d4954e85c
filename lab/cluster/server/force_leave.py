"""Finds out what a force-leave or a prune has achieved, as `moot force-leave` does, but for any program."""

from collections.abc import Iterable
from typing import Final, TypeAlias

from msgspec.structs import replace

from moot.http.situations import Situation, explain
from moot.lab.cluster.model import OperationResult
from moot.lab.model import operations as op
from moot.lab.model.errors import Refused
from moot.lab.model.history.records import Record, Seen
from moot.lab.model.interpreter import Interpreter
from moot.lab.model.operations.syntax import format_operation
from moot.lab.model.selectors import original_of
from moot.lab.model.views import Status

Removal: TypeAlias = op.ForceLeave | op.Prune
PATIENCE: Final = 3.0
"""How long the view may take to change, or a live member to refute, in seconds."""


class ForceLeaveWatch:
    """Follows a member in the view of the agent that gets the request. Create it before sending `request`.

    `request` is resolved. Only its agents that list the member are asked; they must have a view. Raises Refused if
    there is no such agent.
    """

    def __init__(self, request: Removal, interpreter: Interpreter) -> None:
        self._subject = original_of(request.member[0])
        views = interpreter.views()
        if views.keys().isdisjoint(request.by):
            raise Refused("none of the selected agents is running")
        others = [name for name in request.by if name in views and original_of(name) != self._subject]
        if not others:
            raise Refused(f"{self._subject} cannot force itself out; `leave {self._subject}` makes it leave")
        listing = [name for name in others if self._subject in views[name]]
        if not listing:
            who = f"{others[0]} does not list" if len(others) == 1 else "no running agent lists"
            raise Refused(f"nothing was sent, because {who} a member {self._subject}")
        self._observer = listing[0]
        self.request: Removal = replace(request, by=(self._observer,))
        self._before = self._now = views[self._observer][self._subject]
        self._is_refuted = False

    def result(self, operation: Removal, faults: list[str]) -> OperationResult:
        """The effect so far. `operation` is the request as the user wrote it."""
        after = "gone" if self._now is Status.NONE else self._now
        summary = f"{self._subject}: {self._before} -> {after}, as {self._observer} sees it"
        return OperationResult(did=format_operation(operation), faults=faults, result=summary, problem=self.problem)

    @property
    def problem(self) -> str:
        """Why the member has not left. Empty if it has."""
        if self._now is Status.NONE or (self._now is Status.LEFT and isinstance(self.request, op.ForceLeave)):
            return ""
        if self._now is Status.ALIVE:
            return f"{self._subject}: {explain(Situation.FORCED)}"
        return f"{self._subject}: it is still {self._now}; check again in a moment"

    def has_settled(self, new_records: Iterable[Record]) -> bool:
        """Take the records since the last call, and return whether the member has left or refuted."""
        for record in new_records:
            if isinstance(record, Seen) and (record.observer, record.subject) == (self._observer, self._subject):
                self._is_refuted = record.status is Status.ALIVE and self._now is not Status.ALIVE
                self._now = record.status
        # A live member is pruned at once, and only then returns.
        may_return = self._now is Status.NONE and self._before is Status.ALIVE
        return self._is_refuted or not (self.problem or may_return)
