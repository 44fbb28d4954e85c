"""A search starts clusters while the machine and the container have room for them."""

import itertools
from pathlib import Path

import pytest

from moot.lab.cluster.resources import CpuBudget, Resources
from moot.lab.search.throttle import Throttle, Usage

GIB = 1 << 30


def starts_in_a_second(*budgets: CpuBudget, memory: int = 99 * GIB, own_cpu: float = 0.0, running: int = 1) -> int:
    before = Usage(0, [each._replace(used=0) for each in budgets], memory, 0)
    throttle = Throttle(itertools.chain([before], itertools.repeat(Usage(1, budgets, memory, own_cpu))).__next__)
    return next(starts for starts in itertools.count() if not throttle.admit(running + starts))


def test_the_scarcest_resource_limits_the_starts() -> None:
    large = CpuBudget(cores=64, used=1)
    assert starts_in_a_second(large) == 40
    assert starts_in_a_second(large, CpuBudget(cores=2, used=1)) == 1
    assert starts_in_a_second(large, CpuBudget(cores=1, used=1)) == 0
    assert starts_in_a_second(large, memory=3 * GIB) == 6
    assert starts_in_a_second(large, own_cpu=0.9) == 0


def test_one_run_always_proceeds() -> None:
    assert starts_in_a_second(CpuBudget(cores=2, used=2), memory=0, running=0) == 1


def test_an_overload_lowers_the_limit_once_until_later_runs_succeed() -> None:
    throttle = Throttle((Usage(at, [CpuBudget(2, 0)], 99 * GIB, 0) for at in itertools.count()).__next__)
    for running in range(8, 0, -1):
        throttle.note_end(running, is_spoiled=True)
    assert (throttle.admit(5), throttle.admit(6)) == (True, False)
    for _ in range(2):
        throttle.note_end(6, is_spoiled=False)
    assert throttle.admit(6)


VERSION_2 = {
    "pod/app/cpu.max": "max 100000",
    "pod/app/memory.max": "max",
    "pod/cpu.max": "50000 100000",
    "pod/cpu.stat": "usage_usec 7000000",
    "pod/memory.max": "1000",
    "pod/memory.current": "900",
    "pod/memory.stat": "inactive_file 200",
}
VERSION_1 = {
    "cpu/cpu.cfs_quota_us": "50000",
    "cpu/cpu.cfs_period_us": "100000",
    "cpuacct/cpuacct.usage": "7000000000",
    "memory/memory.limit_in_bytes": "1000",
    "memory/memory.usage_in_bytes": "900",
    "memory/memory.stat": "total_inactive_file 200",
}


@pytest.mark.parametrize(
    ("membership", "cgroups"), [("0::/pod/app", VERSION_2), ("2:cpu,cpuacct:/app\n1:memory:/app", VERSION_1)]
)
def test_the_limits_of_a_container_count(tmp_path: Path, membership: str, cgroups: dict[str, str]) -> None:
    files = {"proc/self/cgroup": membership, "proc/stat": "cpu 1 0 1 9 0 0 0 0", "proc/meminfo": "MemAvailable: 9 kB"}
    for name, text in (files | {f"sys/fs/cgroup/{name}": text for name, text in cgroups.items()}).items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
    resources = Resources(tmp_path)
    assert (resources.cpu_budgets()[1:], resources.free_memory()) == ([CpuBudget(0.5, 7.0)], 300)


@pytest.mark.parametrize("stat", ["", "cpu 1 2", "cpu 0 0 0 0 0 0 0 0"])
def test_a_machine_that_hides_its_load_is_not_taken_for_idle(tmp_path: Path, stat: str) -> None:
    (tmp_path / "proc").mkdir()
    (tmp_path / "proc/stat").write_text(stat)
    (tmp_path / "proc/meminfo").write_text("MemAvailable: 9 kB")
    assert not Resources(tmp_path).is_readable()
