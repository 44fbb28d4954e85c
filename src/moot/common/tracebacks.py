"""Keeps the error that ends a connection from holding the connection's buffers.

An error becomes part of a reference cycle when a function with `@contextmanager` replaces it with
another one. trio does that for every timeout and every broken connection. The cycle includes the variables of all
calls that were in progress, and only the garbage collector would free them.
"""

import contextlib
from types import TracebackType


def drop_tracebacks(error: BaseException | None) -> None:
    """Remove the tracebacks of an expected error, and of the errors that it has replaced."""
    while error is not None:
        error.__traceback__ = None
        error = error.__context__


class SuppressAndFree(contextlib.suppress):
    """Like `contextlib.suppress`, but also drops the tracebacks of the suppressed error."""

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> bool:
        is_suppressed = super().__exit__(kind, error, traceback)
        if is_suppressed:
            drop_tracebacks(error)
        return is_suppressed
