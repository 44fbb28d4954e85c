"""Forwards TCP ports from the machine to an agent's host, so that curl and browsers reach it despite any faults.

A program such as Nomad runs commands for anyone who connects, so only the cluster's owner may; see also `http_gate`.
"""

import socket
import struct
from collections.abc import Awaitable, Callable, Iterable, Set
from contextlib import suppress
from functools import partial
from typing import Final

import trio

from moot.lab.cluster.status import ClusterAgent, Endpoint
from moot.lab.interpreter.backend import Scheduler
from moot.lab.network.addresses import FALLBACK_OFFSET
from moot.lab.network.ports.http_gate import Forbidden, HttpGate, MemberPorts
from moot.lab.network.ports.http_sniffer import sniff
from moot.lab.network.ports.http_tap import HttpExchange, HttpTap
from moot.lab.network.ports.owner import OwnerCheck

PORT_MAX: Final = 65_535
OPENED_MAX: Final = 100
"""How many ports of a member are forwarded besides those of its program. Each takes two file descriptors."""
ACCEPT_PAUSE: Final = 0.1
"""Seconds to wait after a connection could not be accepted."""
LAST_DATA_TIMEOUT: Final = 1.0
"""Seconds for which connections can still deliver what an agent sent before it exited."""
REFUSAL_TIMEOUT: Final = 1.0
"""Seconds for which a client can read why its request was refused."""
RESET_ON_CLOSE: Final = struct.pack("ii", 1, 0)
"""The value of SO_LINGER that makes `close` reset a connection."""


class ReservedPorts:
    """Holds a port of the machine for each port of an endpoint except `gossip`, until `close`. Raises OSError.

    While the agent is down, the ports refuse connections, and no other user can take them to receive its requests.
    """

    def __init__(self, endpoint: Endpoint) -> None:
        self._sockets: dict[int, socket.socket] = {}
        wanted = set(endpoint.ports.values()) - {endpoint.ports.get("gossip")}
        try:
            for port in sorted(wanted, reverse=True):  # so that a port that moves cannot take another one's number
                self._sockets[port] = _reserve(endpoint.host, port)
        except OSError:
            self.close()
            raise
        self.ports: dict[int, int] = {port: held.getsockname()[1] for port, held in self._sockets.items()}
        """The machine's port for each of the endpoint's."""

    def listen(self, port: int) -> trio.SocketListener:
        """Listen on the machine for connections to one of the endpoint's ports. Raises OSError."""
        address = self._sockets[port].getsockname()
        listening = socket.create_server(address, backlog=socket.SOMAXCONN, reuse_port=True)
        return trio.SocketListener(trio.socket.from_stdlib_socket(listening))

    def close(self) -> None:
        for held in self._sockets.values():
            held.close()


