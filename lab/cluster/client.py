"""Starts local clusters, finds them, and sends requests to their supervisors. All calls block."""

import socket
import subprocess
import sys
from contextlib import suppress
from typing import Any, Final, Self

from msgspec import convert
from msgspec.json import decode, encode

from moot.gossip.errors import ConfigError
from moot.lab.cluster import directory
from moot.lab.cluster.model import ClusterConfig, ClusterError, ClusterStatus, OperationResult

SERVER: Final = (sys.executable, "-P", "-m", "moot.lab.supervise")
"""The supervisor's command line. The option -P prevents imports from the current directory."""


class Cluster:
    """A running cluster. A cluster created by `start` shuts down at the end of the `with` block, unless detached."""

    def __init__(self, name: str, supervisor: "subprocess.Popen[bytes] | None" = None) -> None:
        self.name = name
        self._supervisor = supervisor

    @classmethod
    def start(cls, config: ClusterConfig) -> "Cluster":
        """Start a new cluster's supervisor, which exits when the calling process exits. Raises ClusterError.

        Call `start_agents` next.
        """
        supervisor = subprocess.Popen(SERVER, stdin=subprocess.PIPE, stdout=subprocess.PIPE, start_new_session=True)
        assert supervisor.stdin is not None
        assert supervisor.stdout is not None
        try:
            supervisor.stdin.write(encode(config) + b"\n")
            supervisor.stdin.flush()
            response: dict[str, str] = decode(supervisor.stdout.readline() or b"{}")
        except KeyboardInterrupt:
            supervisor.communicate()  # the supervisor exits when its standard input closes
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
        """Start all agents and wait until they are listening. Raises ClusterError."""
        self._request("start")

    def status(self) -> ClusterStatus:
        return convert(self._request("status"), ClusterStatus)

    def token_for(self, address: str) -> str:
        """The token for a running agent's HTTP or RPC address (`ip:port`). Empty without encryption."""
        return str(self._request("token", address=address))

    def do(self, operation: str) -> OperationResult:
        """Run an operation such as `kill 3` or `loss 10%`, and return once it has taken effect."""
        return convert(self._request("do", operation=str(operation)), OperationResult)

    def begin(self, operation: str) -> None:
        """Run an operation in the background. The cluster's status is `busy` until it finishes."""
        self._request("begin", operation=str(operation))

    def wait(self, goal: str, within: float, *, starting: bool = False) -> float | None:
        """Wait until a goal such as `agreed` is reached, and return the elapsed seconds.

        Returns None if `within` seconds pass first. If `starting` is true, raises ClusterError when an agent exits.
        """
        took: float | None = self._request("wait", until=str(goal), within=within, starting=starting)
        return took

    def scenario(self) -> str:
        """All operations so far, as the text of a scenario file."""
        return str(self._request("scenario"))

    def page(self, port: int = 0) -> str:
        """The URL of the live page, including its token. Port 0 selects the first free port, starting at 4640."""
        return str(self._request("page", port=port))

    def history(self) -> str:
        """All records so far, as the text of a history file."""
        return str(self._request("history"))

    def detach(self) -> None:
        """Keep the cluster running after this process ends."""
        self._request("detach")
        if self._supervisor is not None:
            for pipe in filter(None, (self._supervisor.stdin, self._supervisor.stdout)):
                pipe.close()
            self._supervisor = None

    def end(self) -> None:
        """Shut down the cluster, and wait for its processes to exit. Safe to call more than once."""
        with suppress(ClusterError):
            self._request("down")
        if self._supervisor is not None:
            self._supervisor.communicate()
            self._supervisor = None

    def _request(self, call: str, **arguments: object) -> Any:  # noqa: ANN401  # the type depends on the call
        """Send a request and return its result. Raises ClusterError."""
        response, path = {}, directory.clusters_directory() / self.name
        with suppress(OSError), socket.socket(socket.AF_UNIX) as connection, connection.makefile("rb") as lines:
            with directory.socket_path(path) as address:
                connection.connect(address)
            connection.sendall(encode({"call": call, **arguments}) + b"\n")
            response = decode(lines.readline() or b"{}")
        if not response:
            message = f"cluster {self.name} has ended"
            with suppress(FileNotFoundError):  # the log only remains if the supervisor crashed
                message += "\n" + (path / directory.LOG).read_text()
            raise ClusterError(message.strip())
        if "error" in response:
            raise ClusterError(response["error"])
        return response["result"]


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
