"""A network and clock with fault injection, for clusters and chaos tests.

For a packet, the sender applies the faults. For a connection, the client applies them in both directions. Senders
outside the cluster, such as the attacker of a flood, apply no faults, so the receiver does it for their packets. Each
message is therefore affected only once, provided that all members have the same faults.
"""

import errno
import functools
import heapq
import itertools
import os
import socket
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager
from math import inf
from random import Random

import trio

from moot.gossip.address import Address
from moot.gossip.counters import Counters
from moot.gossip.errors import WireError
from moot.gossip.faults.model import RETRY_FIRST, RETRY_MAX, TRUE_CLOCK, Faults, SkewedClock, datagram_size
from moot.gossip.net.machine import Machine
from moot.gossip.net.timers import Timers
from moot.gossip.net.transport import NO_CONTEXT, ByteStream, PacketHandler, Transport
from moot.gossip.swim.effects import Timer
from moot.lab.network.rewriting import GossipDatagram

DELAYED_MAX = 10_000
"""Maximum number of delayed packets. Further ones are dropped and counted."""
READ_AHEAD = 1024 * 1024
"""Maximum size of one read from a connection. Reads use this size instead of the caller's limit, so that data that
arrived together is delayed only once."""


class FaultInjector:
    """The injected faults and the addresses of all members, as the member named `me` knows them."""

    def __init__(self, me: str, *, seed: int | None = None) -> None:
        self.me = me
        self.faults = Faults()
        self.rng = Random(seed)
        self.get_keys: Callable[[], Sequence[bytes]] = tuple
        """Returns the member's current gossip keys."""
        self._clock = SkewedClock()
        self._names: dict[Address, str] = {}
        self._timers: list[Timers] = []
        self._held_at: float | None = None
        self._held_for = 0.0
        self._released = trio.Event()

    @contextmanager
    def hold(self) -> Iterator[None]:
        """Stop the member's clock, and keep it from reading packets and using connections, until the block ends.

        Unlike a pause, this goes unnoticed. Use it only once, and begin before the node starts.
        """
        self._held_at = trio.current_time()
        try:
            yield
        finally:
            self._held_for = trio.current_time() - self._held_at
            self._held_at = None
            self._released.set()
            self._on_clock_changed()

    async def wait_while_held(self) -> None:
        if self._held_at is not None:
            await self._released.wait()

    def update(self, faults: Faults, addresses: Mapping[str, Address]) -> None:
        """Replace all faults. `addresses` contains the gossip address of each member."""
        self.faults = faults
        self._names = {address: name for name, address in addresses.items()}
        self._on_clock_changed()

    def _on_clock_changed(self) -> None:
        for timers in self._timers:
            timers.update_sleep()

    def create_timers(self, fire: Callable[[Timer, int], None], is_needed: Callable[[Timer, int], bool]) -> Timers:
        """Timers that follow the member's clock."""
        timers = Timers(fire, is_needed, self.now, self.to_trio_time)
        self._timers.append(timers)
        return timers

    def name_of(self, address: Address) -> str:
        """The name of the member at an address. An unknown address is returned as text."""
        return self._names.get(address) or str(address)

    def is_member(self, address: Address) -> bool:
        return address in self._names

    def drop_messages(self, source: str, to: str, data: bytes) -> bytes | None:
        """A datagram without the messages that the faults remove on a link, or None if it has no others."""
        kinds = self.faults.dropped_kinds(source, to)
        try:
            return GossipDatagram(data, self.get_keys()).without(kinds) if kinds else data
        except WireError:  # it is from an outsider, and the node will discard it too
            return data

    @property
    def slowness(self) -> float:
        """The delay in seconds before this member processes a message."""
        return self.faults.slow.get(self.me, 0.0)

    def now(self) -> float:
        """The time on the member's clock."""
        return self._clock.read(self._running_time(), self.faults.clocks.get(self.me, TRUE_CLOCK))

    def to_trio_time(self, due: float) -> float:
        """Convert a time on the member's clock to trio's clock, assuming that the faults stay the same."""
        if self._held_at is not None:
            return inf
        now = trio.current_time()
        return now + self._clock.until(now - self._held_for, self.faults.clocks.get(self.me, TRUE_CLOCK), due)

    def _running_time(self) -> float:
        """trio's time, without the time for which the member was held."""
        return trio.current_time() - self._held_for if self._held_at is None else self._held_at

    async def wait_for_link(self, source: str, to: str) -> None:
        """Wait as long as the faults delay or block data on a stream."""
        pause = RETRY_FIRST
        while (delay := self.faults.stream(source, to, self.rng)) is None:
            await trio.sleep(pause)
            pause = min(2 * pause, RETRY_MAX)
        await trio.sleep(delay)

    async def wait_to_connect(self, to: str) -> None:
        """Like `wait_for_link`, for a new connection. Raises ConnectionRefusedError if a firewall rejects it."""
        pause = RETRY_FIRST
        while (delay := self.faults.stream(self.me, to, self.rng)) is None:
            if self.faults.is_rejected(self.me, to, "stream"):
                error_delays = self.faults.rejection(self.me, to, self.rng)
                if error_delays:
                    await trio.sleep(min(error_delays))
                    raise ConnectionRefusedError(errno.ECONNREFUSED, os.strerror(errno.ECONNREFUSED))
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
        self._on_rejected: Callable[[Address], None] | None = None

    def send_packet(self, data: bytes, to: Address) -> None:
        """Send a datagram, unless a fault drops or rejects it. Faults can also delay or duplicate it."""
        injector = self.injector
        target = injector.name_of(to)
        remaining = injector.drop_messages(injector.me, target, data)
        if remaining is None:
            return
        if not injector.faults.is_rejected(injector.me, target, "packet"):
            size = datagram_size(len(remaining), to)
            for delay in injector.faults.packet(injector.me, target, injector.rng, size=size):
                self._call_after(delay, functools.partial(super().send_packet, remaining, to))
        elif self._on_rejected is not None:
            for delay in injector.faults.rejection(injector.me, target, injector.rng):
                # Even without a delay, the error must wait until the engine has returned from sending.
                self._schedule(delay, functools.partial(self._on_rejected, to))

    async def receive_packets(
        self, handle: PacketHandler, context: AbstractContextManager[None] = NO_CONTEXT
    ) -> None:
        await self.injector.wait_while_held()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._delayed.run)
            await super().receive_packets(handle, context)

    def drain(self, handle: PacketHandler, count_max: int, within: float) -> None:
        super().drain(functools.partial(self._receive, handle), count_max, within)

    def report_refusals(self, handle: Callable[[Address], None]) -> None:
        """Report ICMP errors. Faults on the return path can drop or delay them like any other packet."""
        injector = self.injector

        def receive(to: Address) -> None:
            for delay in injector.faults.packet(injector.name_of(to), injector.me, injector.rng):
                self._call_after(delay, functools.partial(handle, to))

        self._on_rejected = handle
        super().report_refusals(receive)

    def _receive(self, handle: PacketHandler, data: bytes, source: Address) -> None:
        injector = self.injector
        if injector.is_member(source):
            delays = [0.0]  # the sender has applied the faults
        else:
            remaining = injector.drop_messages(str(source), injector.me, data)
            if remaining is None:
                return
            data = remaining
            delays = injector.faults.packet(
                str(source), injector.me, injector.rng, size=datagram_size(len(data), source)
            )
        for delay in delays:
            self._call_after(delay + injector.slowness, functools.partial(handle, data, source))

    def _call_after(self, delay: float, call: Callable[[], None]) -> None:
        """Make a call after `delay` seconds, or at once if the delay is 0."""
        if delay:
            self._schedule(delay, call)
        else:
            call()

    def _schedule(self, delay: float, call: Callable[[], None]) -> None:
        if not self._delayed.add(delay, call):
            self._counters.dropped_out += 1

    async def accept_streams(self, serve: Callable[[ByteStream], Awaitable[None]], nursery: trio.Nursery) -> None:
        await self.injector.wait_while_held()
        await super().accept_streams(lambda stream: serve(FaultyStream(stream, self.injector, None)), nursery)

    async def dial(self, to: Address) -> ByteStream:
        """Connect to a peer. Waits for as long as the faults block the connection. Raises OSError."""
        injector = self.injector
        target = injector.name_of(to)
        await injector.wait_while_held()
        await injector.wait_to_connect(target)
        # The kernel would connect from 127.0.0.1, so the receiver could not record which agent sent the message.
        stream = await self._connect(to, self.address.host if injector.is_member(to) else None)
        try:
            await injector.wait_for_link(target, injector.me)
        except BaseException:  # close the socket on cancellation, too
            stream.socket.close()
            raise
        return FaultyStream(stream, injector, target)


class FaultyStream(trio.abc.AsyncResource):
    """A connection with injected faults. As on Linux, a firewall that rejects its data only makes it stall.

    On the client's side, `peer` is the server's name. On the server's side it is None, and only `slow` applies.
    """

    def __init__(self, stream: ByteStream, injector: FaultInjector, peer: str | None) -> None:
        self._stream = stream
        self._injector = injector
        self._peer = peer
        self._buffer = bytearray()
        self._starts_message = True
        """Whether the next read starts a new request or reply."""

    @property
    def socket(self) -> trio.socket.SocketType:
        return self._stream.socket

    async def send_all(self, data: bytes | bytearray) -> None:
        if self._peer is not None:
            await self._injector.wait_for_link(self._injector.me, self._peer)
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


class FaultyMachine(Machine):
    """A machine for one node, whose network and clock have the injector's faults."""

    def __init__(self, injector: FaultInjector) -> None:
        self._injector = injector

    def open_transport(self, host: str, port: int, counters: Counters) -> FaultyTransport:
        return FaultyTransport.bind(host, port, counters, self._injector)

    def create_timers(self, fire: Callable[[Timer, int], None], is_needed: Callable[[Timer, int], bool]) -> Timers:
        return self._injector.create_timers(fire, is_needed)
