"""Starts local clusters, finds them, and sends requests to their supervisors. All calls block."""

import resource
import socket
import subprocess
import sys
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final, Self, TypeVar

from moot.gossip.errors import ConfigError
from moot.lab.cluster import control, directory
from moot.lab.cluster.control import Response
from moot.lab.cluster.lines import decode_line, encode_line
from moot.lab.cluster.model import ClusterStatus, HistoryLocation, OperationResult, StoppedCluster
from moot.lab.model.errors import ClusterError
from moot.lab.model.goals import Goal
from moot.lab.model.history import History
from moot.lab.model.history.records import Command
from moot.lab.model.operations import Fault, Operation
from moot.lab.model.operations.faults import ActiveFaults
from moot.lab.model.scenario import Scenario, Step, Wait
from moot.lab.model.spec import ClusterSpec
from moot.lab.model.symptoms import Obstacle

T = TypeVar("T")
START_TIMEOUT: Final = 120.0
SERVER: Final = (sys.executable, "-P", "-m", "moot.lab.supervise")
"""The supervisor's command line. The option -P prevents imports from the current directory."""
FILES_PER_AGENT: Final = {"loopback": 3, "namespaces": 6}
FILES_SPARE: Final = 64
"""The supervisor needs this many file descriptors, besides those for its agents."""


class Cluster:
    """A running cluster. A cluster created by `start` shuts down at the end of the `with` block, unless detached."""

    def __init__(self, name: str, supervisor: "subprocess.Popen[bytes] | None" = None) -> None:
        self.name = name
        self._supervisor = supervisor

    @classmethod
    def start(
        cls,
        spec: ClusterSpec,
        name: str,
        *,
        numbered: bool = False,
        measure_http: bool = False,
        capture: Path | None = None,
        keeps_run: bool = False,
    ) -> "Cluster":
        """Start a new cluster's supervisor, which exits when the calling process exits. Call `start_agents` next.

        If the name is taken and `numbered` is true, the cluster is called `NAME-2` and so on. With `measure_http`,
        the history includes the agents' HTTP response times. `capture` is a pcap file for all packets between the
        agents, which needs namespaces. With `keeps_run`, the logs and the history outlive the cluster; see `archive`.
        Raises ConfigError or ClusterError.
        """
        spec.check_for_processes()
        pcap = None if capture is None else str(capture)
        return cls._launch(control.NewCluster(spec, name, numbered, measure_http, pcap, keeps_run))

    @classmethod
    def start_again(cls, name: str, stopped: StoppedCluster) -> "Cluster":
        """Like `start`, for a stopped cluster. Its saved state stays untouched until `detach`."""
        return cls._launch(
            control.NewCluster(stopped.spec, name, numbered=False, measure_http=False, stopped=stopped)
        )

    @classmethod
    def _launch(cls, request: control.NewCluster) -> "Cluster":
        _check_file_limit(request.spec)
        supervisor = subprocess.Popen(SERVER, stdin=subprocess.PIPE, stdout=subprocess.PIPE, start_new_session=True)
        assert supervisor.stdin is not None
        assert supervisor.stdout is not None
        try:
            supervisor.stdin.write(encode_line(request))
            supervisor.stdin.flush()
            response = decode_line(supervisor.stdout.readline() or b"{}", Response[str])
        except KeyboardInterrupt:
            supervisor.communicate()  # the supervisor exits when its standard input closes
            raise
        if response.result is None:
            supervisor.communicate()
            raise (
                response.failure.as_error()
                if response.failure
                else ClusterError("the supervisor exited during startup")
            )
        return cls(response.result, supervisor)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        if self._supervisor is not None:
            self.end()

    def start_agents(self, within: float = START_TIMEOUT) -> None:
        """Start all agents, and wait up to `within` seconds until they are listening. Raises ClusterError."""
        self._send(control.StartAgents(within), type(None))

    def status(self) -> ClusterStatus:
        return self._ask(control.GetStatus(), ClusterStatus)

    def token_for(self, address: str) -> str:
        """The token for a running agent's HTTP or RPC address (`ip:port`). Empty without encryption."""
        return self._ask(control.GetToken(address), str)

    def host_of(self, agent: str) -> control.HostLocation:
        """Where an agent runs, for `enter_host`. Raises ClusterError on the loopback network."""
        return self._ask(control.GetHost(agent), control.HostLocation)

    def do(self, operation: Operation) -> OperationResult:
        """Run an operation, and return once it has finished. Raises Refused if nothing changed, or ClusterError."""
        return self._ask(control.Do(operation), OperationResult)

    def begin(self, operation: Operation, *, lenient: bool = False) -> list[str]:
        """Like `do`, but a request such as `leave` continues in the background, while the status is `busy`.

        Returns the operation's warnings. With `lenient`, a failure is recorded as excused.
        """
        return self._ask(control.Begin(operation, lenient), list[str])

    def check_scenario(self, scenario: Scenario) -> None:
        """Raises Unsupported if a scenario does not apply to this cluster's programs and network. Changes nothing.

        Random steps must be expanded. The transports that a scenario needs are known only once the pool has formed.
        """
        required = [step for step in scenario.steps if isinstance(step, Step) and not step.optional]
        operations = [operation for step in required for operation in step.do]
        goals = [step.until for step in scenario.steps if isinstance(step, Wait)]
        self._send(control.CheckScenario(scenario.cluster, list(scenario.needs), operations, goals), type(None))

    def wait(self, goal: Goal, within: float, *, starting: bool = False) -> float | None:
        """Wait until a goal is reached, and return the elapsed seconds.

        Returns None if `within` seconds pass first. If `starting` is true, raises ClusterError when an agent exits.
        """
        return self._send(control.WaitFor(goal, within, starting), float)

    def obstacles(self, goal: Goal) -> list[Obstacle]:
        """Why a goal is not reached. The list is empty if it is reached."""
        return self._ask(control.GetObstacles(goal), list[Obstacle])

    def faults(self) -> ActiveFaults:
        return tuple(self._ask(control.GetFaults(), list[Fault]))

    def commands(self) -> list[Command]:
        """The records of all operations that have finished."""
        return self._ask(control.GetCommands(), list[Command])

    def page(self, host: str = "127.0.0.1", port: int = 0) -> str:
        """The URL of the live page, including its token. Port 0 selects the first free port, starting at 4640."""
        return self._ask(control.OpenPage(host, port), str)

    def history(self) -> History:
        """All records so far. Raises ClusterError."""
        location = self._ask(control.GetHistory(), HistoryLocation)
        try:
            return location.read(directory.clusters_directory() / self.name)
        except FileNotFoundError:
            raise ClusterError(f"cluster {self.name} has ended") from None

    def detach(self) -> None:
        """Keep the cluster running after this process ends."""
        self._send(control.Detach(), type(None))
        if self._supervisor is not None:
            for pipe in filter(None, (self._supervisor.stdin, self._supervisor.stdout)):
                pipe.close()
            self._supervisor = None

    def stop(self) -> None:
        """End all processes, and save the state for `start_again`. Raises ClusterError if that is not possible."""
        try:
            self._send(control.SaveState(), type(None))
        except ClusterError:  # after a success, the supervisor exits without a response
            if self.name not in directory.stopped_clusters() or self.name in directory.running_clusters():
                raise

    def end(self) -> None:
        """Shut down the cluster, and wait for its processes to exit. Safe to call more than once."""
        with suppress(ClusterError):
            self._send(control.ShutDown(), type(None))
        if self._supervisor is not None:
            self._supervisor.communicate()
            self._supervisor = None

    def connect(self) -> socket.socket:
        """A connection to the supervisor, which closes it when the cluster ends. Raises ClusterError."""
        connection = socket.socket(socket.AF_UNIX)
        try:
            with directory.socket_path(directory.clusters_directory() / self.name) as address:
                connection.connect(address)
        except OSError:
            connection.close()
            raise self._ended() from None
        return connection

    def _ended(self) -> ClusterError:
        reason = ""
        with suppress(FileNotFoundError):  # the log only remains if the supervisor failed
            reason = (directory.clusters_directory() / self.name / directory.LOG).read_text().strip()
        if reason:
            return ClusterError(f"cluster {self.name} has ended: {reason}")
        if self.name in directory.stopped_clusters():
            return ClusterError(_is_stopped(self.name))
        return ClusterError(f"cluster {self.name} has ended")

    def _ask(self, request: control.Request, kind: type[T]) -> T:
        """Like `_send`, for a request that always has a result."""
        result = self._send(request, kind)
        assert result is not None
        return result

    def _send(self, request: control.Request, kind: type[T]) -> T | None:
        """Send a request and return its result. Raises ClusterError."""
        line = b""
        with suppress(OSError), self.connect() as connection, connection.makefile("rb") as lines:
            connection.sendall(encode_line(control.Envelope(request)))
            line = lines.readline()
        if not line.endswith(b"\n"):
            raise self._ended()
        response: Response[T] = decode_line(line, Response[kind])  # type: ignore[valid-type]  # known at run time
        if response.failure is None:
            return response.result
        raise response.failure.as_error()


