"""Notices that the whole machine has stood still, as a paused container or a starved CI runner does."""

import time
from collections.abc import Callable
from typing import Final, NamedTuple

import trio

from moot.lab.history.records import STALL_MIN, Overload

TICK: Final = 0.05
"""Seconds between looks at the clocks, unless shorter stalls matter."""
JITTER: Final = 0.02
"""Even an idle machine can be this many seconds late."""


def least_stall(harmful: float) -> float:
    """The shortest stall to record, if one of `harmful` seconds can mislead the members. Brief ones add up."""
    return max(JITTER, min(STALL_MIN, harmful / 2))


class Clocks(NamedTuple):
    monotonic: float
    wall: float
    cpu: float

    @classmethod
    def read(cls) -> Clocks:
        return cls(time.monotonic(), time.time(), time.process_time())


class StallWatch:
    """Takes a late wake-up of this process for a stall. `report` gets times on the machine's monotonic clock."""

    def __init__(self, report: Callable[[Overload], None], read_clocks: Callable[[], Clocks] = Clocks.read) -> None:
        self.least = STALL_MIN
        """The shortest stall to report, in the machine's seconds."""
        self._report = report
        self._read_clocks = read_clocks
        self._before = read_clocks()
        self._latest: Overload | None = None

    @property
    def _tick(self) -> float:
        return min(TICK, self.least / 2)

    async def run(self) -> None:
        """Watch until cancelled."""
        while True:
            await trio.sleep(self._tick)
            self.check()

    def check(self) -> None:
        """Report a stall that has just ended, without waiting for the next tick."""
        before, now = self._before, self._read_clocks()
        self._before = now
        elapsed = now.monotonic - before.monotonic
        idle = elapsed - (now.cpu - before.cpu)  # a supervisor that is busy also wakes up late
        jump = now.wall - before.wall - elapsed  # the monotonic clock stops while the machine is suspended
        if abs(jump) >= STALL_MIN:
            self._report(Overload(now.monotonic, elapsed, "machine", clock_jump=jump))
        elif idle >= self._tick + self.least:
            self._latest = Overload(now.monotonic, elapsed, "machine")
            self._report(self._latest)

    def add(self, overload: Overload) -> None:
        """Report an overload of the network, unless it only repeats the latest stall of the machine."""
        self.check()
        stall = self._latest
        is_repeat = (
            stall is not None and stall.began - self.least < overload.began < overload.at < stall.at + self.least
        )
        if overload.dropped or not is_repeat:
            self._report(overload)
