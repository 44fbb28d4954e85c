"""The simulated network, which delivers packets and stream messages between hosts."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from itertools import pairwise
from random import Random
from typing import Final, Literal, NamedTuple, Protocol

from moot.gossip.address import Address, Transport
from moot.gossip.config import WireConfig
from moot.gossip.errors import CryptoError
from moot.gossip.faults.model import RETRY_FIRST, RETRY_MAX, Faults, MessageKind, datagram_size
from moot.gossip.join_failure import FailureKind, JoinFailure
from moot.gossip.messages.serf import JoinIntent, LeaveIntent
from moot.gossip.messages.swim import Alive, Dead, Message, PacketMessage, StreamMessage, StreamResult, Suspect, User
from moot.gossip.serf.core import Serf
from moot.gossip.sim.event_queue import EventQueue
from moot.gossip.sim.sizes import MessageSizes
from moot.gossip.sim.trace import Sent
from moot.gossip.swim.core import Swim
from moot.gossip.swim.events import Ticket
from moot.gossip.wire.codec import size_of
from moot.gossip.wire.keyring import Keyring
from moot.gossip.wire.packet import CRC_SIZE, PacketCodec
from moot.gossip.wire.stream import StreamReader, frame, read_failure

LATENCY: Final = (0.0002, 0.001)
"""The range of one-way delays in seconds, as in a LAN."""
WIRE: Final = WireConfig(compress=True)
DROPPED: Final = JoinFailure(FailureKind.DROPPED, "EOF")
KINDS: Final[dict[type, MessageKind]] = {
    Alive: MessageKind.ALIVE,
    Suspect: MessageKind.SUSPECT,
    Dead: MessageKind.DEAD,
    JoinIntent: MessageKind.JOIN_INTENT,
    LeaveIntent: MessageKind.LEAVE_INTENT,
}


@dataclass(slots=True)
class Traffic:
    """How many packets and stream messages a member has sent, and their total size in bytes without headers."""

    messages: int = 0
    bytes: int = 0


class Endpoint(Protocol):
    """The parts of a member's process that the network uses. `host.Host` implements and describes it."""

    name: str
    address: Address
    label: bytes
    keyring: Keyring | None
    packet_overhead: int
    core: Swim | Serf
    alive: bool
    host_down: bool
    unanswered: list[RequestStream]

    def receive(self, call: Callable[..., None], *args: object) -> None: ...
    def process(self, call: Callable[..., None], *args: object) -> None: ...
    def on_packet(self, now: float, source: Address, messages: Sequence[PacketMessage]) -> None: ...
    def on_request(self, now: float, stream: RequestStream, message: StreamMessage) -> None: ...
    def on_stream_end(self, now: float, ticket: Ticket, result: StreamResult) -> None: ...


class RequestStream(NamedTuple):
    """A connection that carries one request and its reply. `ticket` is the client's ID for the connection."""

    client: Endpoint
    server: Endpoint
    ticket: Ticket
    deadline: float
    label: bytes