def _is_stopped(name: str) -> str:
    return f"cluster {name} is stopped; `moot cluster start{directory.name_suffix(name)}` starts it again"


def _check_file_limit(spec: ClusterSpec) -> None:
    """The supervisor raises its limit of open files, but it cannot exceed the hard limit. Raises ConfigError."""
    needed = FILES_SPARE + FILES_PER_AGENT[spec.network_kind] * (spec.size + spec.clients)
    _, allowed = resource.getrlimit(resource.RLIMIT_NOFILE)
    if allowed != resource.RLIM_INFINITY and allowed < needed:
        raise ConfigError(
            f"this cluster needs {needed} open files, but `ulimit -Hn` allows only {allowed}; "
            "raise that limit, or start fewer agents"
        )


def find(name: str | None = None) -> Cluster:
    """Find a running cluster. The default is the one in MOOT_CLUSTER, or else the only one. Raises ConfigError."""
    running = directory.running_clusters()
    chosen = choose(name, running)
    if chosen is not None and chosen in running:
        return Cluster(chosen)
    stopped = directory.stopped_clusters()
    shown = chosen or next(iter(stopped), directory.DEFAULT_NAME)
    named = directory.name_suffix(shown)
    if shown in stopped:
        raise ConfigError(_is_stopped(shown))
    which = "no cluster" if chosen is None else f"no cluster {chosen}"
    source = (
        f" ({directory.CLUSTER_VARIABLE} selects it)" if chosen and chosen == directory.selected_cluster() else ""
    )
    raise ConfigError(f"{which} is running{source}; `moot cluster up{named}` starts one")


def choose(name: str | None, candidates: Sequence[str], state: str = "running") -> str | None:
    """The given name, or else the one in MOOT_CLUSTER, or else the only candidate; None if there is no candidate.

    Raises ConfigError if there are several. `state` describes them.
    """
    if chosen := name or directory.selected_cluster():
        return chosen
    if len(candidates) > 1:
        raise ConfigError(
            f"{len(candidates)} clusters are {state}; choose one with --name or MOOT_CLUSTER: {', '.join(candidates)}"
        )
    return next(iter(candidates), None)
