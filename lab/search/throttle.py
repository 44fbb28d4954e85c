"""Decides when a search may start another cluster on this machine."""

import time
from collections.abc import Callable, Sequence
from math import inf
from typing import Final, NamedTuple

from moot.lab.cluster.resources import CpuBudget, Resources

LOOK_INTERVAL: Final = 1.0
"""The seconds over which the load is measured. A cluster that starts keeps one core busy for about that long."""
RESERVE: Final = 0.35
"""This share of the cores stays idle, because members must get a core as soon as they need one."""
CLUSTER_MEMORY: Final = 1 << 29
"""The bytes that must be free for each start."""
BACKOFF: Final = 0.75
RECOVERY: Final = 1
"""After an overload spoils one of 8 parallel runs, the limit is 8 * BACKOFF. Each later run adds RECOVERY."""


class Usage(NamedTuple):
    at: float
    budgets: Sequence[CpuBudget]
    free_memory: int
    own_cpu: float
    """The CPU time of this process. It plays and judges all runs, and can use only one core for that."""

    @classmethod
    def read(cls) -> Usage:
        resources = Resources()
        return cls(time.monotonic(), resources.cpu_budgets(), resources.free_memory(), time.process_time())


class Throttle:
    """Admits runs while there is idle CPU time and free memory, and backs off when overloads spoil them."""

    def __init__(self, read_usage: Callable[[], Usage] = Usage.read) -> None:
        self._read_usage = read_usage
        self._before = read_usage()
        self._starts_left = 0
        self._limit = inf
        self._exposed = 0
        """How many runs from the time of the last backoff are still going. They cause no second backoff."""

    def admit(self, running: int) -> bool:
        """Whether another run may start now. One run always may."""
        now = self._read_usage()
        if now.at - self._before.at >= LOOK_INTERVAL:
            self._starts_left = _room(self._before, now)
            self._before = now
        if running and (self._starts_left <= 0 or running + 1 > self._limit):
            return False
        self._starts_left -= 1
        return True

    def note_end(self, running: int, *, is_spoiled: bool) -> None:
        """Note that one of `running` runs has ended."""
        if self._exposed:
            self._exposed -= 1
        elif is_spoiled:
            self._limit, self._exposed = max(1.0, BACKOFF * running), running - 1
        else:
            self._limit += RECOVERY


def _room(before: Usage, now: Usage) -> int:
    """How many clusters can start until the next look."""
    elapsed = now.at - before.at
    spare_cores = min(
        (1 - RESERVE) * budget.cores - (budget.used - earlier.used) / elapsed
        for earlier, budget in zip(before.budgets, now.budgets, strict=False)
    )
    if spare_cores <= 0 or now.own_cpu - before.own_cpu > (1 - RESERVE) * elapsed:
        return 0
    return min(max(1, int(spare_cores)), now.free_memory // CLUSTER_MEMORY)
