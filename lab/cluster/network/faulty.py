"""A network, clock and disk with fault injection, for clusters and chaos tests.

For a packet, the sender applies the faults. For a connection, the client applies them in both directions. *Passive*
members, such as Serf agents, cannot apply faults, so the receiver does it for the packets and connections that come
from them. Each message is therefore affected exactly once, provided that all members have the same faults.
"""

import errno
import functools
import heapq
import itertools
import os
import socket
from collections.abc import Awaitable, Callable, Collection, Mapping
from contextlib import AbstractContextManager
from math import inf
from pathlib import Path
from random import Random

import trio

from moot.gossip.counters import Counters
from moot.gossip.faults.model import RETRY_FIRST, RETRY_MAX, TRUE_CLOCK, Faults, SkewedClock
from moot.gossip.net.disk.files import Disk
from moot.gossip.net.machine import Machine
from moot.gossip.net.timers import Timers
from moot.gossip.net.transport import NO_CONTEXT, ByteStream, PacketHandler, Transport, peer_address, to_address
from moot.gossip.record import Address
from moot.gossip.swim.effects import Timer

DELAYED_MAX = 10_000
"""Maximum number of delayed packets. Further ones are dropped and counted."""
READ_AHEAD = 1024 * 1024
"""Maximum size of one read from a connection. Reads use this size instead of the caller's limit, so that data that
arrived together is delayed only once."""


class FaultInjector:
    """Holds one member's copy of the injected faults, and the addresses of all members. `me` is that member's name.

    If `is_proxy` is true, this process is a proxy for a passive member. The proxy applies faults to that member's
    packets only if the receiver is also passive, because other receivers apply the faults themselves. The `owner`
    callback takes a connection's two addresses and returns the name of the passive member that opened it, or None.
    """

    def __init__(
        self,
        me: str,
        *,
        is_proxy: bool = False,
        owner: Callable[[Address, Address], str | None] = lambda source, to: None,
        seed: int | None = None,
    ) -> None:
        self.me = me
        self.is_proxy = is_proxy
        self.faults = Faults()
        self.rng = Random(seed)
        self.owner = owner
        self.changed: Callable[[], None] = lambda: None
        """Called after the faults change, so that timers can be adjusted to a new clock fault."""
        self.passive: frozenset[str] = frozenset()
        self._clock = SkewedClock()
        self._names: dict[Address, str] = {}
        self._members: frozenset[str] = frozenset()

    def update(self, faults: Faults, addresses: Mapping[str, Collection[Address]], passive: frozenset[str]) -> None:
        """Replace all faults. `addresses` contains the gossip addresses of each member."""
        self.faults = faults
        self._names = {address: name for name, own in addresses.items() for address in own}
        self._members, self.passive = frozenset(addresses), passive
        self.changed()

    def name_of(self, address: Address) -> str:
        """The name of the member at an address. An unknown address is returned as text."""
        return self._names.get(address) or str(address)

    def is_passive(self, name: str) -> bool:
        """Whether the receiver must apply the faults on behalf of this sender. Unknown senders count as passive."""
        return name in self.passive or name not in self._members

    @property
    def slowness(self) -> float:
        """The delay in seconds before this member processes a message."""
        return self.faults.slow.get(self.me, 0.0)

    def now(self) -> float:
        """The time on the member's clock."""
        return self._clock.read(trio.current_time(), self.faults.clocks.get(self.me, TRUE_CLOCK))

    def to_trio_time(self, due: float) -> float:
        """Convert a time on the member's clock to trio's clock, assuming that the faults stay the same."""
        now = trio.current_time()
        return now + self._clock.until(now, self.faults.clocks.get(self.me, TRUE_CLOCK), due)

    async def wait_for_link(self, source: str, to: str) -> None:
        """Wait as long as the faults delay or block data on a stream."""
        pause = RETRY_FIRST
        while (delay := self.faults.stream(source, to, self.rng)) is None:
            await trio.sleep(pause)
            pause = min(2 * pause, RETRY_MAX)
        await trio.sleep(delay)


class DelayLine:
    """Runs callbacks after a delay. Callbacks that are due at the same time run in the order they were added."""

    def __init__(self) -> None:
        self._heap: list[tuple[float, int, Callable[[], object]]] = []
        self._order = itertools.count()
        self._sleep = trio.CancelScope()

    def add(self, after: float, call: Callable[[], object]) -> bool:
        """Schedule a call with a delay in seconds. Returns False, and drops the call, if the queue is full."""
        if len(self._heap) >= DELAYED_MAX:
            return False
        due = trio.current_time() + after
        heapq.heappush(self._heap, (due, next(self._order), call))
        self._sleep.deadline = min(due, self._sleep.deadline)
        return True

    async def run(self) -> None:
        """Run the callbacks until cancelled."""
        heap = self._heap
        while True:
            with trio.CancelScope(deadline=heap[0][0] if heap else inf) as self._sleep:
                await trio.sleep_forever()
            due = trio.current_time()
            while heap and heap[0][0] <= due:
                heapq.heappop(heap)[2]()


