"""Standard output and standard error for an agent, which must keep running when they block.

A write blocks when a pipe is full, a terminal is paused with Ctrl-S, or a disk stalls. The agent therefore only adds
text to a queue, and a thread writes it. Making the descriptors non-blocking would not do: that has no effect on
files, and it affects every other process that uses the same terminal or pipe.
"""

import contextlib
import io
import linecache
import os
import select
import sys
import threading
import time
import traceback
from collections.abc import Callable, Iterator
from typing import Final, TextIO, cast

from moot.common.errors import MootError
from moot.common.text import printable_lines

QUEUE_MAX: Final = 1024 * 1024
"""How many bytes may wait to be written; about 10,000 log lines."""
RETRY_INTERVAL: Final = 0.1
"""Seconds between attempts to write after an error, such as a full disk."""
STALL_TIMEOUT: Final = 2.0
"""At exit, the queued text is given up once nothing has been written for this many seconds."""
DRAIN_TIMEOUT: Final = 10.0
"""The longest that a slow reader can delay the exit, in seconds."""


class QueuedOutput(io.TextIOBase):
    """A text stream that never blocks and never fails. A thread writes the text to `descriptor`.

    Text is dropped if the queue is full or the pipe has no reader. After the next successful write, a line from
    `describe_loss` says how many lines are missing.
    """

    def __init__(self, descriptor: int, encoding: str = "utf-8") -> None:
        self.dropped = 0
        """The number of lines that have been dropped."""
        self.describe_loss: Callable[[int], str] = lambda count: f"moot: {count} lines of output were dropped"
        """Returns the line that reports a number of dropped lines. The thread calls it."""
        self._descriptor = descriptor
        self._encoding = encoding
        self._queue = bytearray()
        self._reported = 0
        self._changed = threading.Condition()
        """Guards the queue and the counts. It is never held during a write."""
        self._thread: threading.Thread | None = None

    def write(self, text: str) -> int:
        data = self._encode(text)
        with self._changed:
            if not self._queue:  # otherwise the thread is not waiting
                self._changed.notify_all()
            if len(self._queue) + len(data) > QUEUE_MAX:
                self.dropped += data.count(b"\n")
            else:
                self._queue += data
            if self._thread is None:  # most agents never write to standard error
                self._start_thread()
        return len(text)

    def _start_thread(self) -> None:
        thread = threading.Thread(target=self._write_queue, name="output", daemon=True)
        with contextlib.suppress(RuntimeError):  # no thread can be started now, so the next write tries again
            thread.start()
            self._thread = thread

    def drain(self) -> None:
        """Wait until the queue is empty, within the limits of STALL_TIMEOUT and DRAIN_TIMEOUT."""
        deadline = time.monotonic() + DRAIN_TIMEOUT
        with self._changed:
            while self._queue and time.monotonic() < deadline:
                if not self._changed.wait(STALL_TIMEOUT):
                    return

    def _encode(self, text: str) -> bytes:
        return text.encode(self._encoding, "backslashreplace")

    def _write_queue(self) -> None:
        while True:
            lines = self._next_lines()
            try:
                # Python's buffered streams would hold a lock that the interpreter needs at exit.
                size = os.write(self._descriptor, lines)
            except BrokenPipeError:
                self._remove_dropped(lines)
            except BlockingIOError:  # another process has made the descriptor non-blocking
                select.select([], [self._descriptor], [])
            except OSError:
                time.sleep(RETRY_INTERVAL)
            else:
                self._remove_written(size)

    def _next_lines(self) -> bytearray:
        """Wait for text, and return as many whole lines as a pipe accepts without mixing in other writers' text."""
        with self._changed:
            self._changed.wait_for(lambda: self._queue)
            end = self._queue.rfind(b"\n", 0, select.PIPE_BUF) + 1
            return self._queue[: end or select.PIPE_BUF]

    def _remove_dropped(self, lines: bytearray) -> None:
        with self._changed:
            del self._queue[: len(lines)]
            self.dropped += lines.count(b"\n")
            self._changed.notify_all()

    def _remove_written(self, size: int) -> None:
        with self._changed:
            del self._queue[:size]
            if self.dropped > self._reported:
                self._queue += self._encode(self.describe_loss(self.dropped - self._reported) + "\n")
                self._reported = self.dropped
            self._changed.notify_all()


def run_with_queued_output(main: Callable[[], int]) -> int:
    """Call `main` with queues in place of `sys.stdout` and `sys.stderr`, and return its exit code.

    If `main` raises an exception, the exit code is 1. The error is printed here, because standard error may be
    blocked too. This function starts threads, so a fork server must call it in the child.
    """
    with _queued(sys.stderr) as stderr, contextlib.redirect_stderr(stderr):
        try:
            with _queued(sys.stdout) as stdout, contextlib.redirect_stdout(stdout), _without_source_lines():
                return main()
        except (MootError, OSError) as error:
            print(f"moot: {printable_lines(str(error))}", file=stderr)
        except Exception:  # a bug, which the interpreter would print with a blocking write
            traceback.print_exc(file=stderr)
        return 1


@contextlib.contextmanager
def _queued(stream: TextIO | None) -> Iterator[TextIO]:
    """Yield a queue for a standard stream, and drain it afterwards."""
    if stream is None:  # the process was started with this stream closed
        output = QueuedOutput(os.open(os.devnull, os.O_WRONLY))
    elif _has_descriptor(stream):
        output = QueuedOutput(stream.fileno(), stream.encoding)
    else:  # the caller captures the output in memory, which cannot block
        yield stream
        return
    try:
        yield cast(TextIO, output)
    finally:
        output.drain()


def _has_descriptor(stream: TextIO) -> bool:
    try:
        stream.fileno()
    except io.UnsupportedOperation:
        return False
    return True


@contextlib.contextmanager
def _without_source_lines() -> Iterator[None]:
    """Keep tracebacks and warnings from reading source files. They still name the file, line and function."""
    original = linecache.getlines
    linecache.getlines = lambda filename, module_globals=None: []
    try:
        yield
    finally:
        linecache.getlines = original
