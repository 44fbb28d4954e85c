"""The switch carries every IP packet between the hosts, and applies the faults to it.

It is a separate process with a plain epoll loop, so that a busy supervisor does not delay packets. Each request is a
line of JSON. The switch answers with a line once the request has taken effect.
"""

import errno
import heapq
import itertools
import select
import socket
import struct
import time
from collections import deque
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import dataclass, field
from random import Random
from typing import Final, TypeAlias, assert_never

from msgspec import Struct
from msgspec.structs import replace

from moot.gossip.errors import WireError
from moot.gossip.faults.model import GOSSIP_PORT, Faults
from moot.lab.cluster.discovery import IP_PREFIXES
from moot.lab.cluster.lines import decode_line, encode_line
from moot.lab.history.records import Carried, Overload, PacketKind
from moot.lab.network.switch.drops import Reassembler, Unreadable
from moot.lab.network.switch.overloads import Overloads
from moot.lab.network.switch.packets import Header, HeaderReader, port_unreachable
from moot.lab.network.switch.pcap import CaptureWriter
from moot.lab.network.switch.wire import Packet, Wire

READ_SIZE: Final = 64 * 1024
BURST: Final = 64
"""How many frames to read from one host before the others get a turn."""
DELAYED_MAX: Final = 50_000
"""How many packets can be delayed at a time. Further ones are dropped."""


class Plug(Struct, tag=True):
    """Connect a host, whose two queues come with the request. It replaces an earlier host with the same name."""

    name: str
    address: str
    ports: dict[str, int]


class SetFaults(Struct, tag=True):
    """A partition separates only `members`, and not clients or the attacker. `slow` delays incoming packets.

    `keys` are the gossip keys that the members may use.
    """

    faults: Faults
    members: frozenset[str]
    keys: list[bytes]
    speed: float
    """The speed of the cluster's clock, on which the delays are."""
    least_stall: float
    """The shortest stall to report, in the machine's seconds."""


class CheckGossip(Struct, tag=True):
    """The answer says whether the latest gossip of any member is unreadable."""


class ResetTraffic(Struct, tag=True):
    name: str


class GetTraffic(Struct, tag=True):
    """The answer has the `Traffic` of each host by name."""


class TakeRecords(Struct, tag=True):
    """The answer has the switch's own failures and the new kinds of packets since the previous such request.

    It also has the failure of the capture, and the first gossip that a drop has let pass because it was unreadable.
    """


Request: TypeAlias = Plug | SetFaults | CheckGossip | ResetTraffic | GetTraffic | TakeRecords


class Envelope(Struct):
    request: Request


class Traffic(Struct, array_like=True):
    """Counts everything that a host has sent, including IP headers and packets that were dropped later."""

    packets: int = 0
    bytes: int = 0
    datagrams: int = 0


class Answer(Struct):
    traffic: dict[str, Traffic] = {}
    records: list[Overload | Carried] = []
    capture_problem: str | None = None
    unreadable: Unreadable | None = None


@dataclass(eq=False)
class _Link:
    """The connection to one host."""

    name: str
    address: bytes
    ports: dict[str, int]
    wire: Wire
    sent: Traffic = field(default_factory=Traffic)
    last_gossip: Packet | None = None

    def __post_init__(self) -> None:
        self.gossip_port = self.ports.get(GOSSIP_PORT, 0)
        self.port_names: dict[int | None, tuple[str, ...]] = {}
        for name, number in self.ports.items():
            self.port_names[number] = (*self.port_names.get(number, ()), name)


def _port_names(header: Header, source: _Link, to: _Link) -> tuple[str, ...]:
    return source.port_names.get(header.source_port, ()) + to.port_names.get(header.to_port, ())


