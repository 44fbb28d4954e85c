"""Where the agents of a cluster run: their addresses, and the faults between them."""

from collections.abc import Sequence
from typing import NamedTuple, Protocol

from moot.lab.cluster.model import ClusterAgent
from moot.lab.model.operations.faults import ActiveFaults


class Endpoint(NamedTuple):
    """An agent's IP address and ports."""

    host: str
    http_port: int
    rpc_port: int
    gossip_port: int


class Network(Protocol):
    async def attach(self, name: str) -> Endpoint:
        """Give an agent an address that no agent has had before. Raises GossipError."""

    async def apply(self, faults: ActiveFaults, members: Sequence[ClusterAgent]) -> None:
        """Replace the whole state, and wait until it applies to every running member. Raises GossipError.

        The supervisor calls this whenever the faults change, and whenever a process starts or resumes.
        """
