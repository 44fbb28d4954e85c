"""Where the agents of a cluster run: their addresses, and the faults between them."""

import socket
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from subprocess import CompletedProcess
from typing import Protocol, TypeAlias

import trio

from moot.lab.cluster.model import ClusterAgent, Endpoint, HostLocation, HostNeeds
from moot.lab.cluster.processes.fork_server import Execute
from moot.lab.model.history.records import Carried, Overload, Sample
from moot.lab.model.operations import Fault
from moot.lab.model.operations.faults import ActiveFaults

NetworkRecord: TypeAlias = Sample | Carried | Overload


@dataclass
class HttpExchange:
    """A request and the beginning of its response. `began` is on the machine's monotonic clock."""

    method: str
    target: str
    began: float
    status: int = 0
    body: bytes = b""


class Network(Protocol):
    # for the supervisor

    @property
    def counts_traffic(self) -> bool:
        """Whether `run` reports samples."""

    @property
    def capture_problem(self) -> str | None:
        """Why the capture has ended early, if there is one and it has."""

    @property
    def drop_problem(self) -> str | None:
        """Why a `drop` has let messages pass, if one has."""

    @property
    def notes(self) -> list[str]:
        """How the network has adapted to the machine, as sentences for the user."""

    async def run(self, report: Callable[[NetworkRecord], None]) -> None:
        """Report every second what each agent has sent since `admit`, new kinds of packets, and its own failures.

        Times are on the machine's monotonic clock. Raises ClusterError if the network breaks.
        """

    async def take_records(self) -> Sequence[NetworkRecord]:
        """The records that `run` has not reported yet, and now never will, except samples. Raises ClusterError."""

    async def stop(self) -> None:
        """Called last, when all agents have exited. Afterwards the capture is complete."""

    def check(self, fault: Fault, members: Sequence[ClusterAgent]) -> None:
        """Raise Unsupported, with the reason, if a resolved fault cannot take effect on these members."""

    async def check_gossip(self) -> None:
        """Raise Unsupported if a `drop` could not decode the gossip that the members have sent lately."""

    async def attach(self, name: str, ports: Mapping[str, int], needs: HostNeeds) -> Endpoint:
        """Give an agent an address that no agent has had before. Raises GossipError.

        The agent gets the ports that it asks for, unless it runs in the machine's network and one of them is taken.
        """

    async def wipe(self, agent: ClusterAgent) -> None:
        """Discard the temporary files on an agent's host. Raises OSError."""

    async def admit(self, agent: ClusterAgent) -> None:
        """Forward an agent's ports, and set its `moved_ports`, before its process starts. Raises OSError."""

    def release(self, agent: ClusterAgent) -> None:
        """Undo `admit`, because the agent's process has exited."""

    def host_of(self, agent: ClusterAgent) -> HostLocation | None:
        """None if the agent runs on the machine itself."""

    async def apply(self, faults: ActiveFaults, members: Sequence[ClusterAgent], keys: Sequence[bytes]) -> None:
        """Replace the whole state, and wait until it applies to every running member. Raises GossipError.

        `keys` are the gossip keys that the members may use. The supervisor calls this whenever the faults or the keys
        change, and whenever a process starts or resumes.
        """

    # for programs

    def open_channel(self, agent: ClusterAgent) -> socket.socket:
        """A socket for `follow_faults`, which gets the faults that the agent's new process must apply itself."""

    def watch_http(self, agent: ClusterAgent, report: Callable[[HttpExchange], None]) -> None:
        """Report the requests from the machine to a running agent's port `http`, if the network sees them."""

    async def connect(self, agent: ClusterAgent, port: int) -> trio.SocketStream:
        """Connect to an agent's TCP port, regardless of any faults. Raises OSError."""

    async def run_command(self, agent: ClusterAgent, command: Execute) -> CompletedProcess[bytes]:
        """Run a command beside an agent, and capture its output. Cancelling kills it. Raises OSError."""
