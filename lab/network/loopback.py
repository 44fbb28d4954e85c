"""A network of addresses in 127.0.0.0/8. It needs no privileges, but the kernel cannot break its links.

moot's agents apply the faults in their own transport. Other programs can run here, but their links cannot break.
"""

import os
import socket
import sys
from collections.abc import Mapping, Sequence
from functools import partial
from subprocess import CompletedProcess

import trio

from moot.lab.cluster.status import ClusterAgent, Endpoint, HostNeeds
from moot.lab.interpreter.backend import Scheduler
from moot.lab.language import operations as op
from moot.lab.language.errors import Unsupported
from moot.lab.language.faults import ActiveFaults, check_without_ip_packets, effects, flooded
from moot.lab.language.operations import Fault
from moot.lab.language.selectors import ALL
from moot.lab.language.spec import USE_NAMESPACES
from moot.lab.language.syntax import format_operation
from moot.lab.network.addresses import AddressAllocator
from moot.lab.network.commands import finish_command, start_command
from moot.lab.network.feed import FaultFeed
from moot.lab.network.flood import check_flood, flood
from moot.lab.network.shared_host import PortAllocator
from moot.lab.processes.fork_server import Execute


class Loopback:
    """Implements `Network`."""

    def __init__(self, addresses: AddressAllocator | PortAllocator, scheduler: Scheduler) -> None:
        self.exposes_cgroups = sys.platform == "linux" and os.geteuid() == 0
        self._scheduler = scheduler
        self._addresses = addresses
        self._feed = FaultFeed(scheduler)
        self._victims: list[ClusterAgent] = []
        self._is_flooding = False

    def check(self, fault: Fault, members: Sequence[ClusterAgent]) -> None:
        check_without_ip_packets(fault)
        check_flood(fault, members)
        for agent in members:
            if not agent.applies_faults and _affects_messages_of(fault, agent.name):
                raise Unsupported(
                    f"`{format_operation(fault)}` involves {agent.name}, which runs {agent.program}. On the loopback "
                    f"network, only moot agents can apply this fault; {USE_NAMESPACES}"
                )

    async def attach(self, name: str, ports: Mapping[str, int], needs: HostNeeds) -> Endpoint:
        return self._addresses.next(name, ports)

    async def apply(self, faults: ActiveFaults, members: Sequence[ClusterAgent], keys: Sequence[bytes]) -> None:
        names = flooded(faults)
        self._victims = [agent for agent in members if agent.name in names]
        if self._victims and not self._is_flooding:
            self._is_flooding = True
            self._scheduler.spawn(partial(self._flood, [agent.member for agent in members]))
        await self._feed.publish(effects(faults), members)

    def open_channel(self, agent: ClusterAgent) -> socket.socket:
        return self._feed.open_channel(agent)

    async def connect(self, agent: ClusterAgent, port: int) -> trio.SocketStream:
        return await trio.open_tcp_stream(agent.host, port)

    async def run_command(self, agent: ClusterAgent, command: Execute) -> CompletedProcess[bytes]:
        return await finish_command(await trio.to_thread.run_sync(start_command, command))

    async def _flood(self, members: Sequence[str]) -> None:
        try:
            await flood(self._addresses.attacker, members, lambda: self._victims, _open_socket)
        finally:
            self._is_flooding = False


def _affects_messages_of(fault: Fault, name: str) -> bool:
    """Whether a resolved fault drops or delays messages to or from a member."""
    match fault:
        case op.LinkOperation(links=links):
            return any(end == ALL or name in end for end in (links.source, links.to))
        case op.Partition():
            return True  # a member that no side names is on the remaining side
        case op.Slow(members, delay):
            return delay > 0 and name in members
        case _:
            return False


async def _open_socket(kind: socket.SocketKind) -> trio.socket.SocketType:
    return trio.socket.socket(socket.AF_INET, kind)
