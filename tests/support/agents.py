"""Real agents for tests: alone, in pools, and in local clusters."""

import gzip
import http.client
import json
import re
import signal
import sys
import tempfile
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path
from typing import Any

from moot.gossip.serf.pools import PoolKind
from moot.http.client.api import ApiClient
from moot.lab.cluster.client import Cluster
from moot.lab.interpreter.result import OperationResult
from moot.lab.language.goals import Agreed, parse_goal
from moot.lab.language.syntax import parse_operation
from moot.lab.programs.description import local_spec
from tests.http.servers import HttpResponse
from tests.support.processes import MOOT, TIMEOUT, Net, start, until

KEY, OTHER_KEY = "cg8StVXbQJ0gPvMd9o7yrg==", "HS5lJ+XuTlYKWaeGYyG+/A=="
FREE_PORTS = ("--http-port", "0", "--rpc-port", "0", "--serf-port", "0")
RELOADED, NOT_RELOADED = "configuration reloaded", "configuration not reloaded, keeping the old one"


class Agent:
    """A `moot agent` process with JSON logs and a configuration file."""

    def __init__(self, folder: Path, options: Sequence[str], config: object) -> None:
        self.config_file, self._log = folder / "agent.json", folder / "log"
        self.config_file.write_text(json.dumps(config or {}))
        self.process = start([*MOOT, "agent", "--log-json", "--config", str(self.config_file), *options], self._log)
        self.started: dict[str, Any] = {}
        """The log line with the agent's `name` and its `http`, `rpc` and `gossip` addresses."""

    @property
    def url(self) -> str:
        return f"http://{self.started['http']}"

    @property
    def api(self) -> ApiClient:
        return ApiClient(self.url, timeout=TIMEOUT)

    def request(
        self, method: str, path: str, headers: Mapping[str, str] | None = None, body: str = ""
    ) -> HttpResponse:
        """Send a request. The body of a streamed response is not read, because it may never end."""
        with closing(http.client.HTTPConnection(self.started["http"], timeout=TIMEOUT)) as connection:
            connection.putrequest(method, path, skip_host="Host" in (headers or {}), skip_accept_encoding=True)
            length = {"Content-Length": str(len(body))} if body else {}
            for name, value in {**(headers or {}), **length}.items():
                connection.putheader(name, value)
            connection.endheaders(body.encode() or None)
            with connection.getresponse() as response:
                content = b"" if response.chunked else response.read()
        if response.getheader("Content-Encoding") == "gzip":
            content = gzip.decompress(content)
        return HttpResponse(response.status, {name.lower(): value for name, value in response.getheaders()}, content)

    def statuses(self) -> dict[str, str]:
        """Each member's status by name."""
        return {member["Name"]: member["Status"] for member in self.api.members()["Members"]}

    def wait_for_status(self, name: str, status: str | None) -> None:
        """Wait until the agent lists a member with this status. None means that the member is not listed."""
        until(lambda: self.statuses().get(name) == status, f"{name} is {status}")

    def log_text(self) -> str:
        return self._log.read_text(errors="replace")

    def lines(self, message: str) -> list[dict[str, Any]]:
        """The log lines with this message."""
        logged = map(json.loads, re.findall(r"^\{.*\}$", self.log_text(), re.MULTILINE))
        return [line for line in logged if line["@message"] == message]

    def wait_for(self, message: str, count: int = 1) -> dict[str, Any]:
        """Wait until a message has been logged `count` times, and return that line."""
        until(lambda: len(self.lines(message)) >= count or self.process.poll() is not None, message)
        assert len(self.lines(message)) >= count, f"the agent exited without logging {message!r}"
        return self.lines(message)[count - 1]

    def reload(self, config: object, expected: str = RELOADED) -> dict[str, Any]:
        """Rewrite the configuration file, send SIGHUP, and return the log line with the result."""
        self.config_file.write_text(config if isinstance(config, str) else json.dumps(config))
        before = len(self.lines(expected))
        self.process.send_signal(signal.SIGHUP)
        return self.wait_for(expected, before + 1)

    def signal(self, *numbers: int) -> int:
        """Send signals, and return the exit code."""
        for number in numbers:
            self.process.send_signal(number)
        return self.process.wait(TIMEOUT)


@contextmanager
def run_agent(
    *options: str, config: object = None, ports: Sequence[str] = FREE_PORTS, wait: bool = True
) -> Iterator[Agent]:
    """Start an agent, wait until it is listening, and kill it after the block."""
    with tempfile.TemporaryDirectory(prefix="moot-test-") as folder:
        agent = Agent(Path(folder), [*ports, *options], config)
        try:
            if wait:
                agent.started = agent.wait_for("agent started")
            yield agent
        finally:
            agent.signal(signal.SIGKILL)
            sys.stderr.write(f"--- {options} ---\n{agent.log_text()[-3000:]}")  # pytest shows this on failure


def wait_until_joined(*agents: Agent) -> None:
    """Wait until these agents list each other as alive, and no other members."""
    expected = {agent.started["name"]: "alive" for agent in agents}
    until(lambda: all(agent.statuses() == expected for agent in agents), f"all see {expected}")


class Pool(ExitStack):
    """Agents with the local profile and default ports, each on its own address. They end with the `with` block."""

    def __init__(self) -> None:
        super().__init__()
        self.net = Net()
        self.agents: list[Agent] = []

    def start(self, name: str, number: int, *options: str, config: object = None) -> Agent:
        """Start an agent on the address that ends in `number`."""
        options = ("--node", name, "--bind", self.net.host(number), "--profile", "local", *options)
        self.agents.append(self.enter_context(run_agent(*options, config=config, ports=())))
        return self.agents[-1]

    def join(self, *agents: Agent) -> None:
        """Join these agents, by default all, and wait until they see each other."""
        first, *others = agents or self.agents
        for other in others:
            assert other.api.join([first.started["gossip"]]) == (1, "")
        wait_until_joined(first, *others)


@contextmanager
def run_pool(size: int, *options: str) -> Iterator[list[Agent]]:
    """Run the agents `n1`, `n2` and so on as one pool."""
    with Pool() as pool:
        for number in range(1, size + 1):
            pool.start(f"n{number}", number, *options)
        pool.join()
        yield pool.agents


@contextmanager
def run_cluster(name: str = "moot", pool: PoolKind = "nomad", **spec: Any) -> Iterator[Cluster]:
    """Run a local cluster whose agents all see each other, as `moot cluster up` does."""
    with Cluster.start(local_spec(prefix=name, pool=pool, **spec), name) as cluster:
        cluster.start_agents()
        assert cluster.wait(Agreed(), TIMEOUT, starting=True) is not None
        yield cluster


def do(cluster: Cluster, operation: str) -> OperationResult:
    return cluster.do(parse_operation(operation))


def reach(cluster: Cluster, goal: str) -> None:
    assert cluster.wait(parse_goal(goal), TIMEOUT) is not None, cluster.status().views
