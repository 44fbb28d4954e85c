"""Signals reach all processes of another program, and none of them outlives the supervisor."""

import os
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

import pytest

from moot.lab.cluster.client import Cluster
from moot.lab.history.capabilities import Observable
from moot.lab.history.records import Life, LifeEvent, Sample
from moot.lab.language.errors import Refused
from moot.lab.language.spec import NetworkKind, build_spec
from moot.lab.processes.isolation import LAST_PID
from tests.support.agents import do
from tests.support.namespaces import HostSockets, children_of
from tests.support.processes import TIMEOUT, is_running, until

pytestmark = [pytest.mark.slow, pytest.mark.live, pytest.mark.usefixtures("own_state_folder")]

RECIPE = """
command = ["sh", "-c", "{prefix} sleep 600 & sleep 601 & touch started; wait"]
ports = {{ rpc = 7000 }}
ready = {{ run = ["test", "-e", "started"] }}

[operations]
hang = {{ run = ["sh", "-c", "setsid sleep 602 & sleep 603"] }}
"""


@contextmanager
def run_wrapper(folder: Path, network: NetworkKind, size: int = 1) -> Iterator[Cluster]:
    """Each member is a shell with two children. In namespaces, one of them leaves the process group."""
    recipe = folder / "wrapper.toml"
    recipe.write_text(RECIPE.format(prefix="setsid" if network == "namespaces" else ""))
    with Cluster.start(build_spec(size=size, program=str(recipe), network=network), "moot") as cluster:
        cluster.start_agents()
        yield cluster


def descendants_of(pid: int) -> list[int]:
    return [each for child in children_of(pid) for each in (child, *descendants_of(child))]


def processes_of(cluster: Cluster) -> list[int]:
    """The shell of the first member, and its children."""
    shell = cluster.status().agents[0].pid
    until(lambda: [field_of(pid, "Name") for pid in children_of(shell)] == ["sleep", "sleep"], "two children")
    return [shell, *children_of(shell)]


def field_of(pid: int, name: str) -> str:
    """The first word of a field in the kernel's status of a process; empty if the process has exited."""
    with suppress(OSError):
        lines = Path(f"/proc/{pid}/status").read_text().splitlines()
        return next(line.split()[1] for line in lines if line.startswith(f"{name}:"))
    return ""


@contextmanager
def pin_namespaces(pids: list[int]) -> Iterator[set[str]]:
    """Yield the names of the processes' network namespaces, and keep these open meanwhile.

    Otherwise, the kernel would give a name to the next new namespace, such as that of another test.
    """
    with ExitStack() as stack:
        links = [Path(f"/proc/{pid}/ns/net") for pid in pids]
        for link in links:
            stack.enter_context(link.open("rb"))
        yield {str(link.readlink()) for link in links}


def namespaces_in_use() -> set[str]:
    """The network namespaces that a thread is in, or that a process keeps open, apart from this process."""
    found = set()
    for pid in filter(str.isdecimal, (entry.name for entry in Path("/proc").iterdir())):
        if int(pid) == os.getpid():
            continue
        with suppress(OSError):
            for link in [*Path("/proc", pid).glob("task/*/ns/net"), *Path("/proc", pid).glob("fd/*")]:
                with suppress(OSError):
                    found.add(str(link.readlink()))
    return found


@pytest.mark.parametrize("network", ["loopback", "namespaces"])
def test_signals_reach_every_process_and_are_recorded_once(
    tmp_path: Path, network: NetworkKind, request: pytest.FixtureRequest
) -> None:
    if network == "namespaces":
        request.getfixturevalue("user_namespaces")
    with run_wrapper(tmp_path, network) as cluster:
        processes = processes_of(cluster)
        do(cluster, "pause 1")
        until(lambda: all(field_of(pid, "State") == "T" for pid in processes), "all are paused")
        do(cluster, "resume 1")
        until(lambda: all(field_of(pid, "State") == "S" for pid in processes), "all are running")
        do(cluster, "kill 1")
        until(lambda: not any(map(is_running, processes)), "all have exited")

        do(cluster, "start 1 fresh")
        processes = processes_of(cluster)
        os.kill(processes[0], signal.SIGTERM)
        until(lambda: cluster.status().agents[0].has_ended, "the exit")
        until(lambda: not any(map(is_running, processes)), "the children have exited")
        lives = [life.what for life in cluster.history().of(Life)]
        assert lives == ["started", "paused", "resumed", "killed", "started", "killed"]


