"""Regular expressions in Go's syntax, for the filters of queries, of the client RPC and of `moot members`.

Serf uses Go's regexp package, which has RE2's syntax and runs in linear time. Python's `re` has a different syntax
and can take exponential time, so this module uses RE2 itself (google-re2). RE2 blocks the event loop while it runs,
so we limit its work: `cost` estimates the cost of compiling an expression, and `MEMORY_MAX` bounds the compiled
size and thus the duration of a search. `serf.received_queries` limits the total work for all queries.

RE2 and Go's package differ in a few ways:

- `\\C` (any single byte) exists only in RE2. It is refused, as in Go.
- An invalid UTF-8 byte matches `.` in Go, but nothing in RE2. To get Go's behaviour, this module replaces such bytes
  in the searched text with U+FFFD. Both libraries refuse invalid UTF-8 in expressions.
- Both accept `(?P<name>x)`, although Go requires an ASCII name. RE2 also accepts `(?<name>x)`, as Go does since 1.22.
- This module refuses expressions that are expensive to compile or whose compiled size exceeds `MEMORY_MAX`, such as
  `\\pL{100}`. Go accepts them.
- Go refuses more than 1000 nested groups, and repetition counts of nine digits or more. RE2 accepts the former, and
  reads the latter as plain text. `\\x{D800}` and other surrogates match U+FFFD in Go and nothing in RE2.
- In both, `$` without `(?m)` matches only at the end of the text, `\\z` exists and `\\Z` does not, `.` does not match
  a newline, `\\b`, `\\d`, `\\s` and `\\w` are ASCII only, and Unicode classes (`\\pN`, `\\p{Greek}`) work.

A test compares all of this with a real serf agent.
"""

import functools
import re
from collections.abc import Iterable
from typing import Any, NamedTuple

import re2

from moot.common.errors import MootError
from moot.common.text import without_surrogates

COST_MAX = 8_000_000
"""Maximum number of steps for compiling the expressions of one request. A million steps take about 3 ms."""
COST_OF_CHARACTER = 1000
COST_OF_EXPANSION = 250_000
"""Compilation cost of a Unicode class (`\\pL` has 600 ranges) or a repetition (`{9}` copies its operand)."""
MEMORY_MAX = 64 * 1024
"""Maximum size of a compiled expression in bytes; compiling needs up to twice as much memory. An expression of this
size has about 2,500 instructions, and takes up to 15 ms to search a 512-byte tag."""
CACHE_MAX = 64

_EXPANSION = re.compile(r"\\[pP]|\{")
_ESCAPE = re.compile(rb"\\Q.*?(?:\\E|\Z)|\\.", re.DOTALL)
"""Escape sequences. Between \\Q and \\E a backslash is an ordinary character."""


class ExpressionError(MootError):
    """The expression is invalid or too expensive. The message gives the reason and may quote the expression."""


class Expression(NamedTuple):
    """A compiled expression. Create it with `compile`."""

    program: Any  # google-re2 has no type annotations

    def search(self, text: str) -> bool:
        """Whether the expression matches anywhere in `text`."""
        return self.program.search(without_surrogates(text).encode()) is not None

    def fullmatch(self, text: str) -> bool:
        """Whether the expression matches all of `text`."""
        return self.program.fullmatch(without_surrogates(text).encode()) is not None

    def effort(self, text: str) -> int:
        """An upper bound on the number of steps needed to search `text`."""
        return 2 * int(self.program.programsize) * len(text)


def cost(*texts: str) -> int:
    """An upper bound on the number of steps needed to compile these expressions, even if they are invalid."""
    return sum(COST_OF_CHARACTER * len(text) + COST_OF_EXPANSION * len(_EXPANSION.findall(text)) for text in texts)


def check_cost(texts: Iterable[str]) -> None:
    """Raises ExpressionError if compiling these expressions would block the event loop for too long."""
    if cost(*texts) > COST_MAX:
        raise ExpressionError("expression is too long, or has too many classes and repetitions")


def compile(text: str) -> Expression:  # noqa: A001 - used as expressions.compile
    """Compile an expression, or return it from the cache. Raises ExpressionError."""
    check_cost((text,))
    result = _compiled(text)
    if isinstance(result, str):
        raise ExpressionError(result)
    return result


@functools.lru_cache(CACHE_MAX)
def _compiled(text: str) -> Expression | str:
    """Compile an expression, or return the reason why it is invalid. Either result is cached."""
    try:
        encoded = text.encode("utf-8", "surrogateescape")
    except UnicodeEncodeError:
        return "invalid UTF-8"
    if rb"\C" in _ESCAPE.findall(encoded):
        return r"invalid escape sequence: \C"
    options = re2.Options()
    options.max_mem = MEMORY_MAX
    options.log_errors = False
    options.never_capture = True
    try:
        return Expression(re2.compile(encoded, options))
    except re2.error as error:
        reason = error.args[0]
        return reason.decode("utf-8", "replace") if isinstance(reason, bytes) else str(reason)
