"""Accepts clients of Serf's RPC.

The protocol has no TLS, so listen on a loopback address or set an authentication key.
"""

import socket
from typing import Final

import trio

from moot.agent.serf_rpc.session import ServedAgent, Session
from moot.gossip.address import Address
from moot.gossip.net.listeners import serve_clients
from moot.gossip.net.sockets import listen_socket
from moot.gossip.net.transport import to_address

CONNECTIONS_MAX: Final = 128


class RpcServer:
    """The listener for Serf's client RPC. Call `listen`, then `serve`."""

    def __init__(self, agent: ServedAgent) -> None:
        self._agent = agent
        self._listeners: list[socket.socket] = []
        self.open_count = 0
        """The number of open connections."""

    async def listen(self, host: str, port: int) -> Address:
        """Bind and return the address. Port 0 selects a free port. Raises OSError."""
        sock = listen_socket(host, port)
        self._listeners = [sock]
        return to_address(host, sock.getsockname()[1])

    async def serve(self) -> None:
        """Serve clients until cancelled, which closes all connections."""
        await serve_clients(self._listeners, self._serve_client, self._report_bug)

    async def _serve_client(self, stream: trio.SocketStream, client: Address) -> None:
        if self.open_count >= CONNECTIONS_MAX:
            self._agent.counters.connections_refused += 1
            self._agent.log.warn("too many clients, connection closed", client=client)
            return
        self._agent.counters.connections += 1
        self.open_count += 1
        try:
            await Session(stream, self._agent, str(client)).run()
        finally:
            self.open_count -= 1

    def _report_bug(self, client: Address, error: Exception) -> None:
        self._agent.log.bug(error, client=client)
