"""Finds the network namespace of a process, and the listening sockets in it. This needs Linux's /proc."""

import socket
import struct
import sys
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final

import trio

from moot.gossip.address import Transport

TCP_LISTEN: Final = "0A"
"""The state of a listening socket in /proc/net/tcp."""
CREDENTIALS: Final = struct.Struct("iII")
"""The value of SO_PEERCRED: the ids of a process, its user and its group."""


def is_from_other_network(connection: trio.socket.SocketType) -> bool:
    """Whether the client of a Unix socket is known to be in another network namespace than this process."""
    if sys.platform == "linux":
        with suppress(OSError):  # the machine's own processes are hidden from a user namespace
            credentials = connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, CREDENTIALS.size)
            pid, _, _ = CREDENTIALS.unpack(credentials)
            return not Path(f"/proc/{pid}/ns/net").samefile("/proc/self/ns/net")
    return False


def listeners(pid: int, transport: Transport) -> set[tuple[str, int]]:
    """The hosts and ports of the listening TCP sockets, or of all UDP sockets. Raises OSError."""
    table = f"/proc/{pid}/net/{'tcp' if transport == 'stream' else 'udp'}"
    addresses = set(_read(Path(table), socket.AF_INET, transport))
    with suppress(OSError):  # the kernel may lack IPv6
        addresses.update(_read(Path(f"{table}6"), socket.AF_INET6, transport))
    return addresses


def bound_transports(pid: int, host: str, port: int) -> tuple[Transport, ...]:
    """The transports that have a socket at an address. Empty if that cannot be found out."""
    addresses = {(bound, port) for bound in (host, f"::ffff:{host}", "0.0.0.0", "::")}
    transports: tuple[Transport, ...] = ("packet", "stream")
    try:
        return tuple(transport for transport in transports if addresses & listeners(pid, transport))
    except OSError:
        return ()


def _read(table: Path, family: socket.AddressFamily, transport: Transport) -> Iterator[tuple[str, int]]:
    for row in table.read_text().splitlines()[1:]:
        _, local, _, state, *_ = row.split()
        if transport == "stream" and state != TCP_LISTEN:
            continue
        digits, port = local.split(":")
        words = struct.iter_unpack("=I", bytes.fromhex(digits))  # the kernel prints them in the machine's byte order
        yield socket.inet_ntop(family, b"".join(word.to_bytes(4) for (word,) in words)), int(port, 16)
