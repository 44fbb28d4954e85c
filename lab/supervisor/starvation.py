"""Notices that a member waits for a core, because other processes crowd the machine.

Linux counts each thread's waiting time in /proc/PID/task/TID/schedstat. Without that file, nothing is reported.
"""

import os
import time
from collections.abc import Callable, Collection, Iterator, Mapping, Set
from contextlib import suppress
from typing import Final, NamedTuple

import trio

from moot.lab.cluster.resources import Resources
from moot.lab.history.records import Overload

STARVED_SHARE: Final = 0.8
"""A member is starved if one of its threads has waited for this share of an interval."""
INTERVAL_MIN: Final = 0.1
READS_PER_SECOND: Final = 1000
"""These limit the cost on a fast clock, and in a large cluster."""
LISTING_INTERVAL: Final = 1.0
"""Seconds between searches for new threads and child processes."""


class Thread(NamedTuple):
    """`member` is the id of the member's main process, and `folder` is the thread's own in /proc."""

    member: int
    folder: str


class ThreadTimes(NamedTuple):
    """For how many seconds a thread has run, and has waited for a core."""

    ran: float
    waited: float


class Reading(NamedTuple):
    """`steady` are the members that are neither starting nor exiting, which any program does in a hurry."""

    at: float
    times: Mapping[Thread, ThreadTimes]
    steady: Set[int]


def starvation(before: Reading, now: Reading, cores: float) -> Overload | None:
    """The overload between two readings. There is none if the members themselves have used most of the cores."""
    elapsed = now.at - before.at
    threads = now.times.keys() & before.times.keys()
    steady = now.steady & before.steady
    waits = (now.times[each].waited - before.times[each].waited for each in threads if each.member in steady)
    longest = max(waits, default=0.0)
    used = sum(now.times[each].ran - before.times[each].ran for each in threads)
    if longest <= STARVED_SHARE * elapsed or used > cores * elapsed / 2:
        return None
    return Overload(now.at, max(longest, elapsed), "member")  # a wait is counted only when it ends


class StarvationWatch:
    """`members` gives the process id of each member that is up, and whether it is steady.

    `report` gets times on the machine's monotonic clock.
    """

    def __init__(self, members: Callable[[], Mapping[int, bool]], report: Callable[[Overload], None]) -> None:
        self.interval = 1.0
        """The machine's seconds between readings."""
        self._members = members
        self._report = report
        self._threads: list[Thread] = []
        self._listed_at = 0.0

    async def run(self) -> None:
        """Watch until cancelled."""
        resources = Resources()
        if not await trio.to_thread.run_sync(resources.is_readable):
            return
        cores = await trio.to_thread.run_sync(resources.cores)
        before = Reading(time.monotonic(), {}, set())
        while True:
            await trio.sleep(max(self.interval, INTERVAL_MIN, len(self._threads) / READS_PER_SECOND))
            now = await trio.to_thread.run_sync(self._read, self._members())
            if overload := starvation(before, now, cores):
                self._report(overload)
            before = now

    def _read(self, members: Mapping[int, bool]) -> Reading:
        now = time.monotonic()
        if now >= self._listed_at + LISTING_INTERVAL:
            self._listed_at = now
            self._threads = [Thread(pid, folder) for pid in members for folder in thread_folders(pid)]
        return Reading(now, _times_of(self._threads), {pid for pid, is_steady in members.items() if is_steady})


def thread_folders(pid: int) -> Iterator[str]:
    """Yield the folder of each thread of a process and its descendants. The lab's polls are not among those."""
    pending = [pid]
    while pending:
        tasks = f"/proc/{pending.pop()}/task"
        with suppress(OSError):  # it has exited
            for folder in (f"{tasks}/{thread}" for thread in os.listdir(tasks)):
                yield folder
                pending += _numbers_in(f"{folder}/children")


def _times_of(threads: Collection[Thread]) -> dict[Thread, ThreadTimes]:
    times = {}
    for thread in threads:
        if nanoseconds := _numbers_in(f"{thread.folder}/schedstat"):
            times[thread] = ThreadTimes(ran=nanoseconds[0] / 1e9, waited=nanoseconds[1] / 1e9)
    return times


def _numbers_in(path: str) -> list[int]:
    """Empty if the thread has exited, or the kernel lacks the file."""
    try:
        with open(path, "rb", buffering=0) as file:
            return [int(word) for word in file.read().split()]
    except OSError:
        return []
