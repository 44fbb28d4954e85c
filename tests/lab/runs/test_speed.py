"""Runs with a faster clock."""

import platform
import shutil
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from msgspec.structs import replace

from moot.common.errors import ConfigError
from moot.lab.checks.builtin.steps import OperationsSucceed
from moot.lab.checks.context import CheckContext
from moot.lab.checks.results import RunOutcome, Trial
from moot.lab.checks.verdicts import Outcome
from moot.lab.cluster.clock import ClusterClock
from moot.lab.history.records import Command, Life, Overload, Waited
from moot.lab.language.operations import Join, Leave, Operation, Restart
from moot.lab.language.scenario import Scenario
from moot.lab.processes.fast_clock.fast_clock import FastClock
from moot.lab.processes.fork_server import Execute
from moot.lab.report.report import write_report
from moot.lab.runs import library
from moot.lab.runs.headlines import headline_of
from moot.lab.runs.real import RunOptions, check_speed, run_on_agents
from moot.lab.runs.scenario_file import load
from tests.support.runs import history

pytestmark = pytest.mark.usefixtures("own_state_folder")
needs_compiler = pytest.mark.skipif(
    platform.machine() != "x86_64" or not shutil.which("cc"), reason="a faster clock needs x86-64 and cc"
)


def scenario_of(program: str | Path, rest: str = "") -> Scenario:
    return load(f'name = "fast"\n[cluster]\nsize = 3\nprogram = "{program}"\n{rest}')


def test_a_stall_is_longer_on_a_faster_clock() -> None:
    stall = Overload(103.0, 0.5, "machine")
    assert ClusterClock(speed=10, began=100.0).convert(stall) == Overload(30.0, 5.0, "machine")


@pytest.mark.parametrize(
    ("operation", "outcome"), [(Restart(("a",)), Outcome.PASSED), (Leave(("a",)), Outcome.FAILED)]
)
def test_only_a_start_counts_in_the_machines_seconds(operation: Operation, outcome: Outcome) -> None:
    run = replace(history(Command(40.0, operation, seconds=20.0)), speed=10)
    assert OperationsSucceed(within=5).verdict(CheckContext(run)).outcome is outcome


def test_only_a_faster_clock_needs_a_certain_machine(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(platform, "machine", lambda: "aarch64")
    check_speed(scenario_of("moot"), 1)
    with pytest.raises(ConfigError, match="needs Linux on x86-64, and this is Linux on aarch64"):
        check_speed(scenario_of("serf"), 5)


@pytest.mark.slow
@needs_compiler
def test_a_faster_clock_needs_a_compiler_only_once(monkeypatch: pytest.MonkeyPatch) -> None:
    with monkeypatch.context() as patch:
        patch.setenv("PATH", "")
        with pytest.raises(ConfigError, match="needs a C compiler"):
            FastClock()
    with ThreadPoolExecutor(4) as threads:
        (path,) = set(threads.map(lambda _: FastClock().library, range(4)))
    monkeypatch.setenv("PATH", "")
    assert FastClock().library == path


@needs_compiler
def test_a_compiler_that_fails_is_quoted(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "cc").write_text("#!/bin/sh\necho 'elf.h: No such file' >&2; exit 1")
    (tmp_path / "cc").chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path))
    with pytest.raises(ConfigError, match=r"cannot build the faster clock:\nelf\.h: No such file"):
        FastClock()


@pytest.mark.slow
@needs_compiler
def test_a_state_folder_that_ld_preload_cannot_name_is_refused(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "my files"))
    with pytest.raises(ConfigError, match="set XDG_STATE_HOME to a plainer path"):
        FastClock().check(sys.executable)


@pytest.mark.slow
@needs_compiler
@pytest.mark.usefixtures("serf_binary")
def test_members_that_cannot_get_the_clock_are_refused(tmp_path: Path) -> None:
    subprocess.run(["cc", "-static", "-xc", "-o", tmp_path / "static", "-"], input=b"int main() {}", check=True)
    (tmp_path / "static.toml").write_text('command = "./static"')
    check_speed(scenario_of("serf"), 5)
    for scenario, reason in [
        (scenario_of("moot"), "use --sim"),
        (scenario_of("serf", '[[step]]\ndo = "add 1 moot"'), "use --sim"),
        (scenario_of(tmp_path / "static.toml"), "static: it is statically linked"),
    ]:
        with pytest.raises(ConfigError, match=reason):
            check_speed(scenario, 5)


