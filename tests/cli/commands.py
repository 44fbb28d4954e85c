"""Real agents and real command lines for the tests of this folder."""

import contextlib
import json
import signal
import sys
import tempfile
import warnings
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from click.testing import CliRunner

from moot.agent import main
from moot.http.client import ApiClient, ApiError
from tests.support import processes
from tests.support.pids import started_at

PATIENCE = processes.DEADLINE
"""Seconds after which a live test gives up; generous, the machine may be busy."""
MOOT = processes.MOOT


@dataclass(frozen=True)
class Done:
    """The exit code and the output of a command."""

    returncode: int
    stdout: str
    stderr: str


def moot(*arguments: str, stdin: str | bytes = "", **environment: str) -> Done:
    """Run a command inside this process, with `stdin` on its standard input."""
    with CliRunner(env=environment).isolation(stdin) as (output, errors, _), warnings.catch_warnings():
        warnings.simplefilter("ignore", ResourceWarning)  # files stay open, and clusters may outlive the command
        try:
            code = main.run(arguments)
        except SystemExit as end:  # after completion
            code = int(end.code or 0)
        for stream in (sys.stdout, sys.stderr):
            stream.flush()
        return Done(code, output.getvalue().decode(), errors.getvalue().decode())


def complete(line: str, **environment: str) -> list[str]:
    """The completions that bash offers for a command line."""
    done = moot(_MOOT_COMPLETE="bash_complete", COMP_WORDS=line, COMP_CWORD=str(line.count(" ")), **environment)
    return [item.removeprefix("plain,") for item in done.stdout.split()]


def until(holds: Callable[[], bool], what: str) -> None:
    """Wait for a condition; fails the test with `what` after a timeout."""
    processes.until(what, holds, PATIENCE)


def running(pid: int) -> bool:
    """Whether the process exists and is not a zombie."""
    return started_at(pid) is not None


class RunningAgent:
    """One `moot agent` with JSON logs. `started` is its machine-readable line."""

    def __init__(self, process: processes.Running, output: Path) -> None:
        self.process = process
        self._output = output
        self.started: dict[str, Any] = {}

    @property
    def client(self) -> ApiClient:
        return ApiClient(self.url, timeout=PATIENCE)

    @property
    def url(self) -> str:
        return f"http://{self.started['http']}"

    def text(self) -> str:
        """The agent's stdout and stderr."""
        return self._output.read_text(errors="replace")

    def lines(self, message: str) -> list[dict[str, Any]]:
        """The log lines with this text."""
        logged = [
            json.loads(line) for line in self.text().splitlines() if line.startswith("{") and line.endswith("}")
        ]
        return [line for line in logged if line["@message"] == message]

    def wait_for(self, message: str, number: int = 1) -> dict[str, Any]:
        """The log line with this text, once it is there `number` times."""
        until(lambda: len(self.lines(message)) >= number, f"{message!r} in the log of the agent:\n{self.text()}")
        return self.lines(message)[number - 1]

    def signal(self, *numbers: signal.Signals) -> int:
        """Send signals, and return the exit code."""
        for number in numbers:
            self.process.send_signal(number)
        return self.process.wait(PATIENCE)

    def statuses(self) -> dict[str, str]:
        """Each member's status by name; empty if the agent does not respond."""
        try:
            return {member["Name"]: member["Status"] for member in self.client.members()["Members"]}
        except ApiError:
            return {}


@contextlib.contextmanager
def launched(*arguments: str, ready: bool = True) -> Iterator[RunningAgent]:
    """An agent on any free ports of 127.0.0.1, ended after the block. `ready` waits until it serves HTTP."""
    with tempfile.NamedTemporaryFile() as output:
        ports = ["--http-port", "0", "--rpc-port", "0", "--serf-port", "0"]
        log = Path(output.name)
        process = processes.start([*MOOT, "agent", "--log-json", *ports, *arguments], log)
        agent = RunningAgent(process, log)
        try:
            if ready:
                agent.started = agent.wait_for("agent started")
            yield agent
        finally:
            process.kill()
            process.wait()


@contextlib.contextmanager
def pool(count: int, *arguments: str) -> Iterator[list[RunningAgent]]:
    """Agents `n1`, `n2` … with the local profile that all see each other alive."""
    with contextlib.ExitStack() as stack:
        agents: list[RunningAgent] = []
        for number in range(1, count + 1):
            seed = ["--join", agents[0].started["gossip"]] if agents else []
            given = ["--node", f"n{number}", "--profile", "local", *seed, *arguments]
            agents.append(stack.enter_context(launched(*given)))
        until(lambda: all(agrees(agent, "alive", count) for agent in agents), "a complete pool")
        yield agents


def agrees(agent: RunningAgent, status: str, count: int) -> bool:
    """Whether the agent sees `count` members with that status."""
    return list(agent.statuses().values()).count(status) == count


def all_see(agents: Sequence[RunningAgent], name: str, status: str) -> bool:
    """Whether every agent sees the member with that status."""
    return all(agent.statuses().get(name) == status for agent in agents)
