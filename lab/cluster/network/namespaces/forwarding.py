"""Forwards TCP ports from the machine to an agent's host, so that curl and browsers reach it despite any faults."""

import socket
import struct
from collections.abc import Awaitable, Callable, Iterable
from functools import partial
from typing import Final

import trio

from moot.lab.cluster.network import HttpExchange
from moot.lab.cluster.network.namespaces.http_tap import HttpTap
from moot.lab.model.backend import Scheduler

ACCEPT_PAUSE: Final = 0.1
"""Seconds to wait after a connection could not be accepted."""
LAST_DATA_TIMEOUT: Final = 1.0
"""Seconds for which connections can still deliver what an agent sent before it exited."""
RESET_ON_CLOSE: Final = struct.pack("ii", 1, 0)
"""The value of SO_LINGER that makes `close` reset a connection."""


class ForwardedPorts:
    """Listens on the machine until `close`. `connect` opens a connection to a port on the host. Raises OSError."""

    def __init__(
        self,
        address: str,
        ports: Iterable[int],
        connect: Callable[[int], Awaitable[trio.SocketStream]],
        scheduler: Scheduler,
    ) -> None:
        self.watchers: dict[int, Callable[[HttpExchange], None]] = {}
        """The functions that learn of the HTTP requests to a port."""
        self._connect = connect
        self._serving: list[trio.CancelScope] = []
        self._listeners: dict[int, trio.SocketListener] = {}
        try:
            for port in ports:
                listening = socket.create_server((address, port), backlog=socket.SOMAXCONN)
                self._listeners[port] = trio.SocketListener(trio.socket.from_stdlib_socket(listening))
        except OSError:
            self.close()
            raise
        for port in self._listeners:
            scope = trio.CancelScope()
            self._serving.append(scope)
            scheduler.spawn(partial(self._serve, port, scope))

    def close(self) -> None:
        """Stop listening at once, and end the open connections soon."""
        for listener in self._listeners.values():
            listener.socket.close()
        for scope in self._serving:
            scope.deadline = trio.current_time() + LAST_DATA_TIMEOUT

    async def _serve(self, port: int, scope: trio.CancelScope) -> None:
        with scope:
            async with trio.open_nursery() as connections:
                while True:
                    try:
                        connections.start_soon(self._forward, await self._listeners[port].accept(), port)
                    except trio.ClosedResourceError:
                        break
                    except OSError:  # too many files are open
                        await trio.sleep(ACCEPT_PAUSE)

    async def _forward(self, client: trio.SocketStream, port: int) -> None:
        with client.socket:
            try:
                server = await self._connect(port)
            except OSError:  # the program is not listening, and it is too late to refuse the connection
                client.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, RESET_ON_CLOSE)
                return
            tap = HttpTap(self.watchers[port]) if port in self.watchers else None
            with server.socket:
                async with trio.open_nursery() as nursery:
                    nursery.start_soon(_copy, client, server, nursery.cancel_scope, tap.from_client if tap else None)
                    nursery.start_soon(_copy, server, client, nursery.cancel_scope, tap.from_server if tap else None)


async def _copy(
    source: trio.SocketStream,
    to: trio.SocketStream,
    connection: trio.CancelScope,
    read: Callable[[bytes | bytearray], None] | None,
) -> None:
    """Pass on data, its end, and a reset. If `to` is broken, the other direction still delivers what it has sent."""
    while True:
        try:
            data = await source.receive_some()
        except trio.BrokenResourceError:
            to.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, RESET_ON_CLOSE)
            connection.cancel()
            return
        try:
            if not data:
                await to.send_eof()
                return
            if read is not None:
                read(data)
            await to.send_all(data)
        except trio.BrokenResourceError:
            return
