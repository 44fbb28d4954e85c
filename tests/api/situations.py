"""Pools of real agents, each in a /24 of loopback of its own, and those that the recorded cases ask for.

In the recorded cases the agents have the addresses 127.0.0.N. Here `Place` replaces the first three numbers.
"""

import contextlib
import gzip
import http.client
import json
import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from moot.agent.client_mode import NEVER
from moot.http.client import ApiClient, ApiError
from tests.api.servers import Answer
from tests.support.processes import HTTP_PORT, Net, Process, until

KEY, OTHER_KEY = "cg8StVXbQJ0gPvMd9o7yrg==", "HS5lJ+XuTlYKWaeGYyG+/A=="
PATIENCE = 60.0
"""Seconds: on a busy machine it may take half of them until a member counts as failed."""


class Place:
    """A /24 in place of 127.0.0.0."""

    def __init__(self) -> None:
        self._prefix = Net().host().rpartition(".")[0]

    def host(self, number: int) -> str:
        return f"{self._prefix}.{number}"

    def moved(self, case: Mapping[str, Any]) -> Any:  # noqa: ANN401 - JSON of any shape
        """The case with the addresses of this place, also in its regular expressions."""
        text = json.dumps(case).replace("127.0.0.", f"{self._prefix}.")
        return json.loads(text.replace(r"127\\.0\\.0\\.", self._prefix.replace(".", r"\\.") + r"\\."))


class Agent(Process):
    """A `moot agent` with the usual ports."""

    def __init__(
        self, name: str, host: str, folder: Path, flags: Sequence[str], settings: Mapping[str, object]
    ) -> None:
        super().__init__(name, host, folder)
        self._flags = flags
        self._config = folder / f"{name}.json"
        self._config.write_text(json.dumps(settings))
        self.api = ApiClient(f"http://{host}:{HTTP_PORT}", timeout=PATIENCE)

    def command(self) -> list[str]:
        given = ["--node", self.name, "--bind", self.host, "--profile", "local", "--config", str(self._config)]
        return [sys.executable, "-m", "moot", "agent", *given, *self._flags]

    def answers(self) -> bool:
        try:
            self.api.request("GET", "/v1/regions")
        except ApiError as error:
            return error.status != 0
        return True

    def statuses(self) -> dict[str, str]:
        """Member name to status, in this agent's view."""
        return {member["Name"]: member["Status"] for member in self.api.members()["Members"]}

    def ask(self, method: str, path: str, headers: Mapping[str, str] | None = None, body: str = "") -> Answer:
        """Send a request with no other headers."""
        with contextlib.closing(http.client.HTTPConnection(self.host, HTTP_PORT, timeout=PATIENCE / 2)) as connection:
            connection.putrequest(method, path, skip_accept_encoding=True)
            length = {"Content-Length": str(len(body))} if body else {}
            for name, value in {**(headers or {}), **length}.items():
                connection.putheader(name, value)
            connection.endheaders(body.encode() or None)
            response = connection.getresponse()
            headers = {name.lower(): value for name, value in response.getheaders()}
            content = response.read()
            if headers.get("content-encoding") == "gzip":
                content = gzip.decompress(content)
            return Answer(response.status, headers, content)


@dataclass
class Stage:
    """Agents that end with the stage."""

    place: Place
    folder: Path
    stack: ExitStack
    agents: list[Agent] = field(default_factory=list)

    def start(self, name: str, number: int, *flags: str, settings: Mapping[str, object] | None = None) -> Agent:
        """Start an agent at 127.0.0.`number`."""
        agent = Agent(name, self.place.host(number), self.folder, flags, settings or {})
        agent.launch()
        self.stack.callback(agent.kill)
        agent.wait()
        self.agents.append(agent)
        return agent

    def join(self, *agents: Agent) -> None:
        """Make one pool of these agents, or of all, and wait until they agree."""
        first, *others = agents or self.agents
        for other in others:
            assert other.api.join([first.host]) == (1, "")
        everyone = [first, *others]
        self.wait(lambda: all(list(peer.statuses().values()) == ["alive"] * len(everyone) for peer in everyone))

    def wait(self, condition: Callable[[], bool]) -> None:
        """Wait for a condition."""
        until("the expected state", condition, PATIENCE, self.agents)

    def end(self, status: str) -> None:
        """Kill the last agent, or let it leave. Waits until the first one sees it."""
        agent = self.agents.pop()
        if status == "left":
            agent.api.leave()
        else:
            agent.kill()
        self.wait(lambda: list(self.agents[0].statuses().values()).count(status) == 1)


