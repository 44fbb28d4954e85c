"""The CPU time and the memory that this process may use, on its machine and in its container. This needs Linux."""

import os
import sys
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path, PurePosixPath
from typing import Final, NamedTuple

from moot.common.system import usable_cores

_UNREADABLE: Final = (OSError, ValueError, KeyError)
"""A cgroup lacks the files of other controllers and versions, and has the word `max` if there is no limit."""


class CpuBudget(NamedTuple):
    """A limit in cores, and the seconds of CPU time that have counted against it so far."""

    cores: float
    used: float


class Resources:
    """Reads /proc and /sys below `root`. The other methods work only if `is_readable`."""

    def __init__(self, root: Path = Path("/")) -> None:
        self._proc = root / "proc"
        self._cgroups = root / "sys/fs/cgroup"

    def is_readable(self) -> bool:
        """Some sandboxes have the files, but omit fields or count nothing."""
        try:
            self.free_memory()
            return sys.platform == "linux" and self.cpu_budgets()[0].used > 0
        except _UNREADABLE:
            return False

    def cores(self) -> float:
        """How many cores this process and its children can keep busy."""
        return min(budget.cores for budget in self.cpu_budgets())

    def cpu_budgets(self) -> list[CpuBudget]:
        """The cores that this process may run on, and the quota of each cgroup around it."""
        budgets = [CpuBudget(usable_cores(), self._busy_seconds())]
        for group in self._groups(""):
            with suppress(*_UNREADABLE):
                quota, period = map(int, (group / "cpu.max").read_text().split())
                budgets.append(CpuBudget(quota / period, _table(group / "cpu.stat")["usage_usec"] / 1e6))
        for group, account in zip(self._groups("cpu"), self._groups("cpuacct"), strict=False):
            with suppress(*_UNREADABLE):
                cores = _number(group / "cpu.cfs_quota_us") / _number(group / "cpu.cfs_period_us")
                if cores > 0:
                    budgets.append(CpuBudget(cores, _number(account / "cpuacct.usage") / 1e9))
        return budgets

    def free_memory(self) -> int:
        """How many more bytes can be used. Cached files that are not in use count as free."""
        amounts = [1024 * _table(self._proc / "meminfo")["MemAvailable:"]]
        for controller, limit, used, cached in (
            ("", "memory.max", "memory.current", "inactive_file"),
            ("memory", "memory.limit_in_bytes", "memory.usage_in_bytes", "total_inactive_file"),
        ):
            for group in self._groups(controller):
                with suppress(*_UNREADABLE):
                    unused = _number(group / limit) - _number(group / used)
                    amounts.append(unused + _table(group / "memory.stat")[cached])
        return min(amounts)

    def _busy_seconds(self) -> float:
        rows = {name: ticks for name, *ticks in map(str.split, (self._proc / "stat").read_text().splitlines())}
        own = [f"cpu{number}" for number in _own_cores()]
        total = 0
        for name in own if rows.keys() >= set(own) else ["cpu"]:  # some containers renumber their cores
            user, nice, system, _idle, _iowait, irq, softirq, stolen = map(int, rows[name][:8])
            total += user + nice + system + irq + softirq + stolen
        return total / os.sysconf("SC_CLK_TCK")

    def _groups(self, controller: str) -> Iterator[Path]:
        """Yield the folders of this process's cgroup and its parents. The controller of version 2 has no name."""
        try:
            lines = (self._proc / "self/cgroup").read_text().splitlines()
        except OSError:
            return
        for line in lines:
            _, controllers, path = line.split(":", 2)
            if controller in controllers.split(","):
                own = PurePosixPath(path.lstrip("/"))
                yield from (self._cgroups / controller / group for group in (own, *own.parents))


def _own_cores() -> set[int]:
    if sys.platform == "linux":
        return os.sched_getaffinity(0)
    else:
        return set(range(usable_cores()))


def _number(file: Path) -> int:
    return int(file.read_text())


def _table(file: Path) -> dict[str, int]:
    return {name: int(number) for name, number, *_ in map(str.split, file.read_text().splitlines())}
