"""Turns captured IPv4 packets into UDP datagrams, TCP segments and ICMP errors. The packets are untrusted."""

import socket
import struct
from collections.abc import Iterable, Iterator
from typing import Final, NamedTuple, TypeAlias

from moot.gossip.address import Address
from moot.lab.network.switch.packets import (
    FRAGMENT_OFFSET,
    FRAGMENTS_MAX,
    HEADER,
    MORE_FRAGMENTS,
    PORTS,
    UDP_HEADER_SIZE,
    Pieces,
    payload_of,
)
from moot.lab.network.switch.pcap import CapturedPacket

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
            yield _parse(at, source, to, protocol, payload_of(data), is_lost)
            continue
        key = (source, to, protocol, identification)
        fragments = unfinished.setdefault(key, _Fragments())
        offset = 8 * (fragment & FRAGMENT_OFFSET)
        fragments.pieces.add(offset, payload_of(data))
        fragments.is_lost |= is_lost
        if not fragment & MORE_FRAGMENTS:
            fragments.size = offset + len(payload_of(data))
        payload = fragments.pieces.joined()
        if len(payload) == fragments.size:
            del unfinished[key]
            yield _parse(at, source, to, protocol, payload, fragments.is_lost)
        elif len(fragments.pieces) >= FRAGMENTS_MAX:
            del unfinished[key]
            yield Unknown(at, Address(source, 0), Address(to, 0))
        elif len(unfinished) > UNFINISHED_MAX:
            del unfinished[next(iter(unfinished))]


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
        if refused and len(payload_of(refused)) >= PORTS.size:
            sender_port, closed_port = PORTS.unpack_from(payload_of(refused))
            return PortUnreachable(at, Address(source, closed_port), Address(to, sender_port), is_lost)
    return Unknown(at, Address(source, 0), Address(to, 0))