class FaultyTransport(Transport):
    def __init__(self, udp: socket.socket, tcp: socket.socket, counters: Counters, injector: FaultInjector) -> None:
        super().__init__(udp, tcp, counters)
        self.injector = injector
        self._delayed = DelayLine()

    def send_packet(self, data: bytes, to: Address) -> None:
        """Send a datagram, unless a fault drops it. Faults can also delay or duplicate it."""
        injector = self.injector
        target = injector.name_of(to)
        if injector.is_proxy and not injector.is_passive(target):
            super().send_packet(data, to)
        else:
            self._apply_faults(injector.me, target, 0.0, data, super().send_packet, to)

    async def receive_packets(
        self, handle: PacketHandler, context: AbstractContextManager[None] = NO_CONTEXT
    ) -> None:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._delayed.run)
            await super().receive_packets(handle, context)

    def drain(self, handle: PacketHandler, count_max: int, within: float) -> None:
        super().drain(functools.partial(self._receive, handle), count_max, within)

    def report_refusals(self, handle: Callable[[Address], None]) -> None:
        """Report ICMP errors. Faults on the return path can drop or delay them like any other packet."""
        injector = self.injector

        def receive(to: Address) -> None:
            self._apply_faults(injector.name_of(to), injector.me, 0.0, b"", lambda _, source: handle(source), to)

        super().report_refusals(receive)

    def _receive(self, handle: PacketHandler, data: bytes, source: Address) -> None:
        injector = self.injector
        sender, extra_delay = injector.name_of(source), injector.slowness
        if injector.is_passive(sender):
            self._apply_faults(sender, injector.me, extra_delay, data, handle, source)
        else:
            self._deliver(extra_delay, data, handle, source)

    def _apply_faults(
        self, sender: str, to: str, extra_delay: float, data: bytes, handle: PacketHandler, other: Address
    ) -> None:
        """Pass a packet to `handle` after `extra_delay` seconds. Faults can drop, duplicate or further delay it."""
        for delay in self.injector.faults.packet(sender, to, self.injector.rng):
            self._deliver(delay + extra_delay, data, handle, other)

    def _deliver(self, after: float, data: bytes, handle: PacketHandler, other: Address) -> None:
        if not after:
            handle(data, other)
        elif not self._delayed.add(after, functools.partial(handle, data, other)):
            self._counters.dropped_out += 1

    async def accept_streams(self, serve: Callable[[ByteStream], Awaitable[None]], nursery: trio.Nursery) -> None:
        async def serve_with_faults(stream: ByteStream) -> None:
            async with stream:  # close the stream if `_client` is cancelled
                await serve(FaultyStream(stream, self.injector, await self._client(stream), is_client=False))

        await super().accept_streams(serve_with_faults, nursery)

    async def _client(self, stream: ByteStream) -> str | None:
        """The name of the passive member that opened a connection. None if the client applies faults itself."""
        source = peer_address(stream)
        if source is None or not self.injector.passive:
            return None
        local = to_address(*stream.socket.getsockname()[:2])
        return await trio.to_thread.run_sync(self.injector.owner, source, local)

    async def dial(self, to: Address) -> ByteStream:
        """Connect to a peer. Waits for as long as the faults block the connection. Raises OSError."""
        injector = self.injector
        target = injector.name_of(to)
        await injector.wait_for_link(injector.me, target)
        stream = await super().dial(to)
        try:
            await injector.wait_for_link(target, injector.me)
        except BaseException:  # close the socket on cancellation, too
            stream.socket.close()
            raise
        return FaultyStream(stream, injector, target, is_client=True)


class FaultyStream(trio.abc.AsyncResource):
    """A connection with injected faults. If `peer` is None, only the local member's `slow` fault applies."""

    def __init__(self, stream: ByteStream, injector: FaultInjector, peer: str | None, *, is_client: bool) -> None:
        self._stream = stream
        self._injector = injector
        self._peer = peer
        self._is_client = is_client
        self._buffer = bytearray()
        self._starts_message = True
        """Whether the next read starts a new request or reply."""

    @property
    def socket(self) -> trio.socket.SocketType:
        return self._stream.socket

    async def send_all(self, data: bytes | bytearray) -> None:
        if self._peer is not None:
            await self._injector.wait_for_link(self._injector.me, self._peer)
            if not self._is_client:
                await trio.sleep(self._injector.faults.slow.get(self._peer, 0.0))
        self._starts_message = True
        await self._stream.send_all(data)

    async def receive_some(self, max_bytes: int | None = None) -> bytes | bytearray:
        """Return received data after the injected delay. An empty result means that the stream has ended."""
        if not self._buffer:
            self._buffer += await self._stream.receive_some(READ_AHEAD)
            extra_delay = self._injector.slowness if self._starts_message else 0.0
            self._starts_message = False
            if self._peer is not None and self._buffer:
                await self._injector.wait_for_link(self._peer, self._injector.me)
            if extra_delay:
                await trio.sleep(extra_delay)
        data = bytes(self._buffer[:max_bytes])
        del self._buffer[:max_bytes]
        return data

    async def aclose(self) -> None:
        await self._stream.aclose()


class FaultyDisk(Disk):
    """A disk on which writes fail while the member has the fault `disk_full`."""

    def __init__(self, injector: FaultInjector) -> None:
        self._injector = injector

    def append(self, path: Path, content: bytes, sync: bool) -> None:
        self._check_space()
        super().append(path, content, sync)

    def replace(self, path: Path, content: bytes, mode: int) -> None:
        self._check_space()
        super().replace(path, content, mode)

    def _check_space(self) -> None:
        if self._injector.me in self._injector.faults.disk_full:
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))


class FaultyMachine(Machine):
    """A machine for one node, whose network, clock and disk have the injector's faults."""

    def __init__(self, injector: FaultInjector) -> None:
        self._injector = injector

    def open_transport(self, host: str, port: int, counters: Counters) -> FaultyTransport:
        return FaultyTransport.bind(host, port, counters, self._injector)

    def create_timers(self, fire: Callable[[Timer, int], None], is_needed: Callable[[Timer, int], bool]) -> Timers:
        timers = Timers(fire, is_needed, self._injector.now, self._injector.to_trio_time)
        self._injector.changed = timers.update_sleep
        return timers

    def open_disk(self) -> FaultyDisk:
        return FaultyDisk(self._injector)