class ForwardedPorts:
    """Listens on the reserved ports of an agent, and on those that it opens, until `close`. Raises OSError.

    `connect` opens a connection to a port on the agent's host. `others` returns the ports of all running agents.
    """

    def __init__(
        self,
        agent: ClusterAgent,
        reserved: ReservedPorts,
        connect: Callable[[int], Awaitable[trio.SocketStream]],
        owner: OwnerCheck,
        others: Callable[[], Iterable[ForwardedPorts]],
        scheduler: Scheduler,
    ) -> None:
        self.agent = agent
        self.ports = dict(reserved.ports)
        """The machine's port for each forwarded port of the agent."""
        self.http_watcher: Callable[[HttpExchange], None] | None = None
        """The function that learns of the requests to the port `http`."""
        self.omitted = 0
        """How many of the ports that the agent has opened are not forwarded."""
        self._reserved = reserved
        self._owner = owner
        self._others = others
        self._connect = connect
        self._scheduler = scheduler
        self._serving: set[trio.CancelScope] = set()
        self._listeners: dict[int, trio.SocketListener] = {}
        self._opened: dict[int, ReservedPorts] = {}
        self._is_closed = False
        try:
            for port in reserved.ports:
                self._listen(reserved, port)
        except OSError:
            self.close()
            raise
        self._note_moves()

    def follow(self, listening: Set[int]) -> None:
        """Forward the further ports on which the agent listens now. Connections outlast their port's listener."""
        if self._is_closed:
            return
        wanted = listening - set(self.agent.ports.values())
        for port in self._opened.keys() - wanted:
            self._listeners.pop(port).socket.close()
            self._opened.pop(port).close()
            del self.ports[port]
        for port in sorted(wanted - self._opened.keys())[: OPENED_MAX - len(self._opened)]:
            with suppress(OSError):  # too many files are open, so the next call tries again
                self._open(port)
        self.omitted = len(wanted) - len(self._opened)
        self._note_moves()

    def overhear(self, sniffer: trio.socket.SocketType) -> None:
        """Also tell `http_watcher` of the requests that a socket for `sniff` finds. This closes the socket."""
        scope = trio.CancelScope()
        self._serving.add(scope)
        if self._is_closed:
            scope.cancel()

        def report(exchange: HttpExchange) -> None:
            if self.http_watcher is not None:
                self.http_watcher(exchange)

        async def run() -> None:
            with sniffer, scope, suppress(OSError):  # the host has been removed
                await sniff(sniffer, self.agent.http_port, report)

        self._scheduler.spawn(run)

    def close(self) -> None:
        """Stop listening at once, and end the open connections soon."""
        self._is_closed = True
        for listener in self._listeners.values():
            listener.socket.close()
        for reserved in self._opened.values():
            reserved.close()
        for scope in self._serving:
            scope.deadline = trio.current_time() + LAST_DATA_TIMEOUT

    def _open(self, port: int) -> None:
        reserved = ReservedPorts(Endpoint(self.agent.host, {"opened": port}))
        try:
            self._listen(reserved, port)
        except OSError:
            reserved.close()
            raise
        self._opened[port] = reserved
        self.ports |= reserved.ports

    def _note_moves(self) -> None:
        named = self.agent.ports | ({"https": self.agent.https.number} if self.agent.https else {})
        moved = {name: self.ports[port] for name, port in named.items() if self.ports.get(port, port) != port}
        self.agent.moved_ports = moved

    def _listen(self, reserved: ReservedPorts, port: int) -> None:
        listener = self._listeners[port] = reserved.listen(port)
        scope = trio.CancelScope()
        self._serving.add(scope)
        self._scheduler.spawn(partial(self._serve, listener, port, scope))

    async def _serve(self, listener: trio.SocketListener, port: int, scope: trio.CancelScope) -> None:
        with scope:
            async with trio.open_nursery() as connections:
                while True:
                    try:
                        connections.start_soon(self._forward, await listener.accept(), port)
                    except trio.ClosedResourceError:
                        break
                    except OSError:  # too many files are open
                        await trio.sleep(ACCEPT_PAUSE)
        self._serving.remove(scope)

    def _trusted_pages(self, port: int) -> MemberPorts:
        """The ports whose pages may call `port`. A job's page may call other jobs, but not the program that runs it.

        Names in the pool are left out, because anyone can buy a domain such as `moot-1.global`.
        """
        is_programs = port in self._reserved.ports
        return {
            name.lower(): (other._reserved.ports if is_programs else other.ports).values()
            for other in self._others()
            for name in (other.agent.name, other.agent.host)
        }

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
                    await self._exchange(client, server, port)
                except* Forbidden as errors:
                    refusal = str(errors.exceptions[0])
            if refusal is not None:
                await _refuse(client, refusal)

    async def _exchange(self, client: trio.SocketStream, server: trio.SocketStream, port: int) -> None:
        gate = HttpGate(partial(self._trusted_pages, port))
        tap = HttpTap(self.http_watcher) if port == self.agent.http_port and self.http_watcher is not None else None

        def from_client(data: bytes) -> bytes:
            admitted = gate.admit(data)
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


def _reserve(host: str, port: int) -> socket.socket:
    """Bind a socket to this port if the machine allows it, and otherwise to another one."""
    for candidate in (port, port + FALLBACK_OFFSET):
        if candidate <= PORT_MAX:
            with suppress(OSError):  # it is taken, or reserved for root
                return _bind(host, candidate)
    return _bind(host, 0)


def _bind(host: str, port: int) -> socket.socket:
    """A socket that shares its port only with those of the same user that set SO_REUSEPORT; see socket(7)."""
    bound = socket.socket()
    try:
        bound.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)  # an earlier cluster's connections may linger
        bound.bind((host, port))
        bound.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 0)  # with it, any user could listen there
        bound.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, 1)  # last, so that a port in use is not shared
        # Until some socket has listened on the port, Linux remembers SO_REUSEADDR, and skips its check for conflicts.
        socket.create_server(bound.getsockname(), reuse_port=True).close()
    except OSError:
        bound.close()
        raise
    return bound


async def _refuse(client: trio.SocketStream, reason: str) -> None:
    body = f"moot: {reason}\n".encode()
    head = f"HTTP/1.1 403 Forbidden\r\nContent-Type: text/plain\r\nContent-Length: {len(body)}\r\nConnection: close"
    with suppress(trio.BrokenResourceError), trio.move_on_after(REFUSAL_TIMEOUT):
        await client.send_all(f"{head}\r\n\r\n".encode() + body)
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
