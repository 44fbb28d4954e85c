"""The switch knows the ports of every fragment, and the segments of a large packet."""

import socket

from moot.lab.network.switch.packets import HEADER, MORE_FRAGMENTS, PORTS, HeaderReader
from moot.lab.network.switch.wire import OFFLOAD, Packet


def test_later_fragments_have_the_ports_of_their_own_datagram() -> None:
    reader = HeaderReader()

    def ports(identification: int, fragment: int, payload: bytes) -> tuple[int | None, int | None]:
        packet = HEADER.pack(0x45, 0, identification, fragment, socket.IPPROTO_UDP, b"from", b"to..") + payload
        header = reader.read(packet)
        return header.source_port, header.to_port

    assert ports(1, MORE_FRAGMENTS, PORTS.pack(10, 11)) == (10, 11)
    assert ports(2, MORE_FRAGMENTS, PORTS.pack(20, 21)) == (20, 21)
    assert ports(1, 185, b"data") == (10, 11)
    assert ports(3, 185, b"data") == (None, None)


def test_a_large_packet_counts_as_its_segments() -> None:
    tcp_header = (bytes(12) + b"\x80").ljust(32, b"\0")
    headers = HEADER.pack(0x45, 0, 0, 0, socket.IPPROTO_TCP, b"from", b"to..") + tcp_header
    assert Packet(headers + bytes(2 * 1448 + 1), OFFLOAD.pack(1448)).on_ethernet() == (3, 1500 + 1500 + 53)
    assert Packet(headers).on_ethernet() == (1, 52)
