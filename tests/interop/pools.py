"""Serf pools of moot agents and real serf agents, each on its own address."""

import json
import os
import re
import subprocess
import sys
import tempfile
from collections.abc import Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import Any

from moot.agent.serf_rpc.client import RpcClient, RpcError
from moot.common.errors import MootError
from moot.http.client.api import ApiClient
from tests.support.processes import (
    GOSSIP_PORT,
    HTTP_PORT,
    MOOT_AGENT,
    SERF_AGENT,
    SERF_RPC_PORT,
    TIMEOUT,
    Net,
    start,
    until,
    within,
)

STARTED = re.compile(r"agent started!|Log data will now stream in")
"""The line that an agent prints once it is listening and has joined its `-join` addresses."""
USER_EVENT = re.compile(r"(?:user event: name=|user-event: )(\S+)")


def view_of(host: str) -> dict[str, str]:
    """Each member's status by name, or an empty dict while the agent does not respond."""
    try:
        with RpcClient(f"{host}:{SERF_RPC_PORT}") as client:
            return {member.name: member.status for member in client.members()}
    except OSError, MootError:
        return {}


class SerfAgent:
    """An agent of the kind `moot` or `serf` in a serf pool. Both kinds accept options such as `-tag=a=b`."""

    def __init__(self, kind: str, name: str, host: str, folder: Path, options: Sequence[str] = ()) -> None:
        self.name = name
        self.host = host
        self.log = folder / f"{name}.log"
        self.kind = kind
        self.options = list(options)
        self.address = f"{host}:{GOSSIP_PORT}"
        self.rpc = f"{host}:{SERF_RPC_PORT}"
        self.api = ApiClient(f"http://{host}:{HTTP_PORT}", timeout=30)
        """The HTTP API, which only moot agents have."""
        self.start()

    def start(self) -> None:
        """Start or restart the process, and wait until it is listening or has exited."""
        program = [
            argument.format(host=self.host) for argument in (MOOT_AGENT if self.kind == "moot" else SERF_AGENT)
        ]
        before = len(self.log_text()) if self.log.exists() else 0
        self.process = start([*program, f"-node={self.name}", *self.options], self.log)
        until(lambda: bool(STARTED.search(self.log_text(), before)) or self.process.poll() is not None, "the start")

    def restart_as(self, kind: str, *options: str) -> None:
        """Start the agent again as this kind, with additional options and a new log."""
        self.kind = kind
        self.options += options
        self.log.unlink()
        self.start()

    def kill(self) -> None:
        self.process.kill()
        self.process.wait(TIMEOUT)

    def log_text(self) -> str:
        return self.log.read_text(errors="replace")

    def user_events(self) -> list[str]:
        """Names of the user events in the log."""
        return USER_EVENT.findall(self.log_text())

    # through Serf's client RPC

    def call(self, command: str, **arguments: object) -> dict[Any, Any]:
        """The response to one request. Raises RpcError."""
        with RpcClient(self.rpc) as client:
            return dict(client.call(command, **arguments))

    def view(self) -> dict[str, str]:
        return view_of(self.host)

    def join(self, other: SerfAgent) -> None:
        """Join with retries, because serf's local profile has a timeout of one second."""

        def joined() -> bool:
            try:
                return bool(self.call("join", Existing=[other.address], Replay=False))
            except RpcError:
                return False

        until(joined, f"{self.name} joins {other.name}")

    def leave(self) -> None:
        self.call("leave")
        self.process.wait(30)

    # through the `serf` command

    def serf(self, *args: str) -> subprocess.CompletedProcess[str]:
        """Run a `serf` command on this agent."""
        env = os.environ | {"SERF_RPC_ADDR": self.rpc}
        return subprocess.run(
            ["serf", *args], input="", capture_output=True, timeout=TIMEOUT, errors="replace", env=env
        )

    def output(self, *args: str) -> str:
        """The output of a `serf` command that must succeed."""
        done = self.serf(*args)
        assert (done.returncode, done.stderr) == (0, ""), (self.name, args, done)
        return done.stdout

    def listing(self) -> dict[str, dict[str, Any]]:
        """Every member as in the JSON of `serf members`, by name."""
        members: list[dict[str, Any]] = json.loads(self.output("members", "-format=json"))["members"]
        found = {str(member["name"]): member for member in members or []}
        assert len(found) == len(members or []), f"{self.name} lists a name twice: {members}"
        return found


class SerfPool(ExitStack):
    """Agents that share some options. They end with the `with` block."""

    def __init__(self, *options: str) -> None:
        super().__init__()
        self.net = Net()  # first, because it may skip the test
        self.folder = Path(self.enter_context(tempfile.TemporaryDirectory(prefix="moot-test-")))
        self.agents: dict[str, SerfAgent] = {}
        self._options = options
        self.callback(self.print_logs)

    def start(self, kind: str, name: str, *options: str) -> SerfAgent:
        """Start an agent on the next address, and wait until it is listening."""
        agent = self.agents[name] = SerfAgent(kind, name, self.net.host(), self.folder, (*self._options, *options))
        self.callback(agent.kill)
        return agent

    def join_all(self) -> None:
        """Join all agents to the first one, and wait until they see each other."""
        first, *others = self.agents.values()
        for agent in others:
            agent.join(first)
        self.wait_for_view(self.all_alive)

    @property
    def all_alive(self) -> dict[str, str]:
        """The view in which all agents are alive."""
        return dict.fromkeys(self.agents, "alive")

    @property
    def running(self) -> list[SerfAgent]:
        return [agent for agent in self.agents.values() if agent.process.poll() is None]

    def wait_for_view(self, expected: dict[str, str]) -> None:
        """Wait until every running agent has this view. All must then list the same addresses, tags and versions."""
        running = self.running
        agreed = within(TIMEOUT, lambda: all(agent.view() == expected for agent in running))
        assert agreed, f"expected {expected}, but found {[(agent.name, agent.view()) for agent in running]}"
        listings = [sorted(agent.call("members")[b"Members"], key=str) for agent in running]
        assert all(listing == listings[0] for listing in listings), listings

    def print_logs(self) -> None:
        """Print the end of each log. pytest shows the output if the test fails."""
        for agent in self.agents.values():
            sys.stderr.write(f"--- {agent.name} ---\n{agent.log_text()[-3000:]}")
