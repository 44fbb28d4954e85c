"""A network of addresses in 127.0.0.0/8. It needs no privileges, but the kernel cannot break its links.

The members apply the faults themselves. A program either opens a channel and runs on a `FaultyMachine`, or lets the
supervisor run a proxy in front of it.
"""

import socket
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass
from functools import partial
from typing import Final

import trio
from msgspec.structs import replace

from moot.gossip.counters import Counters
from moot.gossip.faults.model import Faults
from moot.lab.cluster.lines import encode_line, read_lines
from moot.lab.cluster.model import ClusterAgent
from moot.lab.cluster.network import Endpoint
from moot.lab.cluster.network.addresses import AddressAllocator
from moot.lab.cluster.network.faulty import FaultInjector, FaultyTransport
from moot.lab.cluster.network.flood import flood
from moot.lab.cluster.network.updates import FaultUpdate, apply_faults
from moot.lab.model.backend import Scheduler
from moot.lab.model.errors import ClusterError
from moot.lab.model.operations.faults import ActiveFaults, effects, flooded

APPLY_TIMEOUT: Final = 30.0
"""How long to wait for the agents to apply new faults, in seconds."""


@dataclass
class _Channel:
    """The connection to one process, and the latest version of the faults that it has applied."""

    agent: ClusterAgent
    applied: int = 0


class Loopback:
    """Implements `Network`. Raises ConfigError if no addresses are free."""

    def __init__(self, scheduler: Scheduler) -> None:
        self._scheduler = scheduler
        self._addresses = AddressAllocator()
        self._update = FaultUpdate(0, Faults(), {})
        self._encoded = b""
        self._channels: dict[str, _Channel] = {}
        self._proxies: dict[str, FaultInjector] = {}
        self._victims: list[ClusterAgent] = []
        self._is_flooding = False

    async def attach(self, name: str) -> Endpoint:
        return self._addresses.next()

    async def apply(self, faults: ActiveFaults, members: Sequence[ClusterAgent]) -> None:
        self._publish(effects(faults), members)
        names = flooded(faults)
        self._victims = [agent for agent in members if agent.name in names]
        if self._victims and not self._is_flooding:
            self._is_flooding = True
            self._scheduler.spawn(partial(self._flood, [agent.member for agent in members]))
        version = self._update.version

        def is_applied() -> bool:
            return all(channel.applied >= version for channel in self._channels.values() if channel.agent.is_running)

        with trio.move_on_after(APPLY_TIMEOUT) as scope:
            await self._scheduler.until(is_applied)
        if scope.cancelled_caught:
            raise ClusterError(f"some agents have not applied the faults after {APPLY_TIMEOUT:g} s")

    def open_channel(self, agent: ClusterAgent) -> socket.socket:
        """Return a socket on which the agent's new process must run `follow_faults`."""
        ours, theirs = socket.socketpair()
        channel = self._channels[agent.name] = _Channel(agent)
        self._scheduler.spawn(partial(self._serve, channel, trio.SocketStream(trio.socket.from_stdlib_socket(ours))))
        return theirs

    @contextmanager
    def proxy(self, agent: ClusterAgent) -> Iterator[FaultyTransport]:
        """Listen at an agent's gossip address with its faults. The agent itself must gossip on its HTTP port."""
        injector = FaultInjector(agent.name, is_proxy=True)
        with closing(FaultyTransport.bind(agent.host, agent.gossip_port, Counters(), injector)) as transport:
            self._proxies[agent.name] = injector
            try:
                yield transport
            finally:
                del self._proxies[agent.name]

    def _publish(self, faults: Faults, members: Sequence[ClusterAgent]) -> None:
        addresses = {agent.name: [(agent.host, agent.gossip_port)] for agent in members}
        proxied = [agent for agent in members if agent.name in self._proxies]
        for agent in proxied:
            addresses[agent.name].append((agent.host, agent.http_port))
        update = FaultUpdate(self._update.version, faults, addresses, {agent.name: agent.pid for agent in proxied})
        if update != self._update:
            self._update = replace(update, version=update.version + 1)
            self._encoded = encode_line(self._update)
            self._scheduler.notify()
        for injector in self._proxies.values():
            apply_faults(injector, self._update)

    async def _serve(self, channel: _Channel, stream: trio.SocketStream) -> None:
        """Send the faults whenever they change, and read the confirmations, until the process exits."""
        async with stream, trio.open_nursery() as nursery:
            nursery.start_soon(self._send_updates, stream)
            with suppress(trio.BrokenResourceError):  # a process that dies with unread data resets the connection
                async for lines in read_lines(stream):
                    channel.applied = int(lines[-1])
                    self._scheduler.notify()
            nursery.cancel_scope.cancel()

    async def _send_updates(self, stream: trio.SocketStream) -> None:
        """A paused agent blocks only this task, and catches up later."""
        sent = 0

        def is_outdated() -> bool:
            return self._update.version > sent

        with suppress(trio.BrokenResourceError):  # the process has exited
            while True:
                await self._scheduler.until(is_outdated)
                sent = self._update.version
                await stream.send_all(self._encoded)

    async def _flood(self, members: Sequence[str]) -> None:
        try:
            await flood(self._addresses.attacker, members, lambda: self._victims)
        finally:
            self._is_flooding = False