class Network:
    """Delivers each message to the host at its destination address, unless a fault blocks it.

    If `wire` is true, messages are really encoded and decoded; the outcome is the same either way.
    """

    def __init__(self, rng: Random, *, wire: bool) -> None:
        self.queue = EventQueue()
        self.faults = Faults()
        self.traffic: dict[str, Traffic] | None = None
        """The traffic that each member has sent. Assign a dict to start counting."""
        self.trace: Callable[[Sent], None] | None = None
        """Called for each message that is sent."""
        self._sizes = MessageSizes()
        self._rng = rng
        self._wire = wire
        self.hosts: dict[Address, Endpoint] = {}
        """The host that most recently started at each address."""

    def detach(self, host: Endpoint, *, host_down: bool) -> None:
        """End a member's process. Unless `host_down` is true, its machine then refuses packets and resets streams."""
        host.alive = False
        host.host_down = host_down
        for stream in host.unanswered:
            self._reset(stream)

    # packets

    def send_packet(self, source: Endpoint, to: Address, messages: Sequence[PacketMessage], crc: bool) -> None:
        self._count(source, messages, _overhead(source, messages))
        size = 0
        if self.faults.links:
            messages = self._drop_messages(source, to, messages)
            if not messages:
                return
            if self.faults.is_rejected(source.name, self._name_at(to), "packet"):
                self._reject_packet(source, to, messages)
                return
            if self.faults.has_mtu:  # measuring takes as long as encoding
                overhead = _overhead(source, messages) + (CRC_SIZE if crc else 0)
                size = datagram_size(sum(map(size_of, messages)) + overhead, to)
        target = self.hosts.get(to)
        if target is None or not target.alive:
            self._report(source, to, "udp", messages, (), self._unreachable_reason(source, to, "packet"))
            if not self._is_host_down(to):
                self._transmit(source.name, self._name_at(to), self._refuse_packet, source, to, size=size)
            return
        latency = self._rng.uniform(*LATENCY)
        if source.label != target.label or not _can_decrypt(source, target):
            self._report(source, to, "udp", messages, (), "unreadable")
            return
        if self._wire:
            packet = PacketCodec(WIRE, target.keyring).decode(PacketCodec(WIRE, source.keyring).encode(messages, crc))
            assert not packet.errors, packet.errors
            messages = packet.messages
        if not (self.faults.links or self.faults.sides or self.trace):  # the usual case, which needs less work
            self.queue.at(self.queue.now + latency, self._deliver_packet, source, to, messages)
            return
        delays = [latency + delay for delay in self.faults.packet(source.name, target.name, self._rng, size=size)]
        for delay in delays:
            self.queue.after(delay, self._deliver_packet, source, to, messages)
        self._report(source, to, "udp", messages, delays, "lost")

    def _drop_messages(
        self, source: Endpoint, to: Address, messages: Sequence[PacketMessage]
    ) -> Sequence[PacketMessage]:
        """Report the messages that a fault removes from a packet, and return the others."""
        kinds = self.faults.dropped_kinds(source.name, self._name_at(to))
        if not kinds:
            return messages
        if dropped := [message for message in messages if _kind_of(message) in kinds]:
            self._report(source, to, "udp", dropped, (), "dropped")
        return [message for message in messages if _kind_of(message) not in kinds]

    def _deliver_packet(self, source: Endpoint, to: Address, messages: Sequence[PacketMessage]) -> None:
        target = self.hosts[to]
        if target.alive:
            target.receive(target.on_packet, source.address, messages)
        elif source.alive and not target.host_down:
            self._refuse_packet(source, to)

    def _refuse_packet(self, source: Endpoint, to: Address) -> None:
        """Report a closed port to the sender, as ICMP does."""
        self._transmit(self._name_at(to), source.name, source.process, source.core.on_refused, to, "packet")

    def _reject_packet(self, source: Endpoint, to: Address, messages: Sequence[PacketMessage]) -> None:
        self._report(source, to, "udp", messages, (), "rejected")
        for delay in self._rejection_delays(source, to):
            self.queue.after(delay, source.process, source.core.on_refused, to, "packet")

    def _rejection_delays(self, source: Endpoint, to: Address) -> list[float]:
        """When each copy of a firewall's error reaches the sender, in seconds from now."""
        round_trip = 2 * self._rng.uniform(*LATENCY)
        return [round_trip + delay for delay in self.faults.rejection(source.name, self._name_at(to), self._rng)]

    def _transmit(self, source: str, to: str, call: Callable[..., None], *args: object, size: int = 0) -> None:
        """Schedule `call` to run when a packet arrives. Faults can drop, delay or duplicate the packet."""
        latency = self._rng.uniform(*LATENCY)
        for delay in self.faults.packet(source, to, self._rng, size=size):
            self.queue.after(latency + delay, call, *args)

    # streams

    def open_stream(
        self, client: Endpoint, to: Address, request: StreamMessage, label: bytes, ticket: Ticket, timeout: float
    ) -> None:
        """Connect, send a request, and deliver the reply."""
        self.queue.after(timeout, self._time_out, client, to, ticket)
        server = self.hosts.get(to)
        if server is not None and server.alive:
            stream = RequestStream(client, server, ticket, self.queue.now + timeout, label)
            self._count(client, [request])
            self._send(stream, request, RETRY_FIRST, False)
            return
        if self._reject_connection(client, to, request, ticket):
            return
        self._report(client, to, "tcp", [request], (), self._unreachable_reason(client, to, "stream"))
        delay = None if self._is_host_down(to) else self._stream_delay(client.name, self._name_at(to), client.name)
        if delay is not None:
            self._refuse_connection(client, to, ticket, delay)

    def _reject_connection(self, client: Endpoint, to: Address, request: StreamMessage, ticket: Ticket) -> bool:
        """Refuse a connection if a firewall rejects it and the error reaches the client. Returns whether it does.

        Like Linux, the simulator ignores such errors on an established connection, which stalls as if it were cut.
        """
        if not self.faults.is_rejected(client.name, self._name_at(to), "stream"):
            return False
        delays = self._rejection_delays(client, to)
        if not delays:
            return False
        self._report(client, to, "tcp", [request], (), "rejected")
        self._refuse_connection(client, to, ticket, min(delays))
        return True

    def _refuse_connection(self, client: Endpoint, to: Address, ticket: Ticket, delay: float) -> None:
        self.queue.after(delay, client.process, client.core.on_refused, to, "stream")
        failure = JoinFailure(FailureKind.CONNECTION_REFUSED, f"dial tcp {to}: connect: connection refused")
        self._fail(client, ticket, delay, failure)

    def send_reply(self, stream: RequestStream, reply: StreamMessage | None) -> None:
        """Send a reply, or close the stream without one."""
        if reply is not None:
            self._count(stream.server, [reply])
        self._send(stream, reply, RETRY_FIRST, True)

    def _send(self, stream: RequestStream, message: StreamMessage | None, pause: float, is_reply: bool) -> None:
        """Send one message on a stream. If a fault blocks it, retry with exponential backoff, as TCP does."""
        if is_reply:
            if not stream.server.alive:
                self._reset(stream)
                return
            source, target = stream.server, stream.client
            delay = self._stream_delay(source.name, target.name)
        else:
            source, target = stream.client, stream.server
            assert message is not None, "only a server closes a stream without a message"
            if self._reject_connection(source, target.address, message, stream.ticket):
                return
            delay = self._stream_delay(source.name, target.name, source.name, target.name)  # includes the handshake
        if delay is None:
            if message is not None and pause == RETRY_FIRST:
                self._report(source, target.address, "tcp", [message], (), "lost")
            if self.queue.now + pause < stream.deadline:
                self.queue.after(pause, self._send, stream, message, min(2 * pause, RETRY_MAX), is_reply)
            return
        if message is None:
            self._fail(stream.client, stream.ticket, delay, DROPPED)
            return
        if failure := _read_failure(stream, source, target):
            self._report(source, target.address, "tcp", [message], (), "unreadable")
            self._fail(stream.client, stream.ticket, delay, failure)
            return
        self._report(source, target.address, "tcp", [message], [delay], "")
        if self._wire:
            data = frame(message, WIRE, source.keyring, dialer=not is_reply)
            message = StreamReader(WIRE, target.keyring, expect_label=not is_reply).feed(data)
            assert message is not None, "incomplete frame"
        if is_reply:
            self.queue.after(delay, target.receive, target.on_stream_end, stream.ticket, message)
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
                self._fail(stream.client, stream.ticket, delay, JoinFailure(FailureKind.DROPPED, reason))

    def _time_out(self, client: Endpoint, to: Address, ticket: Ticket) -> None:
        """End a stream that has no result yet. A paused or slow server has accepted it, but has not replied."""
        server = self.hosts.get(to)
        kind = FailureKind.UNREACHABLE
        if server and server.alive and any((s.client, s.ticket) == (client, ticket) for s in server.unanswered):
            kind = FailureKind.STALLED
            client.process(client.core.on_stalled, to)
        client.process(client.on_stream_end, ticket, JoinFailure(kind, f"dial tcp {to}: i/o timeout"))

    def _fail(self, client: Endpoint, ticket: Ticket, delay: float, failure: JoinFailure) -> None:
        self.queue.after(delay, client.process, client.on_stream_end, ticket, failure)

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

    def _unreachable_reason(self, source: Endpoint, to: Address, transport: Transport) -> str:
        """The failure reason to show in the trace when no member is running at an address."""
        if self.faults.is_cut(source.name, self._name_at(to), transport):
            return "lost"
        return "host down" if self._is_host_down(to) else "refused"

    def _name_at(self, to: Address) -> str:
        return self.hosts[to].name if to in self.hosts else str(to)

    def _count(self, source: Endpoint, messages: Sequence[Message], overhead: int = 0) -> None:
        if self.traffic is not None:
            sent = self.traffic.setdefault(source.name, Traffic())
            sent.messages += 1
            sent.bytes += sum(map(self._sizes.of, messages)) + overhead

    def _report(
        self,
        source: Endpoint,
        to: Address,
        protocol: Literal["udp", "tcp"],
        messages: Sequence[Message],
        delays: Sequence[float],
        failure: str,
    ) -> None:
        if self.trace is not None:
            failure = "" if delays else failure
            self.trace(Sent(self.queue.now, source.name, self._name_at(to), protocol, messages, delays, failure))


def _overhead(source: Endpoint, messages: Sequence[PacketMessage]) -> int:
    """The bytes that a packet has besides its messages and its checksum."""
    compound_header = 2 + 2 * len(messages) if len(messages) > 1 else 0
    return source.packet_overhead + compound_header


def _kind_of(message: PacketMessage) -> MessageKind | None:
    return KINDS.get(type(message.body if isinstance(message, User) else message))


def _read_failure(stream: RequestStream, source: Endpoint, to: Endpoint) -> JoinFailure | None:
    """The client's failure if the receiver cannot read a message on this stream, or None if it can."""
    if stream.label != stream.server.label:
        return DROPPED
    if _can_decrypt(source, to):
        return None
    if stream.client.keyring is None:
        return read_failure(CryptoError("sealed"))
    return read_failure(CryptoError("plain" if stream.server.keyring is None else "no-key"))


def _can_decrypt(source: Endpoint, to: Endpoint) -> bool:
    """Whether the receiver has the sender's primary key, or neither has keys."""
    if source.keyring is None or to.keyring is None:
        return source.keyring is to.keyring
    return source.keyring.primary in to.keyring.keys
