"""The switch carries every IP packet between the hosts, and applies the faults to it.

It is a separate process with a plain epoll loop, so that a busy supervisor does not delay packets. Each request is a
line of JSON. The switch answers with a line once the request has taken effect.
"""

import errno
import heapq
import itertools
import os
import select
import socket
import struct
import time
from collections import deque
from dataclasses import dataclass, field
from random import Random
from typing import Final, TypeAlias, assert_never

from msgspec import Struct
from msgspec.structs import replace

from moot.gossip.faults.model import Faults
from moot.lab.cluster.directory import IP_PREFIXES
from moot.lab.cluster.lines import decode_line, encode_line
from moot.lab.cluster.network.namespaces.hosts import ETHERNET_HEADER
from moot.lab.cluster.network.namespaces.overloads import Overloads, take_drops, time_in_queue
from moot.lab.cluster.network.namespaces.packets import Header, HeaderReader, port_unreachable
from moot.lab.cluster.network.namespaces.pcap import CaptureWriter
from moot.lab.model.history.records import Overload

FRAME_MAX: Final = 2048
READ_SIZE: Final = 64 * 1024
BURST: Final = 64
"""How many frames to read from one host before the others get a turn."""
DELAYED_MAX: Final = 50_000
"""How many packets can be delayed at a time. Further ones are dropped."""


class Plug(Struct, tag=True):
    """Connect a host, whose wire comes with the request. It replaces an earlier host with the same name."""

    name: str
    address: str
    ports: dict[str, int]


class SetFaults(Struct, tag=True):
    """A partition separates only `members`, and not clients or the attacker. `slow` delays incoming packets."""

    faults: Faults
    members: frozenset[str]


class ResetTraffic(Struct, tag=True):
    name: str


class GetTraffic(Struct, tag=True):
    """The answer has the `Traffic` of each host by name."""


class TakeOverloads(Struct, tag=True):
    """The answer has the switch's own failures since the previous such request, and that of the capture."""


Request: TypeAlias = Plug | SetFaults | ResetTraffic | GetTraffic | TakeOverloads


class Envelope(Struct):
    request: Request


class Traffic(Struct, array_like=True):
    """Counts everything that a host has sent, including IP headers and packets that were dropped later."""

    packets: int = 0
    bytes: int = 0
    datagrams: int = 0


class Answer(Struct):
    traffic: dict[str, Traffic] = {}
    overloads: list[Overload] = []
    capture_problem: str | None = None


@dataclass
class _Link:
    """The connection to one host."""

    name: str
    address: bytes
    ports: dict[str, int]
    wire: socket.socket
    sent: Traffic = field(default_factory=Traffic)

    def names_of(self, port: int | None) -> list[str]:
        return [name for name, number in self.ports.items() if number == port]


