"""An exit is judged by what happened, whichever operation has caused it."""

from signal import SIGINT, SIGKILL, SIGSEGV, SIGTERM

import pytest

from moot.lab.history.crashes import last_output
from moot.lab.history.records import LifeEvent
from moot.lab.world.exits import Exit
from tests.support.runs import history, outcome

PYTHON = 'Traceback (most recent call last):\n  File "service.py", line 3, in stop\n    close()\n'
NODE = "TypeError: close is not a function\n    at stop (service.js:3:5)\nNode.js v20.0.0"


@pytest.mark.parametrize("expected", [LifeEvent.KILLED, LifeEvent.LEFT])
@pytest.mark.parametrize(
    ("code", "signals", "log", "verdict"),
    [
        *((code, [SIGTERM], "bye", "passed") for code in (0, 1, -15, 15, 130, 143)),
        (-SIGKILL, [SIGTERM, SIGKILL], "", "passed"),
        (-SIGINT, [SIGINT], f"{PYTHON}KeyboardInterrupt", "passed"),
        (0, [SIGTERM], f"{PYTHON}CancelledError", "passed"),
        (1, [SIGTERM], "Error: context canceled", "passed"),
        (1, [SIGTERM], f"{PYTHON}NameError: close", "failed"),
        (1, [SIGTERM], f"{PYTHON}NameError: close" + 9 * "\ncleaning up", "failed"),
        (1, [SIGTERM], "service.rb:3:in `stop': closed (IOError)", "failed"),
        (1, [SIGTERM], NODE, "failed"),
        (1, [SIGTERM], "panic: close of closed channel", "failed"),
        (-SIGSEGV, [SIGTERM], "", "failed"),
        (128 + SIGSEGV, [SIGTERM], "", "failed"),
        (-SIGKILL, [SIGTERM], "", "failed"),
        (1, [], "", "failed"),
    ],
)
def test_only_an_ordinary_reaction_to_a_signal_is_no_crash(
    code: int, signals: list[int], log: str, verdict: str, expected: LifeEvent
) -> None:
    record = Exit(code, signals, last_output(log)).record(10, "c", expected)
    assert outcome(history(record), "no-unexpected-exits") == verdict
