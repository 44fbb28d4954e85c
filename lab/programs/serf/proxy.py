"""Applies faults to a real serf agent through a proxy.

The agent advertises the proxy's address as its own. Incoming messages and the agent's responses pass through the
proxy. Traffic that the agent initiates bypasses the proxy, so the receiving members apply the faults instead.
"""

import contextlib
import socket
from collections import OrderedDict
from typing import Final

import trio

from moot.gossip.net.transport import DATAGRAM_MAX, ByteStream
from moot.gossip.record import Address
from moot.lab.cluster.network.faulty import FaultyTransport

ROUTES_MAX: Final = 512
"""Maximum number of peers with a forwarding socket. The least recently active peer is evicted first."""
STREAMS_MAX: Final = 256
STREAM_TIMEOUT: Final = 120.0
"""Maximum lifetime of a connection in seconds: six times the longest timeout on either side."""
READ_SIZE: Final = 65_536


class SerfProxy:
    """Forwards packets and streams between `transport` and the serf agent, which listens on the address `to`."""

    def __init__(self, transport: FaultyTransport, to: Address) -> None:
        self._transport = transport
        self._to = to
        self._routes: OrderedDict[Address, socket.socket] = OrderedDict()
        """One socket per peer, which forwards the peer's packets to the agent and receives the responses."""
        self._streams = 0

    async def run(self) -> None:
        """Forward traffic until cancelled."""
        async with trio.open_nursery() as self._nursery:
            self._nursery.start_soon(self._transport.receive_packets, self._forward)
            self._nursery.start_soon(self._transport.accept_streams, self._serve, self._nursery)

    def _forward(self, data: bytes, source: Address) -> None:
        route = self._routes.get(source)
        if route is None:
            route = self._routes[source] = socket.socket(socket.AF_INET, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK)
            route.connect((self._to.host, self._to.port))
            self._nursery.start_soon(self._forward_responses, route, source)
            if len(self._routes) > ROUTES_MAX:
                _, oldest = self._routes.popitem(last=False)
                trio.lowlevel.notify_closing(oldest)
                oldest.close()
        self._routes.move_to_end(source)
        with contextlib.suppress(OSError):  # drop the packet if the buffer is full or the agent has exited
            route.send(data)

    async def _forward_responses(self, route: socket.socket, peer: Address) -> None:
        with route, contextlib.suppress(trio.ClosedResourceError):
            while route.fileno() >= 0:
                await trio.lowlevel.wait_readable(route)
                with contextlib.suppress(OSError):  # port unreachable
                    self._transport.send_packet(route.recv(DATAGRAM_MAX), peer)

    async def _serve(self, stream: ByteStream) -> None:
        if self._streams >= STREAMS_MAX:
            stream.socket.close()
            return
        self._streams += 1
        try:
            with trio.move_on_after(STREAM_TIMEOUT), contextlib.suppress(OSError, trio.BrokenResourceError):
                async with stream, await trio.open_tcp_stream(self._to.host, self._to.port) as agent:
                    await _connect(stream, agent)
        finally:
            self._streams -= 1


async def _connect(first: ByteStream, second: ByteStream) -> None:
    """Copy bytes both ways until one end closes. The protocol never uses half-closed connections."""
    async with trio.open_nursery() as nursery:

        async def copy(source: ByteStream, to: ByteStream) -> None:
            with contextlib.suppress(OSError, trio.BrokenResourceError, trio.ClosedResourceError):
                while data := await source.receive_some(READ_SIZE):
                    await to.send_all(data)
            nursery.cancel_scope.cancel()

        nursery.start_soon(copy, first, second)
        nursery.start_soon(copy, second, first)
