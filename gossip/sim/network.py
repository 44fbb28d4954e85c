"""The simulated network, which delivers packets and stream messages between hosts."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from itertools import pairwise
from random import Random
from typing import TYPE_CHECKING, Final, Literal, NamedTuple

from moot.gossip.config import WireConfig
from moot.gossip.faults.model import RETRY_FIRST, RETRY_MAX, Faults
from moot.gossip.record import Address, Ticket, Transport
from moot.gossip.sim.event_queue import EventQueue
from moot.gossip.sim.trace import Sent
from moot.gossip.swim.messages import Message, PacketMessage, StreamMessage
from moot.gossip.wire.codec import size_of
from moot.gossip.wire.packet import PacketCodec
from moot.gossip.wire.stream import StreamReader, frame

if TYPE_CHECKING:
    from moot.gossip.sim.host import Host

LATENCY: Final = (0.0002, 0.001)
"""The range of one-way delays in seconds, as in a LAN."""
WIRE: Final = WireConfig(compress=True)


@dataclass(slots=True)
class Traffic:
    """How many packets and stream messages a member has sent, and their total size in bytes without headers."""

    messages: int = 0
    bytes: int = 0


class RequestStream(NamedTuple):
    """A connection that carries one request and its reply. `ticket` is the client's ID for the connection."""

    client: "Host"
    server: "Host"
    ticket: Ticket
    deadline: float


