"""Forwards TCP ports from the machine to an agent's host, so that curl and browsers reach it despite any faults.

A program such as Nomad runs commands for anyone who connects, so only the cluster's owner may; see also `http_gate`.
"""

import socket
import struct
from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial
from typing import Final

import trio

from moot.lab.cluster.model import ClusterAgent
from moot.lab.cluster.network import HttpExchange
from moot.lab.cluster.network.addresses import FALLBACK_OFFSET
from moot.lab.cluster.network.namespaces.http_gate import Forbidden, HttpGate, MemberPorts
from moot.lab.cluster.network.namespaces.http_tap import HttpTap
from moot.lab.cluster.network.namespaces.owner import OwnerCheck
from moot.lab.model.backend import Scheduler

PORT_MAX: Final = 65_535
ACCEPT_PAUSE: Final = 0.1
"""Seconds to wait after a connection could not be accepted."""
LAST_DATA_TIMEOUT: Final = 1.0
"""Seconds for which connections can still deliver what an agent sent before it exited."""
REFUSAL_TIMEOUT: Final = 1.0
"""Seconds for which a client can read why its request was refused."""
RESET_ON_CLOSE: Final = struct.pack("ii", 1, 0)
"""The value of SO_LINGER that makes `close` reset a connection."""


class ForwardedPorts:
    """Listens on the machine until `close`, on all ports of an agent except `gossip`. Raises OSError.

    `connect` opens a connection to a port on the agent's host. `ports` maps its ports to those of the machine.
    """

    def __init__(
        self,
        agent: ClusterAgent,
        connect: Callable[[int], Awaitable[trio.SocketStream]],
        owner: OwnerCheck,
        members: Callable[[], MemberPorts],
        scheduler: Scheduler,
    ) -> None:
        self.agent = agent
        self.ports: dict[int, int] = {}
        self.http_watcher: Callable[[HttpExchange], None] | None = None
        """The function that learns of the requests to the port `http`."""
        self._owner = owner
        self._members = members
        self._connect = connect
        self._serving: list[trio.CancelScope] = []
        self._listeners: dict[int, trio.SocketListener] = {}
        try:
            # From the top, so that a port that moves cannot take the number of another one.
            for port in sorted(set(agent.ports.values()) - {agent.gossip_port}, reverse=True):
                listening = _listen(agent.host, port)
                self.ports[port] = listening.getsockname()[1]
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
                if not self._owner.is_owner(client.socket.getpeername(), client.socket.getsockname()):
                    raise ConnectionRefusedError
                server = await self._connect(port)
            except OSError:  # it is too late to refuse the connection, also if the program is not listening
                client.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, RESET_ON_CLOSE)
                return
            refusal = None
            with server.socket:
                try:
                    await self._exchange(client, server, is_http=port == self.agent.http_port)
                except* Forbidden as errors:
                    refusal = str(errors.exceptions[0])
            if refusal is not None:
                await _refuse(client, refusal)

    async def _exchange(self, client: trio.SocketStream, server: trio.SocketStream, *, is_http: bool) -> None:
        gate = HttpGate(self._members) if is_http else None
        tap = HttpTap(self.http_watcher) if is_http and self.http_watcher is not None else None

        def from_client(data: bytes) -> bytes:
            admitted = data if gate is None else gate.admit(data)
            if tap is not None:
                tap.from_client(admitted)
            return admitted

        def from_server(data: bytes) -> bytes:
            if tap is not None:
                tap.from_server(data)
            return data

        async with trio.open_nursery() as nursery:
            nursery.start_soon(_copy, client, server, nursery.cancel_scope, from_client)
            nursery.start_soon(_copy, server, client, nursery.cancel_scope, from_server)


def _listen(host: str, port: int) -> socket.socket:
    """Listen at this port if the machine allows it, and otherwise at another one."""
    for candidate in (port, port + FALLBACK_OFFSET):
        if candidate <= PORT_MAX:
            with suppress(OSError):  # it is taken, or reserved for root
                return socket.create_server((host, candidate), backlog=socket.SOMAXCONN)
    return socket.create_server((host, 0), backlog=socket.SOMAXCONN)


async def _refuse(client: trio.SocketStream, reason: str) -> None:
    body = f"moot: {reason}\n"
    head = f"HTTP/1.1 403 Forbidden\r\nContent-Type: text/plain\r\nContent-Length: {len(body)}\r\nConnection: close"
    with suppress(trio.BrokenResourceError), trio.move_on_after(REFUSAL_TIMEOUT):
        await client.send_all(f"{head}\r\n\r\n{body}".encode())
        await client.send_eof()
        while await client.receive_some():  # unread data would turn the close into a reset, which drops the response
            continue


async def _copy(
    source: trio.SocketStream,
    to: trio.SocketStream,
    connection: trio.CancelScope,
    inspect: Callable[[bytes], bytes],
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
            await to.send_all(inspect(bytes(data)))
        except trio.BrokenResourceError:
            return