class Switch:
    """Handles packets and requests until the supervisor closes `control`."""

    def __init__(self, control: socket.socket, capture: CaptureWriter | None) -> None:
        self._control = control
        self._capture = capture
        self._poller = select.epoll()  # type: ignore[attr-defined, unused-ignore]  # Linux only
        self._poller.register(control, select.POLLIN)
        self._unread = b""
        self._new_wires: deque[int] = deque()
        self._by_name: dict[str, _Link] = {}
        self._by_address: dict[bytes, _Link] = {}
        self._by_descriptor: dict[int, _Link] = {}
        self._faults = Faults()
        self._faults_of_outsiders = Faults()
        self._members: frozenset[str] = frozenset()
        self._headers = HeaderReader()
        self._delayed: list[tuple[float, int, _Link, bytes]] = []
        self._order = itertools.count()
        self._rng = Random()
        self._overloads = Overloads(time.monotonic())

    def run(self) -> None:
        is_open = True
        while is_open:
            timeout = max(0.0, self._delayed[0][0] - time.monotonic()) if self._delayed else None
            ready = [descriptor for descriptor, _ in self._poller.poll(timeout)]
            woke_at = time.monotonic()
            self._deliver_due()
            for descriptor in ready:
                if descriptor in self._by_descriptor:
                    self._read_packets(self._by_descriptor[descriptor])
            if self._control.fileno() in ready:
                is_open = self._read_requests()
            if self._capture is not None:
                self._capture.flush()
            self._overloads.note_delay(woke_at, time.monotonic())

    # requests

    def _read_requests(self) -> bool:
        """Returns False once the supervisor has closed the socket."""
        data, wires, _, _ = socket.recv_fds(self._control, READ_SIZE, 1)
        self._new_wires.extend(wires)
        *lines, self._unread = (self._unread + data).split(b"\n")
        for line in lines:
            self._control.sendall(encode_line(self._handle(decode_line(line, Envelope).request)))
        return bool(data)

    def _handle(self, request: Request) -> Answer:
        match request:
            case Plug(name, address, ports):
                wire = socket.socket(fileno=self._new_wires.popleft())
                self._plug(_Link(name, socket.inet_aton(address), ports, wire))
            case SetFaults(faults, members):
                self._faults = faults
                self._faults_of_outsiders = replace(faults, sides={})
                self._members = members
            case ResetTraffic(name):
                self._by_name[name].sent = Traffic()
            case GetTraffic():
                return Answer(traffic={name: link.sent for name, link in self._by_name.items()})
            case TakeOverloads():
                self._overloads.dropped += sum(take_drops(link.wire) for link in self._by_name.values())
                capture_problem = None if self._capture is None else self._capture.problem
                return Answer(overloads=self._overloads.take(time.monotonic()), capture_problem=capture_problem)
            case _:
                assert_never(request)
        return Answer()

    def _plug(self, link: _Link) -> None:
        if (old := self._by_name.get(link.name)) is not None:
            del self._by_address[old.address]
            del self._by_descriptor[old.wire.fileno()]
            self._poller.unregister(old.wire)
            self._overloads.dropped += take_drops(old.wire)
            old.wire.close()
        self._by_name[link.name] = link
        self._by_address[link.address] = link
        self._by_descriptor[link.wire.fileno()] = link
        self._poller.register(link.wire, select.POLLIN)
        time_in_queue(link.wire)

    # packets

    def _read_packets(self, source: _Link) -> None:
        for number in range(BURST):
            try:
                packet = os.read(source.wire.fileno(), FRAME_MAX)[len(ETHERNET_HEADER) :]
                header = self._headers.read(packet)
            except (OSError, struct.error):  # there are no more frames, or this one is not from the kernel
                return
            if number == 0:  # it has waited longest
                waited = time_in_queue(source.wire)
                now = time.monotonic()
                self._overloads.note_delay(now - waited, now)
            source.sent.packets += 1
            if header.transport == "packet":
                source.sent.datagrams += 1
            source.sent.bytes += len(packet)
            self._forward(packet, header, source)

    def _forward(self, packet: bytes, header: Header, source: _Link) -> None:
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
                self._send(port_unreachable(packet, header), source, [0.0], Faults())

    def _forward_to(self, to: _Link, packet: bytes, header: Header, source: _Link) -> None:
        are_members = source.name in self._members and to.name in self._members
        faults = self._faults if are_members else self._faults_of_outsiders
        ports = source.names_of(header.source_port) + to.names_of(header.to_port) if faults.links else []
        if header.transport is not None and faults.is_rejected(source.name, to.name, header.transport, ports):
            self._record(packet, is_lost=True)
            if header.gets_errors:
                error = port_unreachable(packet, header)
                self._send(error, source, faults.rejection(source.name, to.name, self._rng), faults)
            return
        delays = faults.packet(
            source.name, to.name, self._rng, size=len(packet), transport=header.transport, ports=ports
        )
        self._send(packet, to, delays, faults)

    def _send(self, packet: bytes, to: _Link, delays: list[float], faults: Faults) -> None:
        """Deliver one copy of a packet for each delay, and record it."""
        slowness = faults.slow.get(to.name, 0.0)
        delivered = [self._deliver(packet, to, delay + slowness) for delay in delays]
        self._record(packet, is_lost=not any(delivered))

    def _deliver(self, packet: bytes, to: _Link, delay: float) -> bool:
        """Returns False, and drops the packet, if too many are delayed already."""
        if not delay:
            self._write(packet, to)
            return True
        if len(self._delayed) >= DELAYED_MAX:
            self._overloads.dropped += 1
            return False
        heapq.heappush(self._delayed, (time.monotonic() + delay, next(self._order), to, packet))
        return True

    def _deliver_due(self) -> None:
        while self._delayed and self._delayed[0][0] <= (now := time.monotonic()):
            due, _, to, packet = heapq.heappop(self._delayed)
            self._overloads.note_delay(due, now)
            self._write(packet, to)

    def _write(self, packet: bytes, to: _Link) -> None:
        try:
            to.wire.send(ETHERNET_HEADER + packet)
        except OSError as error:
            if error.errno in (errno.EAGAIN, errno.ENOBUFS, errno.ENOMEM):  # otherwise the host is gone
                self._overloads.dropped += 1

    def _record(self, packet: bytes, *, is_lost: bool) -> None:
        if self._capture is not None:
            self._capture.add(packet, is_lost=is_lost)
