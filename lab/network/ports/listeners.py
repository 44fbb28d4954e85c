"""Asks the kernel on which TCP ports a host listens; see sock_diag(7). /proc/net/tcp would list every connection."""

import socket
from collections.abc import Iterator
from typing import Final

import trio

from moot.lab.network.netlink import MESSAGE_HEADER, NLM_F_REQUEST
from moot.lab.network.ports.owner import ANSWER, ENDS, REQUEST_HEADER, SOCK_DIAG_BY_FAMILY

# The names are those of the kernel's headers.
AF_NETLINK: Final = 16
NLM_F_DUMP: Final = 0x300
TCPF_LISTEN: Final = 1 << 10
RECEIVE_SIZE: Final = 64 * 1024
ADDRESS_SIZE: Final = 16


async def listening_ports(kernel: trio.socket.SocketType, host: str) -> set[int]:
    """The ports that listen on the address `host`, or on all addresses. Raises OSError.

    `kernel` is a NETLINK_SOCK_DIAG socket in the host's network namespace.
    """
    addresses = {
        bytes(ADDRESS_SIZE),
        socket.inet_aton(host).ljust(ADDRESS_SIZE, b"\0"),
        socket.inet_pton(socket.AF_INET6, f"::ffff:{host}"),
    }
    ports = set()
    for family in (socket.AF_INET, socket.AF_INET6):  # Go listens on 0.0.0.0 with an IPv6 socket
        for answer in await _list_listeners(kernel, family):
            ends, _, _ = ANSWER.unpack_from(answer)
            port, _, address, *_ = ENDS.unpack(ends)
            if address in addresses:
                ports.add(port)
    return ports


async def _list_listeners(kernel: trio.socket.SocketType, family: int) -> list[bytes]:
    request = REQUEST_HEADER.pack(family, socket.IPPROTO_TCP, TCPF_LISTEN) + bytes(ENDS.size)
    size = MESSAGE_HEADER.size + len(request)
    await kernel.send(MESSAGE_HEADER.pack(size, SOCK_DIAG_BY_FAMILY, NLM_F_REQUEST | NLM_F_DUMP, 0, 0) + request)
    answers: list[bytes] = []
    while True:
        for kind, body in _messages(await kernel.recv(RECEIVE_SIZE)):
            if kind != SOCK_DIAG_BY_FAMILY:  # the list has ended, or the kernel lacks this family
                return answers
            answers.append(body)


def _messages(data: bytes) -> Iterator[tuple[int, bytes]]:
    """Yield the type and the body of each message in a datagram."""
    while data:
        size, kind, *_ = MESSAGE_HEADER.unpack_from(data)
        yield kind, data[MESSAGE_HEADER.size : size]
        data = data[size + -size % 4 :]
