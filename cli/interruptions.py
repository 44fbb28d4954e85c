"""Lets a command clean up after a signal, or after the reader of its output has gone."""

import contextlib
import errno
import os
import select
import signal
import stat
import sys
import threading
from collections.abc import Callable, Iterator
from types import FrameType
from typing import TYPE_CHECKING, Final, TextIO, cast

import click

if TYPE_CHECKING:
    pass

STOP_SIGNALS: Final = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)


def stop_signals() -> list[signal.Signals]:
    """The `STOP_SIGNALS`, but not SIGHUP under nohup."""
    return [each for each in STOP_SIGNALS if each != signal.SIGHUP or signal.getsignal(each) is not signal.SIG_IGN]


class _LastingStream:
    """A standard stream that discards its output once a write has failed. It appends the error to `errors`."""

    def __init__(self, stream: TextIO, errors: list[OSError]) -> None:
        self._stream = stream
        self._errors = errors
        self.has_lost_reader = False

    def __getattr__(self, name: str) -> object:
        return getattr(self._stream, name)

    def write(self, text: str) -> int:
        try:
            self._stream.write(text)
            self._stream.flush()
        except OSError as error:
            self._errors.append(error)
            self.has_lost_reader |= isinstance(error, BrokenPipeError)
            with open(os.devnull, "w") as nothing:
                os.dup2(nothing.fileno(), self._stream.fileno())
        return len(text)


@contextlib.contextmanager
def outliving_readers() -> Iterator[None]:
    """Let a block that has files to write or changes to undo go on if its output fails.

    A closed pipe or terminal is ignored. Any other error, such as a full disk, is raised after the block.
    """
    errors: list[OSError] = []
    stdout, stderr = (cast(TextIO, _LastingStream(stream, errors)) for stream in (sys.stdout, sys.stderr))
    with contextlib.redirect_stdout(stdout), contextlib.redirect_stderr(stderr):
        yield
    for error in errors:
        if error.errno not in (errno.EPIPE, errno.EIO):  # a closed terminal gives EIO
            raise error


def _is_pipe_closed() -> bool:
    """Whether standard output is a pipe whose reader has gone, as after `| head`. This needs no further write."""
    if isinstance(sys.stdout, _LastingStream) and sys.stdout.has_lost_reader:
        return True
    try:
        descriptor = sys.stdout.fileno()
    except OSError:  # standard output is not a file
        return False
    if not stat.S_ISFIFO(os.fstat(descriptor).st_mode):
        return False
    poll = select.poll()
    poll.register(descriptor, select.POLLRDBAND)  # this event never occurs, but macOS needs one to report errors
    return any(events & (select.POLLERR | select.POLLHUP) for _, events in poll.poll(0))


class Interrupted(KeyboardInterrupt):
    """Raised in `exit_on_signal`, with the signal number as its argument."""


@contextlib.contextmanager
def exit_on_signal(result: str, stop: threading.Event | None = None) -> Iterator[Callable[[], None]]:
    """Raise Interrupted in the block on SIGINT, SIGTERM or SIGHUP. Unless the block catches it, the command exits.

    The exit code is then 128 + the signal number, and the message includes `result`, such as "the cluster has
    ended". Further signals are ignored so that they cannot interrupt cleanup. Under nohup, SIGHUP stays ignored.

    An exception in the middle of a thread pool's code can leave a lock held, so that the pool never ends. A block
    that works with threads therefore passes `stop`, and polls it. While there are other threads, a signal only sets
    this event, and the command exits after the block.

    Yields a function that interrupts the block in the same way, with SIGPIPE, if the reader of the output has gone.
    A command that would otherwise go on unseen calls it regularly, in the main thread.
    """
    received: list[int] = []

    def interrupt(number: int, _frame: FrameType | None) -> None:
        for handled in previous:
            signal.signal(handled, signal.SIG_IGN)
        if stop is None or threading.active_count() == 1:
            raise Interrupted(number)
        received.append(number)
        stop.set()

    def check_pipe() -> None:
        if _is_pipe_closed():
            interrupt(signal.SIGPIPE, None)

    previous = {number: signal.getsignal(number) for number in stop_signals()}
    try:
        for number in previous:
            signal.signal(number, interrupt)
        yield check_pipe
        if received:
            raise Interrupted(received[0])
    except Interrupted as error:
        number = signal.Signals(error.args[0])
        with outliving_readers():  # Ctrl-C also ends the rest of a pipeline
            click.echo(f"moot: interrupted by {number.name}; {result}", err=True)
        raise click.exceptions.Exit(128 + number) from None
    finally:
        for number, handler in previous.items():
            signal.signal(number, handler)
