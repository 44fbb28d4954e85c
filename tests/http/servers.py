"""Servers of the HTTP API and of Nomad's RPC on loopback addresses, and simple clients for them."""

import json
import socket
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from typing import Any

import httptools
import trio

from moot.agent.nomad_rpc.client import NomadRpcClient
from moot.agent.nomad_rpc.server import NomadRpcServer, RpcLimits
from moot.gossip.address import Address
from moot.http.routes import build_app
from moot.http.server import App, HttpServer, Limits
from moot.http.tls import HandshakeFailed
from tests.http.fakes import FakeApiAgent, fake_member, identity, server_tags
from tests.support.pool import PATIENCE
from tests.support.rpc import RecordingLog

HOST = "127.41.0.1"
GET = b"GET /hello HTTP/1.1\r\nHost: x\r\n\r\n"


@dataclass
class HttpResponse:
    """A response; header names in lower case."""

    status: int = 0
    headers: dict[str, str] = field(default_factory=dict)
    body: bytes = b""

    @property
    def text(self) -> str:
        return self.body.decode()

    def json(self) -> Any:  # noqa: ANN401 - JSON of any shape
        return json.loads(self.body)


class ResponseReader:
    """Reads the responses on a connection. httptools calls the `on_...` methods."""

    def __init__(self, stream: trio.abc.ReceiveStream) -> None:
        self._stream = stream
        self._parser = httptools.HttpResponseParser(self)
        self._responses: list[HttpResponse] = []
        self._complete = 0

    def on_message_begin(self) -> None:
        self._responses.append(HttpResponse())

    def on_header(self, name: bytes, value: bytes) -> None:
        self._responses[-1].headers[name.decode().lower()] = value.decode()

    def on_headers_complete(self) -> None:
        self._responses[-1].status = self._parser.get_status_code()

    def on_body(self, data: bytes) -> None:
        self._responses[-1].body += data

    def on_message_complete(self) -> None:
        self._complete += 1

    async def until(self, condition: Callable[[HttpResponse], bool]) -> HttpResponse:
        """Read until the first response, which may not be complete, meets the condition."""
        with trio.fail_after(PATIENCE):
            while not (self._responses and condition(self._responses[0])):
                data = await self._stream.receive_some(65_536)
                assert data, "the server has closed the connection"
                self._parser.feed_data(data)
        return self._responses[0]

    async def response(self) -> HttpResponse:
        """The next response."""
        await self.until(lambda _: self._complete > 0)
        self._complete -= 1
        return self._responses.pop(0)


async def exchange(stream: trio.abc.Stream, request: bytes = GET) -> HttpResponse:
    """Send a request on an open connection, and read the response."""
    await stream.send_all(request)
    return await ResponseReader(stream).response()


async def read_to_end(stream: trio.abc.ReceiveStream) -> bytes:
    return b"".join([chunk async for chunk in stream])


@dataclass
class RunningServer:
    server: HttpServer
    address: Address
    bugs: list[tuple[str, Exception]]

    async def connect(self, source: str | None = None) -> trio.SocketStream:
        """A plain connection from the IP `source`."""
        return await trio.open_tcp_stream(self.address.host, self.address.port, local_address=source)

    @asynccontextmanager
    async def open_request(
        self, method: str, path: str, headers: Sequence[tuple[str, str]] = (), body: bytes = b""
    ) -> AsyncIterator[ResponseReader]:
        """Send a request, whose response may not end."""
        lines = [f"{method} {path} HTTP/1.1", f"Host: {self.address}", f"Content-Length: {len(body)}"]
        lines += [f"{name}: {value}" for name, value in headers]
        async with await self.connect() as stream:
            stream.setsockopt(trio.socket.SOL_SOCKET, trio.socket.SO_RCVBUF, 65_536)
            await stream.send_all("\r\n".join([*lines, "", ""]).encode() + body)
            yield ResponseReader(stream)

    async def request(
        self, method: str, path: str, headers: Sequence[tuple[str, str]] = (), body: bytes = b""
    ) -> HttpResponse:
        """The response to a request on a new connection."""
        async with self.open_request(method, path, headers, body) as reader:
            return await reader.response()


@asynccontextmanager
async def serving(app: App, limits: Limits | None = None) -> AsyncIterator[RunningServer]:
    """Serve an application while the block runs. A bug in it fails the test unless the test clears `bugs`."""
    bugs: list[tuple[str, Exception]] = []
    server = HttpServer(app, report=lambda context, error: bugs.append((context, error)), limits=limits)
    (address,) = await server.listen([(HOST, 0)])
    with trio.fail_after(3 * PATIENCE):
        async with trio.open_nursery() as nursery:
            await nursery.start(server.serve)
            yield RunningServer(server, address, bugs)
            await server.stop()
    assert not [error for _, error in bugs if not isinstance(error, HandshakeFailed)]


@asynccontextmanager
async def serving_api(agent: FakeApiAgent, leader_timeout: float = 5.0) -> AsyncIterator[RunningServer]:
    """Serve the whole API of an agent."""
    async with serving(build_app(agent, leader_timeout=leader_timeout)) as live:
        agent.counters["http"] = live.server.counters
        yield live


# ---- Nomad's RPC


@dataclass
class Server:
    """A running server and its fake agent."""

    rpc: NomadRpcServer
    backend: FakeApiAgent

    @property
    def address(self) -> str:
        return str(self.rpc.address)

    async def ping(self) -> None:
        await NomadRpcClient("global", is_server=False).call(self.address, "Status.Ping", dict)


@asynccontextmanager
async def serving_rpc(
    host: str, name: str = "s1", *, region: str = "global", limits: RpcLimits | None = None
) -> AsyncIterator[Server]:
    """A server that is alone in its pool. A bug in it fails the test."""
    listener = socket.create_server((host, 0))
    own = fake_member(f"{name}.{region}", host, server_tags(region, port=str(listener.getsockname()[1])))
    backend = FakeApiAgent(identity(name, region), [own])
    log = RecordingLog()
    rpc = NomadRpcServer(listener, backend, log, limits)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(rpc.serve)
        yield Server(rpc, backend)
        nursery.cancel_scope.cancel()
    assert not [line for line in log.lines if "internal error" in line]
