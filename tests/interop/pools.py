"""Pools of real agents, moot's and serf's, each at an address of its own."""

import json
import os
import re
import subprocess
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any

from moot.agent.serf_rpc.client import RpcClient, RpcError
from moot.gossip.errors import GossipError
from moot.http.client import ApiClient
from tests.support.processes import GOSSIP_PORT, HTTP_PORT, KINDS, SERF_RPC_PORT, Net, Process, View, until

STARTED = re.compile(r"agent started!|Log data will now stream in")
"""The line that an agent prints once it is listening and has joined its `-join` addresses."""
USER_EVENT = re.compile(r"(?:user event: name=|user-event: )(\S+)")


class Agent(Process):
    """An agent of the kind `moot` or `serf` in a serf pool. Both kinds know `options` such as `-tag=a=b`."""

    def __init__(self, kind: str, name: str, host: str, folder: Path, options: Sequence[str] = ()) -> None:
        super().__init__(name, host, folder)
        self.kind = kind
        self.options = list(options)
        self.address = f"{host}:{GOSSIP_PORT}"
        self.rpc = f"{host}:{SERF_RPC_PORT}"
        self.api = ApiClient(f"http://{host}:{HTTP_PORT}", timeout=30)
        """The HTTP API, which only our agents have."""
        self._logged_before = 0

    def command(self) -> list[str]:
        return [*(word.format(host=self.host) for word in KINDS[self.kind]), f"-node={self.name}", *self.options]

    def launch(self) -> None:
        self._logged_before = self.log.stat().st_size if self.log.exists() else 0
        super().launch()

    def restart_as(self, kind: str, *options: str) -> None:
        """Start it again as this kind, with a new log. Options, if given, replace the old ones."""
        self.kind = kind
        self.options = list(options) or self.options
        self.log.unlink(missing_ok=True)
        self.start()

    def answers(self) -> bool:
        return STARTED.search(self.log.read_bytes()[self._logged_before :].decode(errors="replace")) is not None

    def user_events(self) -> list[str]:
        """Names of the user events in the log."""
        return USER_EVENT.findall(self.log_text())

    # by Serf's client RPC

    def call(self, command: str, **arguments: object) -> dict[Any, Any]:
        """The response to one request. Raises RpcError."""
        with RpcClient(self.rpc) as client:
            return dict(client.call(command, **arguments))

    def view(self) -> View:
        """Member name to status; empty while the agent does not respond."""
        try:
            with RpcClient(self.rpc) as client:
                return {member.name: member.status for member in client.members()}
        except (OSError, GossipError):
            return {}

    def join(self, other: "Agent") -> None:
        """Join with retries, because serf's local profile has a timeout of one second."""

        def joined() -> bool:
            try:
                return bool(self.call("join", Existing=[other.address], Replay=False))
            except RpcError:
                return False

        until(f"{self.name} joins {other.name}", joined, logs=[self])

    def leave(self) -> None:
        self.call("leave")
        self.process.wait(30)

    # by the `serf` command

    def ask(self, *args: str) -> subprocess.CompletedProcess[str]:
        """Run a `serf` command on this agent."""
        return subprocess.run(
            ["serf", *args],
            capture_output=True,
            stdin=subprocess.DEVNULL,
            timeout=60,
            check=False,
            encoding="utf-8",
            errors="replace",
            env=os.environ | {"SERF_RPC_ADDR": self.rpc},
        )

    def output(self, *args: str) -> str:
        """The output of a `serf` command that must succeed."""
        done = self.ask(*args)
        assert (done.returncode, done.stderr) == (0, ""), (self.name, args, done)
        return done.stdout

    def listing(self) -> dict[str, dict[str, Any]]:
        """Every member as in the JSON of `serf members`, by name."""
        members: list[dict[str, Any]] = json.loads(self.output("members", "-format=json"))["members"]
        found = {str(member["name"]): member for member in members or []}
        assert len(found) == len(members or []), f"{self.name} lists a name twice: {members}"
        return found


class Pool:
    """Starts agents, and ends them all. They get `options` before their own."""

    def __init__(self, folder: Path, *options: str) -> None:
        self.folder = folder
        self.agents: dict[str, Agent] = {}
        self._options = options
        self._net = Net()

    def host(self) -> str:
        """An address that nothing else in this pool has."""
        return self._net.host()

    def begin(self, kind: str, name: str, *options: str) -> Agent:
        """Start an agent without waiting."""
        agent = self.agents[name] = Agent(kind, name, self.host(), self.folder, (*self._options, *options))
        agent.launch()
        return agent

    def start(self, kind: str, name: str, *options: str) -> Agent:
        """Start an agent and wait until it listens."""
        agent = self.begin(kind, name, *options)
        agent.wait()
        return agent

    def gather(self) -> None:
        """Wait for all agents, let them join the first one, and wait until they see each other."""
        first, *others = self.agents.values()
        for agent in (first, *others):
            agent.wait()
        for agent in others:
            agent.join(first)
        self.settle(self.whole)

    @property
    def whole(self) -> View:
        """The view in which all agents are alive."""
        return dict.fromkeys(self.agents, "alive")

    @property
    def running(self) -> list[Agent]:
        return [agent for agent in self.agents.values() if agent.process.poll() is None]

    def settle(self, expected: View) -> None:
        """Wait until every running agent has this view. All must then list the same addresses, tags and versions."""
        running = self.running
        until(
            f"all of {[agent.name for agent in running]} see {expected}",
            lambda: all(agent.view() == expected for agent in running),
            logs=running,
        )
        listings = [sorted(agent.call("members")[b"Members"], key=str) for agent in running]
        assert all(listing == listings[0] for listing in listings), listings

    def close(self) -> None:
        """End every process by its pid."""
        for agent in self.running:
            agent.kill()


@contextmanager
def agents(*options: str) -> Iterator[Pool]:
    """A pool whose agents and files are removed after the block."""
    with tempfile.TemporaryDirectory(prefix="moot-test-") as folder, closing(Pool(Path(folder), *options)) as pool:
        yield pool