class Network:
    """Delivers each message to the host at its destination address, unless a fault blocks it.

    If `wire` is true, messages are really encoded and decoded; the outcome is the same either way. `overhead` is the
    number of bytes that encryption adds to a packet.
    """

    def __init__(self, rng: Random, *, wire: bool, overhead: int) -> None:
        self.queue = EventQueue()
        self.faults = Faults()
        self.traffic: dict[str, Traffic] | None = None
        """The traffic that each member has sent. Assign a dict to start counting."""
        self.trace: Callable[[Sent], None] | None = None
        """Called for each message that is sent."""
        self._rng = rng
        self._wire = wire
        self._overhead = overhead
        self.hosts: dict[Address, Host] = {}
        """The host that most recently started at each address."""

    def detach(self, host: "Host", *, host_down: bool) -> None:
        """End a member's process. Unless `host_down` is true, its machine then refuses packets and resets streams."""
        host.alive, host.host_down = False, host_down
        for stream in host.unanswered:
            self._reset(stream)

    # packets

    def send_packet(self, source: "Host", to: Address, messages: Sequence[PacketMessage], crc: bool) -> None:
        self._count(source, messages, self._overhead + (2 + 2 * len(messages) if len(messages) > 1 else 0))
        target = self.hosts.get(to)
        if target is None or not target.alive:
            self._report(source, to, "udp", messages, (), self._unreachable_reason(source, to, "packet"))
            if not self._is_host_down(to):
                self._transmit(source.name, self._name_at(to), self._refuse_packet, source, to)
            return
        latency = self._rng.uniform(*LATENCY)
        if not _can_read(source, target):
            self._report(source, to, "udp", messages, (), "unreadable")
            return
        if self._wire:
            packet = PacketCodec(WIRE, target.keyring).decode(PacketCodec(WIRE, source.keyring).encode(messages, crc))
            assert not packet.errors, packet.errors
            messages = packet.messages
        delays = [latency + delay for delay in self.faults.packet(source.name, target.name, self._rng)]
        for delay in delays:
            self.queue.after(delay, self._deliver_packet, source, to, messages)
        self._report(source, to, "udp", messages, delays, "lost")

    def _deliver_packet(self, source: "Host", to: Address, messages: Sequence[PacketMessage]) -> None:
        target = self.hosts[to]
        if target.alive:
            target.receive(target.core.on_packet, source.address, messages)
        elif source.alive and not target.host_down:
            self._refuse_packet(source, to)

    def _refuse_packet(self, source: "Host", to: Address) -> None:
        """Report a closed port to the sender, as ICMP does."""
        self._transmit(self._name_at(to), source.name, source.process, source.core.on_refused, to, "packet")

    def _transmit(self, source: str, to: str, call: Callable[..., None], *args: object) -> None:
        """Schedule `call` to run when a packet arrives. Faults can drop, delay or duplicate the packet."""
        latency = self._rng.uniform(*LATENCY)
        for delay in self.faults.packet(source, to, self._rng):
            self.queue.after(latency + delay, call, *args)

    # streams

    def open_stream(
        self, client: "Host", to: Address, request: StreamMessage, ticket: Ticket, timeout: float
    ) -> None:
        """Connect, send a request, and deliver the reply."""
        self.queue.after(timeout, self._time_out, client, to, ticket)
        server = self.hosts.get(to)
        if server is not None and server.alive:
            stream = RequestStream(client, server, ticket, self.queue.now + timeout)
            self._count(client, [request])
            self._send(stream, request, RETRY_FIRST, False)
            return
        self._report(client, to, "tcp", [request], (), self._unreachable_reason(client, to, "stream"))
        delay = None if self._is_host_down(to) else self._stream_delay(client.name, self._name_at(to), client.name)
        if delay is not None:
            self.queue.after(delay, client.process, client.core.on_refused, to, "stream")
            self._fail(client, ticket, delay, f"dial tcp {to}: connect: connection refused")

    def send_reply(self, stream: RequestStream, reply: StreamMessage | None) -> None:
        """Send a reply, or close the stream without one."""
        if reply is not None:
            self._count(stream.server, [reply])
        self._send(stream, reply, RETRY_FIRST, True)

    def _send(self, stream: RequestStream, message: StreamMessage | None, pause: float, is_reply: bool) -> None:
        """Send one message on a stream. If a fault blocks it, retry with exponential backoff, as TCP does."""
        client, server, ticket, deadline = stream
        source, target = (server, client) if is_reply else (client, server)
        if is_reply and not server.alive:
            return self._reset(stream)
        connect = () if is_reply else (source.name, target.name)
        delay = self._stream_delay(*connect, source.name, target.name)
        readable = _can_read(source, target)
        if message is not None and (delay is not None or pause == RETRY_FIRST):
            failure = "lost" if delay is None else "" if readable else "unreadable"
            delays = () if failure or delay is None else (delay,)
            self._report(source, target.address, "tcp", [message], delays, failure)
        if delay is None:
            if self.queue.now + pause < deadline:
                self.queue.after(pause, self._send, stream, message, min(2 * pause, RETRY_MAX), is_reply)
        elif message is None or not readable:
            self._fail(client, ticket, delay, "EOF")
        else:
            if self._wire:
                data = frame(message, WIRE, source.keyring, dialer=not is_reply)
                received = StreamReader(WIRE, target.keyring, expect_label=not is_reply).feed(data)
                assert received is not None, "incomplete frame"
                message = received
            if is_reply:
                self.queue.after(delay, client.receive, client.on_stream_end, ticket, message, "")
            else:
                self.queue.after(delay, self._deliver_request, stream, message)

    def _deliver_request(self, stream: RequestStream, request: StreamMessage) -> None:
        if stream.server.alive:
            stream.server.unanswered.append(stream)
            stream.server.receive(stream.server.on_request, stream, request)
        else:
            self._reset(stream)

    def _reset(self, stream: RequestStream) -> None:
        """Reset a stream after the server process has exited, unless the machine is down."""
        if not self._is_host_down(stream.server.address):
            delay = self._stream_delay(stream.server.name, stream.client.name)
            if delay is not None:
                reason = f"read tcp {stream.server.address}: connection reset by peer"
                self._fail(stream.client, stream.ticket, delay, reason)

    def _time_out(self, client: "Host", to: Address, ticket: Ticket) -> None:
        """End a stream that has no result yet. A paused or slow server has accepted it, but has not replied."""
        server = self.hosts.get(to)
        if server and server.alive and any((s.client, s.ticket) == (client, ticket) for s in server.unanswered):
            client.process(client.core.on_stalled, to)
        client.process(client.on_stream_end, ticket, None, f"dial tcp {to}: i/o timeout")

    def _fail(self, client: "Host", ticket: Ticket, delay: float, reason: str) -> None:
        self.queue.after(delay, client.process, client.on_stream_end, ticket, None, reason)

    def _stream_delay(self, *names: str) -> float | None:
        """The travel time in seconds along a path of hosts, or None if a fault blocks the path."""
        total = 0.0
        for source, to in pairwise(names):
            delay = self.faults.stream(source, to, self._rng)
            if delay is None:
                return None
            total += self._rng.uniform(*LATENCY) + delay
        return total

    # helpers

    def _is_host_down(self, to: Address) -> bool:
        return to in self.hosts and self.hosts[to].host_down

    def _unreachable_reason(self, source: "Host", to: Address, transport: Transport) -> str:
        """The failure reason to show in the trace when no member is running at an address."""
        if self.faults.is_cut(source.name, self._name_at(to), transport):
            return "lost"
        return "host down" if self._is_host_down(to) else "refused"

    def _name_at(self, to: Address) -> str:
        return self.hosts[to].name if to in self.hosts else str(to)

    def _count(self, source: "Host", messages: Sequence[Message], overhead: int = 0) -> None:
        if self.traffic is not None:
            sent = self.traffic.setdefault(source.name, Traffic())
            sent.messages += 1
            sent.bytes += sum(map(size_of, messages)) + overhead

    def _report(
        self,
        source: "Host",
        to: Address,
        protocol: Literal["udp", "tcp"],
        messages: Sequence[Message],
        delays: Sequence[float],
        failure: str,
    ) -> None:
        if self.trace is not None:
            now, name = self.queue.now, self._name_at(to)
            self.trace(Sent(now, source.name, name, protocol, messages, delays, "" if delays else failure))


def _can_read(source: "Host", to: "Host") -> bool:
    """Whether the receiver uses the same label as the sender, and has the sender's primary key."""
    if source.label != to.label:
        return False
    if source.keyring is None or to.keyring is None:
        return source.keyring is to.keyring
    return source.keyring.primary in to.keyring.keys
