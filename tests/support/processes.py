"""Processes on loopback addresses of their own: how tests start them, wait for them and end them."""

import multiprocessing
import os
import random
import signal
import socket
import subprocess
import sys
import time
from abc import ABC, abstractmethod
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path

DEADLINE = 90.0
"""Default timeout in seconds."""
GOSSIP_PORT = 7946
HTTP_PORT = 4646
SERF_RPC_PORT = 7373

MOOT = (sys.executable, "-m", "moot")
Program = tuple[str, ...]
"""The command line of an agent, with `{host}` for its address. Options that both kinds know follow."""
MOOT_AGENT: Program = (
    *(*MOOT, "agent", "--pool=serf", "--bind={host}", f"--serf-port={GOSSIP_PORT}"),
    *(f"--ipc-addr={{host}}:{SERF_RPC_PORT}", "--log-level=info,serf=debug"),
)
SERF_AGENT: Program = ("serf", "agent", f"-bind={{host}}:{GOSSIP_PORT}", f"-rpc-addr={{host}}:{SERF_RPC_PORT}")
KINDS = {"moot": MOOT_AGENT, "serf": SERF_AGENT}

View = dict[str, str]
"""Member name to status, as one agent sees it."""


class Net:
    """A /24 of loopback chosen at random, 127.x.y.0, whose first address has the agent's ports free."""

    def __init__(self) -> None:
        rng = random.Random(os.urandom(8))
        while True:
            self._prefix = f"127.{rng.randrange(16, 240)}.{rng.randrange(256)}"
            if all(self._free(f"{self._prefix}.1", port) for port in (GOSSIP_PORT, HTTP_PORT, SERF_RPC_PORT)):
                break
        self._last = 0

    def host(self) -> str:
        """The next address."""
        self._last += 1
        return f"{self._prefix}.{self._last}"

    @staticmethod
    def _free(host: str, port: int) -> bool:
        with socket.socket() as probe:
            try:
                probe.bind((host, port))
            except OSError:
                return False
        return True


def until(
    what: str, condition: Callable[[], bool], deadline: float = DEADLINE, logs: Sequence["Process"] = ()
) -> float:
    """Wait for a condition and return the seconds that it took. After a timeout, fail with the agents' logs."""
    begun = time.monotonic()
    while not condition():
        if time.monotonic() - begun > deadline:
            tails = "\n".join(f"--- {agent.name} ---\n{agent.log_text()[-3000:]}" for agent in logs)
            raise AssertionError(f"not within {deadline:g} s: {what}\n{tails}")
        time.sleep(0.05)
    return time.monotonic() - begun


FORKS = multiprocessing.get_context("forkserver")
"""Starts a process that loads the agent's modules once, and forks the agents: that takes a tenth of the time."""
FORKS.set_forkserver_preload(["moot.agent.commands.agent", "tests.support.processes"])


class Fork:
    """A forked `moot` command, with the methods of Popen."""

    def __init__(self, arguments: Sequence[str], log: Path) -> None:
        self._process = FORKS.Process(target=_run, args=(arguments, dict(os.environ), log), daemon=True)
        self._process.start()
        assert self._process.pid is not None
        self.pid = self._process.pid

    def poll(self) -> int | None:
        return self._process.exitcode

    def wait(self, timeout: float = DEADLINE) -> int:
        self._process.join(timeout)
        code = self.poll()
        assert code is not None, f"the process does not end within {timeout:g} s"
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
    from moot.agent.main import main

    main(arguments)


Running = Fork | subprocess.Popen[bytes]


def start(command: Sequence[str], log: Path) -> Running:
    """Start a command that writes to the end of this file."""
    log.touch()
    if tuple(command[: len(MOOT)]) == MOOT:
        return Fork(command[len(MOOT) :], log)
    with log.open("ab") as output:
        return subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=output, stderr=subprocess.STDOUT)


class Process(ABC):
    """An agent's process and its log."""

    def __init__(self, name: str, host: str, folder: Path) -> None:
        self.name = name
        self.host = host
        self.log = folder / f"{name}.log"
        self.process: Running

    @abstractmethod
    def command(self) -> list[str]:
        """The command line."""

    @abstractmethod
    def answers(self) -> bool:
        """Whether the agent is ready for requests."""

    def launch(self) -> None:
        """Start or restart the process without waiting."""
        self.process = start(self.command(), self.log)

    def wait(self) -> None:
        """Wait until the agent is ready."""
        until(f"{self.name} answers", self._answers_or_died)

    def start(self) -> None:
        """Start or restart the process, and wait until it is ready."""
        self.launch()
        self.wait()

    def _answers_or_died(self) -> bool:
        if self.process.poll() is not None:
            raise AssertionError(f"{self.name} ended with {self.process.poll()}:\n{self.log_text()[-3000:]}")
        return self.answers()

    def log_text(self) -> str:
        return self.log.read_text(errors="replace")

    def kill(self) -> None:
        """Send SIGKILL and wait for the exit."""
        self.process.kill()
        self.process.wait(10)
