"""The operations that live pages have run, and their undos."""

from itertools import count
from typing import Final

from moot.lab.interpreter.injections import Injection
from moot.lab.interpreter.result import OperationResult
from moot.lab.language.operations import Clear, Operation
from moot.lab.language.undo import Overwrite, is_repair
from moot.lab.supervisor.supervisor import Supervisor

ACTIONS_MAX: Final = 200
"""How many of the latest actions can be undone, for all pages together."""


class Actions:
    """Gives each operation that can be undone a number, by which its page refers to it."""

    def __init__(self, supervisor: Supervisor) -> None:
        self._supervisor = supervisor
        self._undoable = supervisor.undoable
        self._injections: dict[int, Injection] = {}
        self._numbers = count(1)

    async def do(self, operation: Operation) -> tuple[OperationResult, int | None]:
        """Run an operation. Returns its result, and its number if it has an undo. Raises MootError."""
        number = None

        def note(overwrite: Overwrite) -> None:
            nonlocal number
            if overwrite.before or is_repair(operation) or isinstance(operation, Clear):
                number = next(self._numbers)
                self._injections[number] = self._undoable.add(overwrite)
            else:
                self._undoable.keep(overwrite)
            if len(self._injections) > ACTIONS_MAX:
                self._forget(next(iter(self._injections)))

        result = await self._supervisor.do(operation, on_overwrite=note)
        return result, number

    def steps(self, number: int) -> list[Operation]:
        """The operations that would undo what is left of an action. If nothing is, the action is forgotten."""
        if number not in self._injections:
            return []
        steps = self._undoable.steps(self._injections[number], self._supervisor.interpreter.changes())
        if not steps:
            self._forget(number)
        return steps

    async def undo(self, number: int) -> list[Operation]:
        """Run the `steps` of an action, and return them. Raises MootError."""
        if steps := self.steps(number):
            self._undoable.remove(self._injections.pop(number), self._supervisor.interpreter.changes())
        for step in steps:
            await self._supervisor.do(step, on_overwrite=lambda _: None)  # earlier actions get their places back
        return steps

    def _forget(self, number: int) -> None:
        self._undoable.forget(self._injections.pop(number))
