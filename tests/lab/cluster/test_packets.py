"""The switch knows the ports of every fragment."""

import socket

from moot.lab.cluster.network.namespaces.packets import HEADER, MORE_FRAGMENTS, PORTS, HeaderReader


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
