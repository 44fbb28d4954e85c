"""Finds the panic, the failed assertion or the traceback in the last output of a process."""

import re
from collections.abc import Sequence
from typing import Annotated, Final

from msgspec import Meta, Struct

QUOTED_MAX: Final = 12
"""How many lines of a crash report are kept."""
TAIL_LINES: Final = 3
"""How many lines are kept of output that has no crash report."""
LINE_MAX: Final = 300
"""Longer lines are cut between two words."""
RECENT_LINES: Final = 60
_FATAL: Final = re.compile(
    r"""
    ^(?:panic|fatal\ error):\ .*                      # Go
    | \b\w+\.\w+:\d+:\ .*Assertion\ .*\ failed.*      # glibc
    | \bAssertion\ failed:.*                          # musl and macOS
    | (?<===>\ ).*\ is\ not\ true                     # Valkey and Redis
    | \bGuru\ Meditation:.*
    | \b\w+Sanitizer:\ (?!DEADLYSIGNAL)[\w-]+(?=\ on\ )
    | ^terminate\ called\ .*                          # C++
    | ^Fatal\ Python\ error:.*
    """,
    re.VERBOSE,
)
"""Only a dying process writes these lines. Thousands of lines of stacks can follow them."""
_ERROR: Final = re.compile(
    r"""
    \bpanicked\ at\ .*                                # Rust
    | ^Exception\ in\ thread\ .*                      # Java
    | ^[\w.]*(?:Error|Exception)(?::\ .*|$)           # Python and JavaScript
    | \b(?:FATAL|[Ff]atal)\b[]:].*
    """,
    re.VERBOSE,
)
"""A process can survive these, so they count only among its `RECENT_LINES`."""
_TRACEBACK: Final = "Traceback (most recent call last):"
_GO_FRAME: Final = re.compile(r"(?:[\w.-]+/)*(?!runtime\.)([\w-]+\.[\w.()*]+)\([^()]*\)")


class LastOutput(Struct, frozen=True, forbid_unknown_fields=True):
    """The `lines` that best explain an exit. `message` is the essence of a crash report, if they are one."""

    lines: Annotated[tuple[str, ...], Meta(min_length=1)]
    message: str = ""

    @property
    def is_fatal(self) -> bool:
        """Whether the message is a panic or a failed assertion, which no program prints for a deliberate exit."""
        return bool(_FATAL.search(self.lines[0]))


def last_output(text: str) -> LastOutput | None:
    """The crash report in the end of a log, or else its last lines. None if it is empty."""
    lines = [_shortened(line.rstrip()) for line in text.splitlines() if line.strip()]
    for pattern, first in ((_FATAL, 0), (_ERROR, max(0, len(lines) - RECENT_LINES))):
        for index in reversed(range(first, len(lines))):
            if found := pattern.search(lines[index]):
                return _report(lines, index, found[0])
    return LastOutput(tuple(lines[-TAIL_LINES:])) if lines else None


def _report(lines: Sequence[str], index: int, message: str) -> LastOutput:
    first = index
    while first and lines[first - 1].startswith(" "):
        first -= 1
    if first and lines[first - 1] == _TRACEBACK:  # Python's stack comes before the message
        return LastOutput(tuple(lines[first - 1 : index + 1][-QUOTED_MAX:]), message)
    quoted = tuple(lines[index : index + QUOTED_MAX])
    if message.endswith(":"):  # Rust's message is on the next line
        message = " ".join([message, *quoted[1:2]])
    # Go has the same few messages for all bugs with pointers and indexes
    elif "runtime error" in message and (frame := next(filter(None, map(_GO_FRAME.fullmatch, quoted)), None)):
        message += f" in {frame[1]}"
    return LastOutput(quoted, message)


def _shortened(line: str) -> str:
    """No filter would recognise the first half of a secret, so a word is kept or dropped as a whole."""
    return line if len(line) <= LINE_MAX else f"{line[:LINE_MAX].rpartition(' ')[0]} ..."
