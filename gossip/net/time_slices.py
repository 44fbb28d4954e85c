"""Limits how long the tasks of clients can keep gossip waiting.

In each iteration of its event loop, trio runs every task that is ready, and only then looks for packets again. It has
no priorities, so a ping would wait for one step of every connection. A step is the code between two checkpoints.

The tasks of clients therefore share a time slice. Once they have used it up, their next steps wait for a later
iteration. This applies after every checkpoint, so a handler only has to keep each of its steps short.
"""

import time
import types
from collections.abc import Callable, Coroutine, Generator
from itertools import islice
from typing import Any, Final

import trio

TIME_SLICE: Final = 0.01
"""Seconds that all clients together may run before other tasks do. The last step can overrun it."""
OVERRUN_MAX: Final = 4 * TIME_SLICE
"""How much of an overrun counts. If the process is paused during a step, that step can seem to take hours."""
WAKE_MAX: Final = 32
"""How many waiting tasks are woken for a new slice. Waking hundreds would take as long as the slice itself."""


async def run_in_time_slices[**P](
    work: Callable[P, Coroutine[Any, Any, None]], *args: P.args, **kwargs: P.kwargs
) -> None:
    """Call and await `work`, and delay its steps while the clients of this event loop have no time left.

    This does not extend to the tasks that `work` starts, so start those with this function too.
    """
    scheduler = _scheduler.get(None)
    if scheduler is None:
        scheduler = _Scheduler()
        _scheduler.set(scheduler)
    await scheduler.run(work(*args, **kwargs))


class _Scheduler:
    def __init__(self) -> None:
        self._time_left = TIME_SLICE
        self._is_slice_scheduled = False
        self._waiting: dict[trio.lowlevel.Task, trio.Event] = {}
        """The tasks that wait for a slice, oldest first, and the events that wake them."""

    @types.coroutine
    def run(self, coroutine: Coroutine[Any, Any, None]) -> Generator[Any, Any]:
        """Pass messages between trio and `coroutine`, as `await` does, but start a step only if time is left."""
        message = None
        while True:
            if self._time_left < TIME_SLICE / 2:  # early, so that clients with short steps never have to wait
                self._schedule_slice()
            if self._time_left <= 0:
                yield from self._wait_for_slice().__await__()
            started = time.perf_counter()
            try:
                message = coroutine.send(message)
            except StopIteration:
                return
            except BaseException:  # the message may contain this error, and form a cycle with its traceback
                del message
                raise
            finally:
                self._time_left -= time.perf_counter() - started
            message = yield message

    async def _wait_for_slice(self) -> None:
        task = trio.lowlevel.current_task()
        try:
            # The task's last operation has already finished. It sees a cancellation at its next checkpoint.
            with trio.CancelScope(shield=True):
                while self._time_left <= 0:
                    self._waiting[task] = trio.Event()  # a task that has to wait again keeps its place
                    await self._waiting[task].wait()
        finally:
            del self._waiting[task]

    def _schedule_slice(self) -> None:
        """Start a new slice soon, but at most one in each iteration of the event loop."""
        if not self._is_slice_scheduled:
            self._is_slice_scheduled = True
            trio.lowlevel.current_trio_token().run_sync_soon(self._start_slice)

    def _start_slice(self) -> None:
        self._is_slice_scheduled = False
        # An overrun is deducted from the next slices, so that a ping never waits for two long steps in a row.
        overrun = max(0, -self._time_left)
        self._time_left = TIME_SLICE - min(overrun, OVERRUN_MAX)
        if self._time_left > 0:
            for event in islice(self._waiting.values(), WAKE_MAX):
                event.set()
        if self._waiting:
            self._schedule_slice()


_scheduler: Final = trio.lowlevel.RunVar[_Scheduler | None]("scheduler")
