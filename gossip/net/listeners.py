"""Accepts and counts the clients of the HTTP API, the live page, Nomad's RPC and Serf's RPC.

These servers accept one connection per iteration of the event loop, and serve it in time slices, so that a flood of
clients cannot delay gossip. Only the gossip port accepts in batches; see `Transport.accept_streams`.
"""

import contextlib
import resource
import socket
from collections import Counter
from collections.abc import Callable, Coroutine, Iterator, Sequence
from typing import Any, Final

import trio

from moot.common.system import TCP_KEEPIDLE
from moot.gossip.address import Address
from moot.gossip.net.time_slices import run_in_time_slices
from moot.gossip.net.transport import peer_address

DESCRIPTORS_PER_CONNECTION: Final = 4
"""A server may have one connection for this many of the process's file descriptors, so that gossip never runs out."""
KEEPALIVE: Final = (
    (socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1),
    (socket.IPPROTO_TCP, TCP_KEEPIDLE, 60),
    (socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, 15),
    (socket.IPPROTO_TCP, socket.TCP_KEEPCNT, 4),
)
"""Socket options that detect within two minutes that the client of a quiet connection has vanished."""


async def serve_clients(
    listeners: Sequence[socket.socket],
    serve: Callable[[trio.SocketStream, Address], Coroutine[Any, Any, None]],
    report_bug: Callable[[Address, Exception], None],
    nursery: trio.Nursery | None = None,
) -> None:
    """Call `serve` with each connection and the client's address, until cancelled. Then close the listeners.

    A connection is closed when `serve` returns. An exception from `serve` goes to `report_bug`, and affects no other
    connection. If `nursery` is given, the connections are served there, and can outlive this call.
    """

    async def serve_one(stream: trio.SocketStream) -> None:
        client = peer_address(stream)
        if client is None:
            return
        with contextlib.suppress(OSError):  # the client has disconnected already, which `serve` will notice
            for level, option, value in KEEPALIVE:
                stream.setsockopt(level, option, value)
        _limit_unsent(stream)
        try:
            await run_in_time_slices(serve, stream, client)
        except Exception as error:  # a bug should close this connection, not crash the agent
            report_bug(client, error)

    wrapped = [trio.SocketListener(trio.socket.from_stdlib_socket(listener)) for listener in listeners]
    await trio.serve_listeners(serve_one, wrapped, handler_nursery=nursery)


def _limit_unsent(stream: trio.SocketStream) -> None:
    """Keep the kernel from buffering megabytes for a client that does not read.

    trio does this only if Python knows the option. Builds for old versions of Linux, such as conda-forge's, do not.
    """
    if not hasattr(socket, "TCP_NOTSENT_LOWAT"):
        option, size = 25, 16 * 1024  # Linux's number, and trio's limit
        with contextlib.suppress(OSError):
            stream.setsockopt(socket.IPPROTO_TCP, option, size)


def connections_allowed(wanted: int) -> int:
    """How many connections a server may have: `wanted`, or fewer if the process can open too few files."""
    descriptors, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    if descriptors == resource.RLIM_INFINITY:
        return wanted
    return min(wanted, max(1, descriptors // DESCRIPTORS_PER_CONNECTION))


class OpenConnections:
    """Counts the open connections of a server, in total and by the client's IP address."""

    def __init__(self) -> None:
        self.total = 0
        self._by_ip = Counter[str]()

    def count_of(self, ip: str) -> int:
        return self._by_ip[ip]

    def has_reached(self, ip: str, limit: int) -> bool:
        """Whether a client already has `limit` connections. A limit of 0 means no limit."""
        return limit != 0 and self._by_ip[ip] >= limit

    @contextlib.contextmanager
    def counted(self, ip: str) -> Iterator[None]:
        """Count one connection for the duration of the block."""
        self.total += 1
        self._by_ip[ip] += 1
        try:
            yield
        finally:
            self.total -= 1
            self._by_ip[ip] -= 1
            if self._by_ip[ip] == 0:
                del self._by_ip[ip]
