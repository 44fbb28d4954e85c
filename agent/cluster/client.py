"""Starts local clusters, finds them, and sends requests to their supervisors. All calls block."""

import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Any, BinaryIO, Final, Self

from msgspec import convert
from msgspec.json import decode, encode

from moot.agent.cluster import directory
from moot.agent.cluster.model import ClusterConfig, ClusterError, ClusterStatus, OperationResult
from moot.gossip.errors import ConfigError

SERVER: Final = (sys.executable, "-P", "-m", "moot.agent.cluster.server")
"""-P prevents imports from the current directory."""


class Cluster:
    """A running cluster. Leaving the `with` block shuts it down, if this object started it and has not detached."""

    def __init__(self, name: str, supervisor: "subprocess.Popen[bytes] | None" = None) -> None:
        self.name = name
        self._supervisor = supervisor

    @classmethod
    def start(cls, config: ClusterConfig) -> "Cluster":
        """Start the supervisor of a new cluster, which ends with this process. Raises ClusterError.

        `start_agents` starts the agents.
        """
        supervisor = subprocess.Popen(SERVER, stdin=subprocess.PIPE, stdout=subprocess.PIPE, start_new_session=True)
        assert supervisor.stdin is not None
        assert supervisor.stdout is not None
        try:
            supervisor.stdin.write(encode(config) + b"\n")
            supervisor.stdin.flush()
            response: dict[str, str] = decode(supervisor.stdout.readline() or b"{}")
        except KeyboardInterrupt:
            supervisor.communicate()  # it exits when its standard input closes
            raise
        if "name" not in response:
            supervisor.communicate()
            raise ClusterError(response.get("error", "the supervisor exited during startup"))
        return cls(response["name"], supervisor)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        if self._supervisor is not None:
            self.end()

    def start_agents(self) -> None:
        """Start all agents. Returns when they are listening. Raises ClusterError."""
        self._ask("start")

    def status(self) -> ClusterStatus:
        return convert(self._ask("status"), ClusterStatus)

    def do(self, operation: str) -> OperationResult:
        """Run an operation such as `kill 3` or `loss 10%`, and return once it has taken effect."""
        return convert(self._ask("do", operation=str(operation)), OperationResult)

    def begin(self, operation: str) -> None:
        """Run an operation in the background. The cluster's status is `busy` until it finishes."""
        self._ask("begin", operation=str(operation))

    def wait(self, goal: str, within: float, *, starting: bool = False) -> float | None:
        """Wait until a goal such as `agreed` is reached; returns the seconds it took.

        Returns None after `within` seconds. While the cluster is `starting`, an agent that ends raises ClusterError.
        """
        took: float | None = self._ask("wait", until=str(goal), within=within, starting=starting)
        return took

    def scenario(self) -> str:
        """All operations so far, as the text of a scenario file."""
        text: str = self._ask("scenario")
        return text

    def page(self, port: int = 0) -> str:
        """The URL of the live page, including its token. Port 0 selects the first free port from 4640."""
        address: str = self._ask("page", port=port)
        return address

    @contextmanager
    def history(self, *, follow: bool = False) -> Iterator[Iterator[str]]:
        """Yield the history's header, then one line per record. With `follow`, keep yielding new records."""
        with self._request("history", follow=follow) as lines:
            yield _until_result(lines)

    def detach(self) -> None:
        """Keep the cluster running after this process ends."""
        self._ask("detach")
        if self._supervisor is not None:
            self._close(self._supervisor)
            self._supervisor = None

    def end(self) -> None:
        """Shut down the cluster, and wait for its processes to exit. Safe to call more than once."""
        with suppress(ClusterError):
            self._ask("down")
        if self._supervisor is not None:
            self._close(self._supervisor)
            self._supervisor.wait()
            self._supervisor = None

    @staticmethod
    def _close(supervisor: "subprocess.Popen[bytes]") -> None:
        for pipe in (supervisor.stdin, supervisor.stdout):
            if pipe is not None:
                pipe.close()

    def _ask(self, call: str, **arguments: object) -> Any:  # noqa: ANN401  # each request has a result of its own
        """Send a request and return its result. Raises ClusterError."""
        response = {}
        with suppress(ConnectionError), self._request(call, **arguments) as lines:
            response = decode(lines.readline() or b"{}")
        if not response:
            message = f"cluster {self.name} has ended"
            with suppress(FileNotFoundError):  # only a supervisor that failed leaves its log
                message += "\n" + (directory.clusters_directory() / self.name / directory.LOG).read_text()
            raise ClusterError(message.strip())
        if "error" in response:
            raise ClusterError(response["error"])
        return response["result"]

    @contextmanager
    def _request(self, call: str, **arguments: object) -> Iterator[BinaryIO]:
        """Send a request, and yield the file from which to read the response."""
        with socket.socket(socket.AF_UNIX) as connection, connection.makefile("rb") as lines:
            try:
                with directory.socket_path(directory.clusters_directory() / self.name) as path:
                    connection.connect(path)
            except OSError:
                raise ClusterError(f"cluster {self.name} is not running") from None
            connection.sendall(encode({"call": call, **arguments}) + b"\n")
            yield lines


def _until_result(lines: BinaryIO) -> Iterator[str]:
    """Yield the lines of a streamed response, except the final result."""
    while (line := lines.readline()) and not line.startswith(b'{"result"'):
        yield line.decode().rstrip("\n")


def find(name: str | None = None) -> Cluster:
    """Find a running cluster. The name may be omitted if only one is running. Raises ConfigError."""
    running = directory.running_clusters()
    if name is None and len(running) > 1:
        raise ConfigError(f"{len(running)} clusters are running; choose one with --name: {', '.join(running)}")
    if name not in (None, *running) or not running:
        which = "no cluster" if name is None else f"no cluster {name}"
        named = "" if name in (None, "moot") else f" --name {name}"
        raise ConfigError(f"{which} is running; `moot cluster up 3{named}` starts one")
    return Cluster(name or running[0])