@pytest.mark.usefixtures("user_namespaces")
def test_nothing_remains_after_the_supervisor_is_killed(tmp_path: Path) -> None:
    with run_wrapper(tmp_path, "namespaces", size=2) as cluster, ThreadPoolExecutor(1) as thread:
        status = cluster.status()
        do(cluster, "pause 2")
        thread.submit(do, cluster, "call hang by 1")
        until(lambda: [field_of(pid, "Name") for pid in descendants_of(status.pid)].count("sleep") == 6, "the call")
        processes = [status.pid, *descendants_of(status.pid)]
        with pin_namespaces([agent.pid for agent in status.agents]) as namespaces:
            assert namespaces <= namespaces_in_use()
            os.kill(status.pid, signal.SIGKILL)
            until(lambda: not any(map(is_running, processes)), "all processes have exited")
            until(lambda: namespaces.isdisjoint(namespaces_in_use()), "no process uses the namespaces")
        for agent in status.agents:
            socket.create_server((agent.host, agent.rpc_port)).close()


@pytest.mark.usefixtures("user_namespaces")
def test_the_switch_counts_traffic_and_slows_down_a_program_without_capabilities(tmp_path: Path) -> None:
    with run_wrapper(tmp_path, "namespaces", size=2) as cluster, HostSockets(cluster, "moot-1") as one:
        other = cluster.status().agents[1]
        assert int(field_of(other.pid, "CapEff"), 16) == 0
        with pytest.raises(Refused, match="speaks_memberlist"):
            do(cluster, "flood 2")
        with pytest.raises(Refused, match=r"no `alive` messages.*speaks_memberlist"):
            do(cluster, "drop alive all>2")
        do(cluster, "slow 2 1m")
        sender = one.udp()
        sender.connect((other.host, 9))
        sender.send(bytes(72))

        def last_samples() -> dict[str, tuple[int | None, int | None]]:
            return {sample.agent: (sample.messages, sample.bytes) for sample in cluster.history().of(Sample)}

        # Without the delay, the second member's kernel would have answered that the port is closed.
        until(lambda: last_samples() == {"moot-1": (1, 100), "moot-2": (0, 0)}, "the samples")
        for life in cluster.history().of(Life):
            assert Observable.TRAFFIC in life.capabilities.observables


def test_members_that_wait_for_their_turn_do_not_count_as_started(tmp_path: Path) -> None:
    """Otherwise, the checkers would blame a program for the time that a busy machine needs to create processes."""

    def starts() -> int:
        return sum(life.what is LifeEvent.STARTED for life in cluster.history().of(Life))

    with run_wrapper(tmp_path, "loopback", size=4) as cluster, ThreadPoolExecutor(1) as thread:
        do(cluster, "kill 2-4")
        earlier = starts()
        fork_server = int(field_of(cluster.status().agents[0].pid, "PPid"))
        os.kill(fork_server, signal.SIGSTOP)
        try:
            start = thread.submit(do, cluster, "start 2-4")
            until(lambda: starts() > earlier, "the first start")
            time.sleep(1.0)
            assert starts() == earlier + 1
        finally:
            os.kill(fork_server, signal.SIGCONT)
        start.result()
        assert starts() == earlier + 3


@pytest.mark.usefixtures("user_namespaces")
@pytest.mark.parametrize("last_pid", [LAST_PID, Path("/forbidden/file")], ids=["machine", "container"])
def test_process_ids_are_skipped_also_where_the_last_one_cannot_be_set(last_pid: Path) -> None:
    script = f"""
import os, pathlib
from moot.lab.processes import isolation
isolation.LAST_PID = pathlib.Path("{last_pid}")
before = os.fork() or os._exit(0)
isolation._skip_pids(100)
after = os.fork() or os._exit(0)
print(after - before - 1)
"""
    command = ["unshare", "--map-root-user", "--pid", "--fork", sys.executable, "-c", script]
    assert subprocess.run(command, capture_output=True, text=True, check=True, timeout=TIMEOUT).stdout == "100\n"