@pytest.mark.slow
@pytest.mark.live
@needs_compiler
@pytest.mark.usefixtures("user_namespaces", "serf_binary")
@pytest.mark.parametrize(
    ("script", "reason"),
    [
        ("env -i sleep 600; true", "sleep has not loaded moot's library"),
        ("exec serf agent -bind $host", "serf is written in Go"),
    ],
)
def test_a_process_on_the_machines_clock_is_an_error(tmp_path: Path, script: str, reason: str) -> None:
    (tmp_path / "wrapped.toml").write_text(f'command = ["sh", "-c", "{script}"]')
    (result,) = run_on_agents([Trial(scenario_of(tmp_path / "wrapped.toml"), 1)], 1, print, RunOptions(speed=5))
    assert reason in result.error


WAITS = """
import asyncio, contextlib, ctypes, select, signal, socket, struct, threading, time

def receive():
    with socket.socket(type=socket.SOCK_DGRAM) as udp, contextlib.suppress(BlockingIOError):
        udp.setsockopt(socket.SOL_SOCKET, socket.SO_RCVTIMEO, struct.pack("ll", 20, 0))
        udp.recv(1)

def wait_for_timer():
    signal.setitimer(signal.ITIMER_REAL, 20)
    signal.sigwait([signal.SIGALRM])

def wait_for_c11_mutex():
    libc, mutex = ctypes.CDLL(None), ctypes.create_string_buffer(64)
    libc.mtx_lock(mutex)
    libc.mtx_timedlock(mutex, struct.pack("ll", int(time.time()) + 21, 0))

signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGALRM])
for wait in [
    lambda: time.sleep(20),
    lambda: select.select([], [], [], 20),
    lambda: select.poll().poll(20_000),
    lambda: threading.Event().wait(20),
    lambda: asyncio.run(asyncio.sleep(20)),
    receive,
    wait_for_timer,
    wait_for_c11_mutex,
]:
    began, began_at = time.monotonic(), time.time()
    wait()
    print(time.monotonic() - began, time.time() - began_at)
"""


@pytest.mark.slow
@needs_compiler
def test_each_way_to_wait_follows_the_faster_clock() -> None:
    program = FastClock().wrap(Execute([sys.executable, "-c", WAITS], ""), ClusterClock(speed=100))
    waited = subprocess.run(program.command, env=program.environment, capture_output=True, check=True, timeout=19)
    assert min(map(float, waited.stdout.split())) > 19


CRASH = """
profile = "wan"

[[step]]
do = ["delay 1s all", "join 1 2", "heal", "kill 3"]

[[step]]
until = "3 failed"
within = "300s"

[[expect]]
check = "accuracy"
"""


@needs_compiler
@pytest.mark.slow
@pytest.mark.live
@pytest.mark.usefixtures("user_namespaces", "serf_binary")
def test_serf_detects_a_crash_on_its_own_clock(tmp_path: Path) -> None:
    printed_at: dict[str, float] = {}

    def progress(line: str) -> None:
        printed_at[line.partition("s  ")[2]] = time.monotonic()

    (result,) = run_on_agents([Trial(scenario_of("serf", CRASH), 1)], 1, progress, RunOptions(speed=10))
    assert result.outcome is RunOutcome.PASSED, headline_of(result)
    detection = result.history.of(Waited)[-1].seconds
    assert 25 < detection < 200  # with the profile `wan`, a suspicion lasts 30 s
    assert max(printed_at.values()) - printed_at["kill 3"] < detection / 2
    (join,) = [command for command in result.history.of(Command) if isinstance(command.operation, Join)]
    assert 4 <= join.seconds < 40  # two round trips
    assert result.history.of(Life)[0].capabilities.interval == 2.0

    write_report([result], tmp_path)
    assert "speed 10" in (tmp_path / "junit.xml").read_text()
    assert str(library.judge_file(tmp_path / "fast-real-1.jsonl")) == "fast (real, seed 1, speed 10)"
