"""Reads IPv4 headers for the switch, and writes its ICMP errors."""

import socket
import struct
from typing import Final, NamedTuple, TypeAlias

from moot.gossip.record import Transport

Ports: TypeAlias = tuple[int | None, int | None]
HEADER: Final = struct.Struct("!BxHHHxBxx4s4s")
"""Version and header length, total length, identification, flags and fragment offset, protocol, and the addresses."""
PORTS: Final = struct.Struct("!HH")
TCP_DATA_OFFSET: Final = 12
"""The position of the byte in a TCP header whose upper half has the header's length."""
TRANSPORTS: Final[dict[int, Transport]] = {socket.IPPROTO_UDP: "packet", socket.IPPROTO_TCP: "stream"}
FIRST_MULTICAST: Final = 224
"""The first octet of the lowest multicast address."""
MORE_FRAGMENTS: Final = 0x2000
FRAGMENT_OFFSET: Final = 0x1FFF
FRAGMENTED_MAX: Final = 1024
"""How many fragmented datagrams to remember the ports of."""
PORT_UNREACHABLE: Final = struct.pack("!BB6x", 3, 3)
"""An ICMP header with this type and code, and no checksum yet."""
QUOTED_MAX: Final = 548
"""How many bytes of a packet an ICMP error quotes, as in Linux."""


class Header(NamedTuple):
    """The addresses are packed. `transport` is None for ICMP. A port is None if it is absent or unknown."""

    source: bytes
    to: bytes
    transport: Transport | None
    source_port: int | None
    to_port: int | None
    is_later_fragment: bool

    @property
    def is_for_all(self) -> bool:
        """Whether this is a multicast, or a broadcast to 255.255.255.255."""
        return self.to[0] >= FIRST_MULTICAST

    @property
    def is_for_network(self) -> bool:
        """Whether this is a broadcast to the sender's /24 network."""
        return self.to == self.source[:3] + b"\xff"

    @property
    def gets_errors(self) -> bool:
        """Whether an ICMP error may answer the packet; see RFC 1122, section 3.2.2."""
        return not (self.is_later_fragment or self.is_for_all or self.is_for_network)


class HeaderReader:
    """Only the first fragment of a datagram has its ports, so this remembers them for the later ones."""

    def __init__(self) -> None:
        self._fragmented: dict[tuple[bytes, bytes, int, int], Ports] = {}

    def read(self, packet: bytes) -> Header:
        """Raises struct.error if the packet is too short."""
        version_and_length, _, identification, fragment, protocol, source, to = HEADER.unpack_from(packet)
        transport = TRANSPORTS.get(protocol)
        is_later_fragment = bool(fragment & FRAGMENT_OFFSET)
        datagram = (source, to, protocol, identification)
        ports: Ports = (None, None)
        if is_later_fragment:
            ports = self._fragmented.get(datagram, ports)
        elif transport is not None:
            header_length = 4 * (version_and_length & 0xF)
            ports = PORTS.unpack_from(packet, header_length)
            if fragment & MORE_FRAGMENTS:
                self._fragmented[datagram] = ports
                if len(self._fragmented) > FRAGMENTED_MAX:
                    del self._fragmented[next(iter(self._fragmented))]
        return Header(source, to, transport, *ports, is_later_fragment)


def size_of_tcp_headers(packet: bytes) -> int:
    """The bytes before the data of a TCP segment, including the IP header."""
    ip_header = 4 * (packet[0] & 0xF)
    return ip_header + 4 * (packet[ip_header + TCP_DATA_OFFSET] >> 4)


def port_unreachable(packet: bytes, header: Header) -> bytes:
    """The ICMP error that answers a packet. Linux treats it as a refused connection for TCP as well."""
    icmp = _with_checksum(PORT_UNREACHABLE + packet[:QUOTED_MAX], offset=2)
    version_and_length = 0x45
    time_to_live = 64
    start = struct.pack("!BxH4xBB2x", version_and_length, HEADER.size + len(icmp), time_to_live, socket.IPPROTO_ICMP)
    return _with_checksum(start + header.to + header.source, offset=10) + icmp


def _with_checksum(data: bytes, offset: int) -> bytes:
    """Fill in the Internet checksum. The ones' complement sum of 16-bit words is the remainder modulo 0xFFFF."""
    padding = bytes(len(data) % 2)
    checksum = -int.from_bytes(data + padding) % 0xFFFF
    return data[:offset] + checksum.to_bytes(2) + data[offset + 2 :]
