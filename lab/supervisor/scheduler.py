"""The supervisor's clock and background tasks."""

import traceback
from collections.abc import Awaitable, Callable
from math import inf

import trio

from moot.lab.cluster.clock import ClusterClock


class TrioScheduler:
    """Implements `moot.lab.interpreter.backend.Scheduler`. Its times are on `clock`."""

    def __init__(self, nursery: trio.Nursery, clock: ClusterClock) -> None:
        self.clock = clock
        self._nursery = nursery
        self._changed = trio.Event()

    @property
    def now(self) -> float:
        return self.clock.now

    def spawn(self, task: Callable[[], Awaitable[None]]) -> None:
        """Run a task in the background. If it fails, the error goes to the log, and the cluster keeps running."""
        self._nursery.start_soon(_log_errors, task)

    async def until(self, condition: Callable[[], bool], within: float = inf) -> None:
        with trio.move_on_after(within / self.clock.speed):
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
