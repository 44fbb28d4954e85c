"""Turns captured IPv4 packets into UDP datagrams, TCP segments and ICMP errors. The packets are untrusted."""

import socket
import struct
from collections.abc import Iterable, Iterator
from typing import Final, NamedTuple, TypeAlias

from moot.gossip.record import Address
from moot.lab.cluster.network.namespaces.packets import FRAGMENT_OFFSET, HEADER, MORE_FRAGMENTS, PORTS
from moot.lab.cluster.network.namespaces.pcap import CapturedPacket

UDP_HEADER_SIZE: Final = 8
ICMP_HEADER_SIZE: Final = 8
PORT_UNREACHABLE: Final = bytes((3, 3))
"""The type and code of the ICMP error."""
TCP_HEADER: Final = struct.Struct("!HHI4xBB")
"""The ports, the sequence number, the header length in the upper four bits, and the flags."""
SYN: Final = 0x02
RST: Final = 0x04
ACK: Final = 0x10
UNFINISHED_MAX: Final = 1024
"""How many fragmented packets to reassemble at a time."""
FRAGMENTS_MAX: Final = 64
"""On Ethernet, the largest packet has 45 fragments."""


class Datagram(NamedTuple):
    at: float
    source: Address
    to: Address
    is_lost: bool
    data: bytes


class Segment(NamedTuple):
    at: float
    source: Address
    to: Address
    is_lost: bool
    data: bytes
    sequence: int
    flags: int


class PortUnreachable(NamedTuple):
    """An ICMP error. `source` is the address that the refused packet was sent to."""

    at: float
    source: Address
    to: Address
    is_lost: bool


class Unknown(NamedTuple):
    """A packet that is malformed, or has another protocol. The ports are 0."""

    at: float
    source: Address
    to: Address


Packet: TypeAlias = Datagram | Segment | PortUnreachable | Unknown
NOWHERE: Final = Address(b"", 0)


class Pieces:
    """Parts of a byte string, which may arrive in any order, overlap, or be sent again."""

    def __init__(self) -> None:
        self._by_offset: dict[int, bytes] = {}

    def __len__(self) -> int:
        return len(self._by_offset)

    def add(self, offset: int, data: bytes) -> None:
        if len(data) > len(self._by_offset.get(offset, b"")):
            self._by_offset[offset] = data

    def joined(self) -> bytes:
        """The bytes up to the first gap."""
        joined = bytearray()
        for offset, data in sorted(self._by_offset.items()):
            if offset > len(joined):
                break
            joined += data[len(joined) - offset :]
        return bytes(joined)


class _Fragments:
    """The fragments of one packet. `size` is known once the last fragment has been seen."""

    def __init__(self) -> None:
        self.pieces = Pieces()
        self.size: int | None = None
        self.is_lost = False


def reassemble(captured: Iterable[CapturedPacket]) -> Iterator[Packet]:
    """Yield each packet, a fragmented one once it is complete. It counts as lost if any fragment was lost."""
    unfinished: dict[tuple[bytes, bytes, int, int], _Fragments] = {}
    for at, data, is_lost in captured:
        if len(data) < HEADER.size:
            yield Unknown(at, NOWHERE, NOWHERE)
            continue
        _, _, identification, fragment, protocol, source, to = HEADER.unpack_from(data)
        if not fragment & (MORE_FRAGMENTS | FRAGMENT_OFFSET):
            yield _parse(at, source, to, protocol, _payload(data), is_lost)
            continue
        key = (source, to, protocol, identification)
        fragments = unfinished.setdefault(key, _Fragments())
        offset = 8 * (fragment & FRAGMENT_OFFSET)
        fragments.pieces.add(offset, _payload(data))
        fragments.is_lost |= is_lost
        if not fragment & MORE_FRAGMENTS:
            fragments.size = offset + len(_payload(data))
        payload = fragments.pieces.joined()
        if len(payload) == fragments.size:
            del unfinished[key]
            yield _parse(at, source, to, protocol, payload, fragments.is_lost)
        elif len(fragments.pieces) >= FRAGMENTS_MAX:
            del unfinished[key]
            yield Unknown(at, Address(source, 0), Address(to, 0))
        elif len(unfinished) > UNFINISHED_MAX:
            del unfinished[next(iter(unfinished))]


def _payload(packet: bytes) -> bytes:
    header_size = 4 * (packet[0] & 0xF)
    return packet[header_size:]


def _parse(at: float, source: bytes, to: bytes, protocol: int, payload: bytes, is_lost: bool) -> Packet:
    if protocol == socket.IPPROTO_UDP and len(payload) >= UDP_HEADER_SIZE:
        source_port, to_port = PORTS.unpack_from(payload)
        return Datagram(at, Address(source, source_port), Address(to, to_port), is_lost, payload[UDP_HEADER_SIZE:])
    if protocol == socket.IPPROTO_TCP and len(payload) >= TCP_HEADER.size:
        source_port, to_port, sequence, header_size, flags = TCP_HEADER.unpack_from(payload)
        data = payload[4 * (header_size >> 4) :]
        return Segment(at, Address(source, source_port), Address(to, to_port), is_lost, data, sequence, flags)
    if protocol == socket.IPPROTO_ICMP and payload.startswith(PORT_UNREACHABLE):
        refused = payload[ICMP_HEADER_SIZE:]
        if refused and len(_payload(refused)) >= PORTS.size:
            sender_port, closed_port = PORTS.unpack_from(_payload(refused))
            return PortUnreachable(at, Address(source, closed_port), Address(to, sender_port), is_lost)
    return Unknown(at, Address(source, 0), Address(to, 0))
