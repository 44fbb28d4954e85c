"""Lets callers treat a lack of threads like a lack of memory, file descriptors or disk space."""

import errno
from collections.abc import Iterator
from contextlib import contextmanager


@contextmanager
def thread_errors_as_os_errors() -> Iterator[None]:
    """Raise OSError in place of the RuntimeError with which Python reports that it cannot start a thread.

    That happens at a limit such as systemd's TasksMax. trio uses threads to look up names and to start processes.
    """
    try:
        yield
    except RuntimeError as error:
        raise OSError(errno.EAGAIN, str(error)) from error