@contextlib.contextmanager
def staged(folder: Path, build: Callable[[Stage], object] = lambda stage: None) -> Iterator[Stage]:
    """The agents that `build` starts."""
    with ExitStack() as stack:
        stage = Stage(Place(), folder, stack)
        build(stage)
        yield stage


def server(*flags: str, **settings: object) -> Callable[[Stage], object]:
    """The server s1, alone."""
    return lambda stage: stage.start("s1", 2, *flags, settings=settings)


def beside(name: str, number: int, *flags: str, own: Sequence[str] = ()) -> Callable[[Stage], object]:
    """The server s1 and another agent, not joined."""
    return lambda stage: (stage.start("s1", 12, *own), stage.start(name, number, *flags))


def servers(*flags: str, last: str = "", joined: bool = True) -> Callable[[Stage], None]:
    """The servers s1, s2 and s3, the last of which `failed`, `left`, or was `forced` to leave."""

    def build(stage: Stage) -> None:
        for number in (1, 2, 3):
            stage.start(f"s{number}", number + 1, *flags, settings={"server": {"bootstrap_expect": 3}})
        if joined:
            stage.join()
        if last:
            stage.end("left" if last == "left" else "failed")
        if last == "forced":
            stage.agents[0].api.force_leave("s3.global")
            stage.wait(lambda: all(peer.statuses()["s3.global"] == "left" for peer in stage.agents))

    return build


def regions(*, failed: bool = False) -> Callable[[Stage], None]:
    """The server s1 in the region global, and e1 in eu."""

    def build(stage: Stage) -> None:
        stage.start("s1", 2)
        stage.start("e1", 4, "--region", "eu")
        stage.join()
        if failed:
            stage.end("failed")

    return build


def client(*known: int, running: Sequence[int] = (), killed: bool = False) -> Callable[[Stage], None]:
    """The client c1, which knows some servers, and the servers that are running; all by their numbers."""

    def build(stage: Stage) -> None:
        addresses = ",".join(stage.place.host(number) for number in known)
        asked = stage.start("c1", 8, "--client", *(["--servers", addresses] if known else []))
        started = [stage.start(f"s{number - 1}", number) for number in running or known]
        if started:
            stage.join(*started)
        if known:
            stage.wait(lambda: asked.api.self_()["stats"]["client"]["last_heartbeat"] != NEVER)
        if killed:
            started[0].kill()

    return build


SITUATIONS: dict[str, Callable[[Stage], object]] = {
    "server": server(),
    "server with the token s3cret": server(moot={"token": "s3cret"}),
    f"server with the key {KEY}": server("--encrypt", KEY),
    "server with the response header x-custom-one": server(http_api_response_headers={"x-custom-one": "abc"}),
    "dev": lambda stage: stage.start("bacon-mac", 1, "--dev"),
    "3 servers": servers(),
    "3 servers, not joined": servers(joined=False),
    "3 servers, s3 failed": servers(last="failed"),
    "3 servers, s3 left": servers(last="left"),
    "3 servers with a key, s3 forced to leave": servers("--encrypt", KEY, last="forced"),
    "s1 in global, e1 in eu": regions(),
    "s1 in global, e1 in eu failed": regions(failed=True),
    "client": client(),
    "client of s1": client(2),
    "client of s1, which was killed": client(2, killed=True),
    "client of s1 and s2": client(2, 3),
    "client without servers; s1 and s2 are up": client(running=(2, 3)),
    "server; the serf agent plain at 127.0.0.5": beside("plain", 5, "--pool", "serf"),
    "server; another with a key at 127.0.0.2": beside("s2", 2, "--encrypt", KEY),
    "server with a key; another without at 127.0.0.5": beside("s2", 5, own=("--encrypt", KEY)),
    "server with a key; another with another key at 127.0.0.2": beside(
        "s2", 2, "--encrypt", OTHER_KEY, own=("--encrypt", KEY)
    ),
}
"""By the names in the recorded cases, which ask the first agent."""
