"""Suggests `background = true` when a step may have failed, or tested nothing, because it had to wait."""

from dataclasses import dataclass
from math import inf
from typing import Final

from moot.lab.checks.results import Result, RunOutcome
from moot.lab.checks.selection import ABOUT_STEPS
from moot.lab.language.keys import without_key
from moot.lab.language.operations import Operation
from moot.lab.language.syntax import format_operation

BRIEF: Final = 0.1
"""A wait of fewer seconds can only explain a missed goal."""


@dataclass
class _Wait:
    operation: Operation
    began: float
    ended: float
    next_step_ended: float = inf

    @property
    def seconds(self) -> float:
        return self.ended - self.began

    def may_explain(self, at: float) -> bool:
        """Whether a time is in the next step, or the operation would still have been running without the wait."""
        return self.began <= at <= max(self.next_step_ended, self.ended + self.seconds)


class EffectWaits:
    """The times, in the session's seconds, during which a scenario has waited for the effect of an operation."""

    def __init__(self) -> None:
        self._waits: list[_Wait] = []

    def add(self, operation: Operation, began: float, ended: float) -> None:
        self._waits.append(_Wait(operation, began, ended))

    def on_step_ended(self, at: float) -> None:
        if self._waits:
            self._waits[-1].next_step_ended = min(at, self._waits[-1].next_step_ended)

    def advice(self, result: Result) -> str:
        """The suggestion, or an empty string."""
        long_waits = [wait for wait in self._waits if wait.seconds >= BRIEF]
        suspects: list[_Wait] = []
        for expect, verdict in result.verdicts:
            if expect.check in ABOUT_STEPS and result.is_failure(expect, verdict):
                waits = self._waits if expect.check == "goals-reached" else long_waits
                suspects += [wait for piece in verdict.evidence for wait in waits if wait.may_explain(piece.at)]
            elif verdict.is_vacuous or expect.check == "steps":
                suspects += long_waits[-1:]
        if not suspects or result.outcome not in (RunOutcome.FAILED, RunOutcome.INCONCLUSIVE):
            return ""
        text = format_operation(without_key(suspects[0].operation))
        return f"`{text}` held up the next step; if they should overlap, give its step `background = true`"
