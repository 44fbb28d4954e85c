"""Start processes on loopback addresses, wait for them, and end them."""

import itertools
import multiprocessing
import os
import random
import signal
import socket
import subprocess
import sys
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import IO, Any

TIMEOUT = 90.0
"""Seconds until a test gives up waiting. This is generous because the machine may be busy."""
GOSSIP_PORT = 7946
HTTP_PORT = 4646
SERF_RPC_PORT = 7373

MOOT = (sys.executable, "-m", "moot")
# command lines of agents in a serf pool; `{host}` stands for the address
MOOT_AGENT = (
    *(*MOOT, "agent", "--pool=serf", "--bind={host}", f"--serf-port={GOSSIP_PORT}"),
    *(f"--ipc-addr={{host}}:{SERF_RPC_PORT}", "--log-level=info,serf=debug"),
)
SERF_AGENT = ("serf", "agent", f"-bind={{host}}:{GOSSIP_PORT}", f"-rpc-addr={{host}}:{SERF_RPC_PORT}")


class Net:
    """A random /24 loopback network, which keeps the agents of concurrent tests apart. Skips the test on macOS."""

    def __init__(self) -> None:
        if sys.platform != "linux":
            import pytest  # only here, because forked agents and the benchmarks import this module too

            pytest.skip("needs more loopback addresses than 127.0.0.1")
        rng = random.SystemRandom()
        self._numbers = itertools.count(1)
        while True:
            self.prefix = f"127.{rng.randrange(100, 240)}.{rng.randrange(256)}."  # local clusters use 127.77
            if all(_is_free(self.host(1), port) for port in (GOSSIP_PORT, HTTP_PORT, SERF_RPC_PORT)):
                break

    def host(self, number: int = 0) -> str:
        """The address that ends in `number`, by default the next one."""
        return f"{self.prefix}{number or next(self._numbers)}"


def any_host() -> str:
    """An address for a test that takes free ports. It is the test's own, except on macOS."""
    return Net().host() if sys.platform == "linux" else "127.0.0.1"


def _is_free(host: str, port: int) -> bool:
    with suppress(OSError), socket.create_server((host, port)):
        return True
    return False


def within(seconds: float, condition: Callable[[], bool]) -> bool:
    """Poll a condition, and return whether it became true in time."""
    deadline, pause = time.monotonic() + seconds, 0.01
    while not condition():
        if time.monotonic() >= deadline:
            return False
        time.sleep(pause)
        pause = min(pause * 1.3, 0.1)
    return True


def until(condition: Callable[[], bool], description: str) -> None:
    """Poll a condition until it is true. Fails the test after TIMEOUT."""
    assert within(TIMEOUT, condition), f"timed out: {description}"


FORKS = multiprocessing.get_context("forkserver")
"""Forking an agent from a process that has imported its modules is ten times faster than starting Python."""
FORKS.set_forkserver_preload(["moot.cli.agent", "tests.support.processes"])


class Fork:
    """A forked `moot` command, with the methods of Popen."""

    def __init__(self, arguments: Sequence[str], log: Path) -> None:
        self._process = FORKS.Process(target=_run, args=(arguments, dict(os.environ), log), daemon=True)
        self._process.start()
        assert self._process.pid is not None
        self.pid = self._process.pid

    def poll(self) -> int | None:
        return self._process.exitcode

    def wait(self, timeout: float = TIMEOUT) -> int:
        self._process.join(timeout)
        code = self.poll()
        assert code is not None, f"the process did not exit within {timeout:g} s"
        return code

    def send_signal(self, number: int) -> None:
        if self.poll() is None:
            os.kill(self.pid, number)

    def kill(self) -> None:
        self.send_signal(signal.SIGKILL)


def _run(arguments: Sequence[str], environment: Mapping[str, str], log: Path) -> None:
    """Run a command in the forked process."""
    os.environ.clear()
    os.environ.update(environment)
    with log.open("ab") as output:
        for descriptor in (1, 2):
            os.dup2(output.fileno(), descriptor)
    from moot.cli.main import main

    main(arguments)


Child = Fork | subprocess.Popen[bytes]


def start(command: Sequence[str], log: Path) -> Child:
    """Start a command and append its output to `log`."""
    log.touch()
    if tuple(command[: len(MOOT)]) == MOOT:
        return Fork(command[len(MOOT) :], log)
    with log.open("ab") as output:
        return subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=output, stderr=subprocess.STDOUT)


class Piped(subprocess.Popen[str]):
    """A process whose output the test reads. Leaving its `with` block kills it."""

    stdout: IO[str]
    stderr: IO[str]

    def __init__(self, *command: str) -> None:
        super().__init__(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True)

    def finish(self, number: int = 0) -> tuple[int, str]:
        """Send a signal, if given, and wait for the exit. Returns the exit code and stderr."""
        self.send_signal(number)
        _, errors = self.communicate(timeout=TIMEOUT)
        return self.returncode, errors

    def __exit__(self, *error: Any) -> None:
        self.kill()
        super().__exit__(*error)


def is_running(pid: int) -> bool:
    """Whether the process exists and is not a zombie."""
    return started_at(pid) is not None


@dataclass(frozen=True)
class Process:
    """A process, whose start time distinguishes it from a later one with the same pid."""

    pid: int
    started: int

    def alive(self) -> bool:
        return started_at(self.pid) == self.started

    def kill(self, number: signal.Signals) -> bool:
        """Send a signal. Returns False if the process has already exited."""
        if alive := self.alive():
            os.kill(self.pid, number)
        return alive


def started_at(pid: int) -> int | None:
    """When the process started, in a unit that depends on the system; None if it has exited.

    A killed process is a zombie as soon as its first thread exits, but keeps its ports until the last one does.
    """
    return _start_in_proc(pid) if sys.platform == "linux" else _start_in_ps(pid)


def _start_in_ps(pid: int) -> int | None:
    state, _, date = ps(pid, "stat", "lstart").partition(" ")
    return int(time.mktime(time.strptime(date.strip()))) if state and not state.startswith("Z") else None


def ps(pid: int, *fields: str) -> str:
    """What `ps` says about a process; empty if there is none."""
    command = ["ps", "-ww", "-p", str(pid), *(f"-o{field}=" for field in fields)]
    return subprocess.run(command, capture_output=True, text=True, env=os.environ | {"LC_ALL": "C"}).stdout.strip()


def _start_in_proc(pid: int) -> int | None:
    try:
        state, *fields = Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].split()
    except OSError:
        return None
    if state == b"X" or (state == b"Z" and int(fields[16]) <= 1):
        return None
    return int(fields[18])


def identify(pid: int) -> Process:
    """The process that runs under a pid now. Raises ProcessLookupError if there is none."""
    started = started_at(pid)
    if started is None:
        raise ProcessLookupError(pid)
    return Process(pid, started)
