"""The supervisor's clock and background tasks."""

import time
import traceback
from collections.abc import Awaitable, Callable
from math import inf

import trio


class TrioScheduler:
    """Implements `moot.lab.model.backend.Scheduler`. Its time begins when it is created."""

    def __init__(self, nursery: trio.Nursery) -> None:
        self.began = time.monotonic()
        """The start time on the machine's monotonic clock, which all processes share."""
        self._nursery = nursery
        self._changed = trio.Event()

    @property
    def now(self) -> float:
        return time.monotonic() - self.began

    def spawn(self, task: Callable[[], Awaitable[None]]) -> None:
        """Run a task in the background. If it fails, the error goes to the log, and the cluster keeps running."""
        self._nursery.start_soon(_log_errors, task)

    async def until(self, condition: Callable[[], bool], within: float = inf) -> None:
        with trio.move_on_after(within):
            while not condition():
                await self._changed.wait()

    def notify(self) -> None:
        self._changed.set()
        self._changed = trio.Event()


async def _log_errors(task: Callable[[], Awaitable[None]]) -> None:
    try:
        await task()
    except Exception:  # a bug in one operation must not kill all agents
        traceback.print_exc()
