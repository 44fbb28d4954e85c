"""Where the agents of a cluster run: their addresses, and the faults between them."""

import socket
from collections.abc import Mapping, Sequence
from subprocess import CompletedProcess
from typing import Protocol

import trio

from moot.lab.cluster.status import ClusterAgent, Endpoint, HostNeeds
from moot.lab.language.faults import ActiveFaults
from moot.lab.language.operations import Fault
from moot.lab.processes.fork_server import Execute


class Network(Protocol):
    """What both networks do. Hosts, forwarded ports and records of the traffic exist only in `Namespaces`."""

    # for the supervisor

    @property
    def exposes_cgroups(self) -> bool:
        """Whether members can change the machine's cgroups, because root runs them in the machine's mounts."""

    def check(self, fault: Fault, members: Sequence[ClusterAgent]) -> None:
        """Raise Unsupported, with the reason, if a resolved fault cannot take effect on these members."""

    async def attach(self, name: str, ports: Mapping[str, int], needs: HostNeeds) -> Endpoint:
        """Give an agent an address that no agent has had before. Raises MootError.

        The agent gets the ports that it asks for, unless it runs in the machine's network and one of them is taken.
        """

    async def apply(self, faults: ActiveFaults, members: Sequence[ClusterAgent], keys: Sequence[bytes]) -> None:
        """Replace the whole state, and wait until it applies to every running member. Raises MootError.

        `keys` are the gossip keys that the members may use. The supervisor calls this whenever the faults or the keys
        change, and whenever a process starts or resumes.
        """

    # for programs

    def open_channel(self, agent: ClusterAgent) -> socket.socket:
        """A socket for `follow_faults`, which gets the faults that the agent's new process must apply itself."""

    async def connect(self, agent: ClusterAgent, port: int) -> trio.SocketStream:
        """Connect to an agent's TCP port, regardless of any faults. Raises OSError."""

    async def run_command(self, agent: ClusterAgent, command: Execute) -> CompletedProcess[bytes]:
        """Run a command beside an agent, and capture its output. Cancelling kills it. Raises OSError."""
