"""All timers of a node, in one heap and one task."""

import heapq
import itertools
import time
from collections.abc import Callable
from math import inf

import trio

from moot.gossip.swim.effects import Timer

LATE = 0.05
"""A timer that is this many seconds late shows that the process was paused or the machine overloaded."""
SLEPT = 0.5
"""System suspends shorter than this many seconds are not reported to the core."""


def asleep() -> float:
    """Seconds that the machine has slept since it started. trio's clock does not include them."""
    boot = getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC)  # macOS has no such clock
    return time.clock_gettime(boot) - time.clock_gettime(time.CLOCK_MONOTONIC)


class Timers:
    """Calls `fire` once for each timer, never early. Timers with equal deadlines fire in the order they were set.

    One task sleeps until the next timer is due, so that an idle node wakes up only for its probes. Timers for which
    `awaited` returns False do not wake it. The node uses this object as a context manager around each batch of
    packets. Timers that are due at the end of the block fire there, without waking the task.
    """

    def __init__(
        self,
        fire: Callable[[Timer, int], None],
        now: Callable[[], float] = trio.current_time,
        wakes_at: Callable[[float], float] = lambda due: due,
    ) -> None:
        self._fire = fire
        self.now = now
        """The current time in seconds."""
        self.wakes_at = wakes_at
        """Converts a time to trio's clock."""
        self.awaited: Callable[[Timer, int], bool] = lambda kind, token: True
        self._heap: list[tuple[float, int, Timer, int]] = []
        self._order = itertools.count()
        self._sleep: trio.CancelScope | None = None
        self._in_block = False

    def add(self, deadline: float, kind: Timer, token: int) -> None:
        """Fire at the time `deadline`, or as soon afterwards as the task can run."""
        heapq.heappush(self._heap, (deadline, next(self._order), kind, token))
        if self._heap[0][0] == deadline and not self._in_block:
            self.update_sleep()

    def update_sleep(self) -> None:
        """Make the task wake up when the next timer is due. Call this whenever the clock changes."""
        if self._sleep is not None and self._sleep.deadline != (wake_at := self._wake_at()):
            self._sleep.deadline = wake_at

    def __enter__(self) -> None:
        self._in_block = True

    def __exit__(self, *_: object) -> None:
        """Fire the timers that are due, unless they are so late that `run` must first read the waiting packets."""
        self._in_block = False
        now = self.now()
        if self._heap and now - self._heap[0][0] <= LATE:
            self._fire_due(now)
        self.update_sleep()

    def _fire_due(self, now: float) -> None:
        heap, due = self._heap, []
        while heap and heap[0][0] <= now:
            due.append(heapq.heappop(heap))
        for _, _, kind, token in due:
            self._fire(kind, token)

    def _wake_at(self) -> float:
        while self._heap and not self.awaited(*self._heap[0][2:]):
            heapq.heappop(self._heap)
        return self.wakes_at(self._heap[0][0]) if self._heap else inf

    async def run(self, catch_up: Callable[[], None], slept: Callable[[float], None]) -> None:
        """Fire timers until cancelled. Timers that are set by other timers fire in the next round.

        After the process was paused or the machine overloaded, `catch_up` is called first to read the waiting
        packets. Otherwise a probe could time out although the ack has already arrived. After the machine slept,
        `slept` is called with the duration in seconds before any timer fires.
        """
        before = asleep()
        while True:
            with trio.CancelScope(deadline=self._wake_at()) as self._sleep:
                await trio.sleep_forever()
            self._sleep = None
            duration = asleep() - before
            if duration >= SLEPT:
                before += duration
                slept(duration)
            now = self.now()
            if self._heap and now - self._heap[0][0] > LATE:
                catch_up()
            self._fire_due(now)
