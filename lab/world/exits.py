"""Tells from its exit code and its output whether a process has left, was killed, or ended by itself.

The operation alone does not decide that: a member that panics during `leave 3` has not left.
"""

from collections.abc import Collection
from typing import Final, NamedTuple

from moot.lab.history.crashes import LastOutput
from moot.lab.history.records import Life, LifeEvent

SHELL_OFFSET: Final = 128
"""A shell reports a death by a signal as this plus the signal's number, and many programs imitate that."""
INTERRUPTED: Final = 130
"""The code for Ctrl-C, which a handler of several signals may use for all of them."""


class Exit(NamedTuple):
    """How a process has ended. The defaults describe a simulated one.

    `code` is negative for a signal. `signals` are those that the lab has sent, apart from pauses and resumes, and
    `output` is what the process has written since the last of them.
    """

    code: int | None = None
    signals: Collection[int] = ()
    output: LastOutput | None = None

    @property
    def is_orderly(self) -> bool:
        """Whether the process has finished without an error, or has reacted to a signal in an ordinary way.

        After a signal, it may die of that signal, or exit with 0, 1, 130, the signal's number, or 128 plus that.
        """
        if not self.code:
            return True
        if self.output is not None and self.output.is_fatal:
            return False
        if self.code == 1:  # many programs report an interruption with this code, but also an uncaught exception
            return bool(self.signals) and not (self.output is not None and self.output.has_stack_trace)
        return any(self.code in (-sent, sent, SHELL_OFFSET + sent, INTERRUPTED) for sent in self.signals)

    def record(self, at: float, agent: str, expected: LifeEvent) -> Life:
        """The record for the history. `expected` is what an orderly exit means now: LEFT, KILLED or ENDED."""
        if self.is_orderly and expected is not LifeEvent.ENDED:
            return Life(at, agent, expected, exit_code=self.code if expected is LifeEvent.LEFT else None)
        is_unasked = self.code is not None and self.code < 0 and -self.code not in self.signals
        event = LifeEvent.KILLED if is_unasked else LifeEvent.ENDED
        return Life(at, agent, event, is_unasked=is_unasked, exit_code=self.code, output=self.output)
