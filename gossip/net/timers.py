"""All timers of a node, in one heap and one task."""

import heapq
import itertools
from collections.abc import Callable
from math import inf

import trio

from moot.common.system import time_suspended
from moot.gossip.swim.effects import Timer

LATENESS_MAX = 0.05
"""If a timer is more than this many seconds late, the process was probably paused or the machine overloaded."""
SUSPEND_MIN = 0.5
"""A system suspend is reported to the core only if it lasts at least this many seconds."""


class Timers:
    """Calls `fire` once for each timer, never early. Timers with equal deadlines fire in the order they were set.

    One task sleeps until the next timer is due, so that an idle node wakes up only for its probes. Timers for which
    `is_needed` returns False do not wake the task. The node uses this object as a context manager around each batch
    of packets. Timers that are due when the block exits fire immediately, which saves waking the task.
    """

    def __init__(
        self,
        fire: Callable[[Timer, int], None],
        is_needed: Callable[[Timer, int], bool],
        now: Callable[[], float] = trio.current_time,
        to_trio_time: Callable[[float], float] = lambda due: due,
    ) -> None:
        self._fire = fire
        self.now = now
        """Returns the time on the node's clock, in seconds."""
        self.to_trio_time = to_trio_time
        """Converts a time on the node's clock to trio's clock."""
        self._is_needed = is_needed
        self._heap: list[tuple[float, int, Timer, int]] = []
        self._order = itertools.count()
        self._sleep: trio.CancelScope | None = None
        self._in_block = False

    def add(self, deadline: float, kind: Timer, token: int) -> None:
        """Schedule a timer to fire at `deadline`, or as soon as possible afterwards."""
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
        if self._heap and now - self._heap[0][0] <= LATENESS_MAX:
            self._fire_due(now)
        self.update_sleep()

    def _fire_due(self, now: float) -> None:
        heap = self._heap
        due = []
        while heap and heap[0][0] <= now:
            due.append(heapq.heappop(heap))
        for _, _, kind, token in due:
            self._fire(kind, token)

    def _wake_at(self) -> float:
        while self._heap:
            deadline, _, kind, token = self._heap[0]
            if self._is_needed(kind, token):
                return self.to_trio_time(deadline)
            heapq.heappop(self._heap)
        return inf

    async def run(self, catch_up: Callable[[], None], on_slept: Callable[[float], None]) -> None:
        """Fire timers until cancelled. Timers that are set by other timers fire in the next round.

        If the process was paused or the machine overloaded, `catch_up` is called first to read the waiting packets.
        Without that, a probe could time out even though its ack has arrived. After a system suspend, `on_slept` is
        called before any timer fires. Its argument is the length of the suspend in seconds.
        """
        before = time_suspended()
        while True:
            with trio.CancelScope(deadline=self._wake_at()) as self._sleep:
                await trio.sleep_forever()
            self._sleep = None
            duration = time_suspended() - before
            if duration >= SUSPEND_MIN:
                before += duration
                on_slept(duration)
            now = self.now()
            if self._heap and now - self._heap[0][0] > LATENESS_MAX:
                catch_up()
            self._fire_due(now)