class Switch:
    """Handles packets and requests until the supervisor closes `control`."""

    def __init__(self, control: socket.socket, capture: CaptureWriter | None) -> None:
        self._control = control
        self._capture = capture
        self._poller = select.epoll()  # type: ignore[attr-defined, unused-ignore]  # Linux only
        self._poller.register(control, select.POLLIN)
        self._unread = b""
        self._new_queues: deque[int] = deque()
        self._by_name: dict[str, _Link] = {}
        self._by_address: dict[bytes, _Link] = {}
        self._by_descriptor: dict[int, _Link] = {}
        self._backlog: set[_Link] = set()
        """The links that may have packets."""
        self._faults = Faults()
        self._faults_of_outsiders = Faults()
        self._members: frozenset[str] = frozenset()
        self._keys: list[bytes] = []
        self._has_drops = False
        self._reassembler = Reassembler()
        self._unreadable: Unreadable | None = None
        self._headers = HeaderReader()
        self._delayed: list[tuple[float, int, _Link, Packet]] = []
        self._order = itertools.count()
        self._rng = Random()
        self._speed = 1.0
        self._overloads = Overloads(time.monotonic())
        self._kinds: set[PacketKind] = set()
        self._carried: list[Carried] = []
        """The records of `_kinds` that the supervisor has yet to take."""

    def run(self) -> None:
        is_open = True
        while is_open:
            timeout = max(0.0, self._delayed[0][0] - time.monotonic()) if self._delayed else None
            ready = [descriptor for descriptor, _ in self._poller.poll(0 if self._backlog else timeout)]
            woke_at = time.monotonic()
            self._deliver_due()
            self._backlog.update(self._by_descriptor[each] for each in ready if each in self._by_descriptor)
            for link in list(self._backlog):
                self._read_packets(link)
            if self._control.fileno() in ready:
                is_open = self._read_requests()
            if self._capture is not None:
                self._capture.flush()
            self._overloads.note_delay(woke_at, time.monotonic())

    # requests

    def _read_requests(self) -> bool:
        """Returns False once the supervisor has closed the socket."""
        data, queues, _, _ = socket.recv_fds(self._control, READ_SIZE, 2)
        self._new_queues.extend(queues)
        *lines, self._unread = (self._unread + data).split(b"\n")
        for line in lines:
            self._control.sendall(encode_line(self._handle(decode_line(line, Envelope).request)))
        return bool(data)

    def _handle(self, request: Request) -> Answer:
        match request:
            case Plug(name, address, ports):
                wire = Wire([socket.socket(fileno=self._new_queues.popleft()) for _ in range(2)])
                self._plug(_Link(name, socket.inet_aton(address), ports, wire))
            case SetFaults(faults, members, keys, speed, least_stall):
                self._overloads.least = least_stall
                self._speed = speed
                self._faults = faults
                self._faults_of_outsiders = replace(faults, sides={})
                self._members = members
                self._keys = keys
                self._has_drops = any(fault.drops for fault in faults.links.values())
                self._set_offload(self._by_name.values())
            case CheckGossip():
                return Answer(unreadable=self._find_unreadable())
            case ResetTraffic(name):
                self._by_name[name].sent = Traffic()
            case GetTraffic():
                return Answer(traffic={name: link.sent for name, link in self._by_name.items()})
            case TakeRecords():
                self._overloads.dropped += sum(link.wire.take_drops() for link in self._by_name.values())
                capture_problem = None if self._capture is None else self._capture.problem
                records: list[Overload | Carried] = [*self._overloads.take(time.monotonic()), *self._carried]
                self._carried.clear()
                return Answer(records=records, capture_problem=capture_problem, unreadable=self._unreadable)
            case _:
                assert_never(request)
        return Answer()

    def _find_unreadable(self) -> Unreadable | None:
        for link in self._by_name.values():
            if link.name in self._members and link.last_gossip and (datagram := Reassembler().add(link.last_gossip)):
                try:
                    datagram.split((), self._keys)
                except WireError as error:
                    return Unreadable.of(link.name, error)
        return None

    def _plug(self, link: _Link) -> None:
        if not self._by_name:
            self._carried.append(Carried(time.monotonic()))
        if (old := self._by_name.get(link.name)) is not None:
            del self._by_address[old.address]
            self._backlog.discard(old)
            self._overloads.dropped += old.wire.take_drops()
            for queue in old.wire.queues:
                del self._by_descriptor[queue.fileno()]
                self._poller.unregister(queue)
                queue.close()
        self._by_name[link.name] = link
        self._by_address[link.address] = link
        for queue in link.wire.queues:
            self._by_descriptor[queue.fileno()] = link
            self._poller.register(queue, select.POLLIN)
        self._set_offload([link])

    def _set_offload(self, links: Iterable[_Link]) -> None:
        """A capture needs each segment by itself, and so does every fault on a link that lets some packets pass."""
        is_allowed = self._capture is None and all(fault.loss == 1 for fault in self._faults.links.values())
        for link in links:
            with suppress(OSError):  # a member that is root has removed its link
                link.wire.allow_offload(is_allowed)

    # packets

    def _read_packets(self, source: _Link) -> None:
        for number in range(BURST):
            packet = source.wire.receive()
            if packet is None:
                self._backlog.remove(source)
                return
            if number == 0:  # it has waited longest
                waited = time.time() - packet.sent_at
                now = time.monotonic()
                self._overloads.note_delay(now - waited, now)
            try:
                header = self._headers.read(packet.data)
                packets, size = packet.on_ethernet()
            except struct.error, IndexError:  # it is not from the kernel
                continue
            source.sent.packets += packets
            if header.transport == "packet":
                source.sent.datagrams += 1
                if header.source_port == source.gossip_port:
                    source.last_gossip = packet
            source.sent.bytes += size
            self._forward(packet, header, source)

    def _forward(self, packet: Packet, header: Header, source: _Link) -> None:
        if to := self._by_address.get(header.to):
            self._forward_to(to, packet, header, source)
        elif header.is_for_all or header.is_for_network:
            for to in self._by_name.values():
                if to is not source and (header.is_for_all or to.address[:3] == header.to[:3]):
                    self._forward_to(to, packet, header, source)
        else:
            self._record(packet, is_lost=True)
            # An unused address of the cluster is silent. Silence from the outside would hold up each DNS query.
            if header.gets_errors and not socket.inet_ntoa(header.to).startswith(IP_PREFIXES):
                self._send(Packet(port_unreachable(packet.data, header)), source, [0.0], Faults())

    def _forward_to(self, to: _Link, packet: Packet, header: Header, source: _Link) -> None:
        if header.transport is not None:
            kind = PacketKind("udp" if header.transport == "packet" else "tcp", _port_names(header, source, to))
            if kind not in self._kinds:
                self._kinds.add(kind)
                self._carried.append(Carried(time.monotonic(), (kind,)))
        if not (self._faults.links or self._faults.sides or self._faults.slow):  # a shortcut for large transfers
            self._write(packet, to)
            self._record(packet, is_lost=False)
        elif self._has_drops and header.transport == "packet":
            for remaining in self._drop_messages(to, packet, source):
                self._apply_faults(to, remaining, self._headers.read(remaining.data), source)
        else:
            self._apply_faults(to, packet, header, source)

    def _drop_messages(self, to: _Link, packet: Packet, source: _Link) -> list[Packet]:
        """The packets that take the place of a UDP packet. Fragments wait until their datagram is complete."""
        kinds = self._faults.dropped_kinds(source.name, to.name)
        if not kinds:
            return [packet]
        datagram = self._reassembler.add(packet)
        if datagram is None:
            return []
        if datagram.to_port != to.gossip_port:
            return datagram.packets
        try:
            remaining, removed = datagram.split(kinds, self._keys)
        except WireError as error:
            # Anything can arrive at the port, but only a member's own gossip must be readable.
            if (
                self._unreadable is None
                and source.name in self._members
                and datagram.source_port == source.gossip_port
            ):
                self._unreadable = Unreadable.of(source.name, error)
            return datagram.packets
        for lost in removed:
            self._record(lost, is_lost=True)
        return remaining

    def _apply_faults(self, to: _Link, packet: Packet, header: Header, source: _Link) -> None:
        are_members = source.name in self._members and to.name in self._members
        faults = self._faults if are_members else self._faults_of_outsiders
        ports = _port_names(header, source, to)
        if header.transport is not None and faults.is_rejected(source.name, to.name, header.transport, ports):
            self._record(packet, is_lost=True)
            if header.gets_errors:
                error = Packet(port_unreachable(packet.data, header))
                self._send(error, source, faults.rejection(source.name, to.name, self._rng), faults)
            return
        delays = faults.packet(
            source.name, to.name, self._rng, size=len(packet.data), transport=header.transport, ports=ports
        )
        self._send(packet, to, delays, faults)

    def _send(self, packet: Packet, to: _Link, delays: list[float], faults: Faults) -> None:
        """Deliver one copy of a packet for each delay, and record it."""
        slowness = faults.slow.get(to.name, 0.0)
        delivered = [self._deliver(packet, to, delay + slowness) for delay in delays]
        self._record(packet, is_lost=not any(delivered))

    def _deliver(self, packet: Packet, to: _Link, delay: float) -> bool:
        """Returns False, and drops the packet, if too many are delayed already."""
        if not delay:
            self._write(packet, to)
            return True
        if len(self._delayed) >= DELAYED_MAX:
            self._overloads.dropped += 1
            return False
        heapq.heappush(self._delayed, (time.monotonic() + delay / self._speed, next(self._order), to, packet))
        return True

    def _deliver_due(self) -> None:
        while self._delayed and self._delayed[0][0] <= (now := time.monotonic()):
            due, _, to, packet = heapq.heappop(self._delayed)
            self._overloads.note_delay(due, now)
            self._write(packet, to)

    def _write(self, packet: Packet, to: _Link) -> None:
        try:
            to.wire.send(packet)
        except OSError as error:
            if error.errno in (errno.EAGAIN, errno.ENOBUFS, errno.ENOMEM):  # otherwise the host is gone
                self._overloads.dropped += 1

    def _record(self, packet: Packet, *, is_lost: bool) -> None:
        if self._capture is not None:
            self._capture.add(packet.data, is_lost=is_lost)
