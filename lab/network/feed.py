"""Sends faults to the processes that apply them themselves, on a `FaultyMachine`.

Each `FaultUpdate` is a line of JSON. The process answers with the update's version number.
"""

import socket
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import Final

import trio
from msgspec import Struct
from msgspec.structs import replace

from moot.gossip.address import Address
from moot.gossip.faults.model import Faults
from moot.lab.cluster.lines import decode_line, encode_line, read_lines
from moot.lab.cluster.status import ClusterAgent
from moot.lab.interpreter.backend import Scheduler
from moot.lab.language.errors import ClusterError
from moot.lab.network.faulty import FaultInjector

APPLY_TIMEOUT: Final = 30.0
"""How long to wait for the agents to apply new faults, in seconds."""


class FaultUpdate(Struct):
    """The active faults, and the gossip address of each member. `version` increases with every update."""

    version: int
    faults: Faults
    addresses: dict[str, Address]


async def follow_faults(
    injector: FaultInjector, stream: trio.SocketStream, *, task_status: trio.TaskStatus[None]
) -> None:
    """Apply the supervisor's updates until the stream ends. The task counts as started after the first update."""
    is_first = True
    with suppress(trio.BrokenResourceError):  # the supervisor has exited
        async for lines in read_lines(stream):
            update = decode_line(lines[-1], FaultUpdate)
            injector.update(update.faults, update.addresses)
            await stream.send_all(encode_line(update.version))
            if is_first:
                task_status.started()
                is_first = False


@dataclass
class _Channel:
    """The connection to one process, and the latest version of the faults that it has applied."""

    agent: ClusterAgent
    applied: int = 0


class FaultFeed:
    """The supervisor's side: one channel to each process that runs `follow_faults`."""

    def __init__(self, scheduler: Scheduler) -> None:
        self._scheduler = scheduler
        self._update = FaultUpdate(0, Faults(), {})
        self._encoded = b""
        self._updated = trio.Event()
        self._channels: dict[str, _Channel] = {}

    def open_channel(self, agent: ClusterAgent) -> socket.socket:
        """Return the socket that the agent's new process must inherit."""
        ours, theirs = socket.socketpair()
        channel = self._channels[agent.name] = _Channel(agent)
        self._scheduler.spawn(partial(self._serve, channel, trio.SocketStream(trio.socket.from_stdlib_socket(ours))))
        return theirs

    async def publish(self, faults: Faults, members: Sequence[ClusterAgent]) -> None:
        """Send the faults, and wait until every running process has applied them. Raises ClusterError."""
        addresses = {agent.name: Address.parse(agent.host, agent.gossip_port) for agent in members}
        update = FaultUpdate(self._update.version, faults, addresses)
        if update != self._update:
            self._update = replace(update, version=update.version + 1)
            self._encoded = encode_line(self._update)
            self._updated.set()
            self._updated = trio.Event()
        version = self._update.version

        def is_applied() -> bool:
            return all(channel.applied >= version for channel in self._channels.values() if channel.agent.is_running)

        with trio.move_on_after(APPLY_TIMEOUT) as scope:
            await self._scheduler.until(is_applied)
        if scope.cancelled_caught:
            raise ClusterError(f"some agents have not applied the faults after {APPLY_TIMEOUT:g} s")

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
        with suppress(trio.BrokenResourceError):  # the process has exited
            while True:
                if sent == self._update.version:
                    await self._updated.wait()
                sent = self._update.version
                await stream.send_all(self._encoded)
