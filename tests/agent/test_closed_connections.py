"""A closed connection holds no memory, on any port or in any client. An idle one does not hold its last request.

The garbage collector is off. It counts objects and not bytes, so a peer can fill gigabytes between two of its runs.
"""

import gc
import secrets
import socket
import ssl
import struct
import tracemalloc
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from functools import partial
from io import StringIO
from pathlib import Path
from typing import Literal, get_args

import pytest
import trio
from trio.testing import MockClock, wait_all_tasks_blocked

from moot.agent.agent import Agent
from moot.agent.client_mode import ClientMode
from moot.agent.config.loading import load
from moot.agent.logs import Logs
from moot.agent.nomad_rpc.client import NomadRpcClient
from moot.agent.nomad_rpc.protocol import Header, Mode, encode_request
from moot.agent.serf_rpc.client import RpcClient, RpcClosed
from moot.common.tracebacks import SuppressAndFree
from moot.gossip.errors import WireError
from moot.gossip.wire.codec import ENCRYPT
from moot.gossip.wire.pack import pack
from moot.gossip.wire.packet import label_header
from moot.http.client.api import ApiClient, ApiError
from moot.http.tls import HANDSHAKE, TlsStream
from tests.support.agents import KEY
from tests.support.certificates import Authority
from tests.support.pool import PATIENCE
from tests.support.rpc import request

HOST = "127.41.0.1"
SERVER_NAME = "server.global.nomad"
LABEL = "pool"
SIZE = 15_000
"""The size of each message in bytes, which is below the limits of all ports."""
ROUNDS = 4
SETTLE = 0.002
"""After this many idle seconds, the receiver has read all that was sent."""

Ending = Literal["cut", "reset", "timed out", "refused"]


def text() -> bytes:
    """A new text at each call, so that a cache cannot keep it unnoticed."""
    return secrets.token_hex(SIZE // 2).encode()


def sealed_frame() -> bytes:
    """A gossip message that no key decrypts."""
    return bytes([ENCRYPT]) + (SIZE + 1).to_bytes(4) + b"\x01" + text()


def http_request(target: bytes = b"/", headers: bytes = b"") -> bytes:
    return b"GET %b HTTP/1.1\r\nHost: %b\r\n%b\r\n" % (target, HOST.encode(), headers)


REQUESTS: dict[str, tuple[str, Callable[[], bytes]]] = {
    "gossip": ("gossip", lambda: label_header(LABEL.encode()) + sealed_frame()),
    "http chunks": (
        "http",
        lambda: http_request(b"/", b"Transfer-Encoding: chunked\r\n") + b"%x\r\n%b?" % (SIZE, text()),
    ),
    "http path": ("http", lambda: http_request(b"/" + text())),
    "http query": ("http", lambda: http_request(b"/v1/none?" + text())),
    "http redirect": ("http", lambda: http_request(b"/?" + text())),
    "http encoding": ("http", lambda: http_request(headers=b"Accept-Encoding: %b\r\n" % text())),
    "http host": ("http", lambda: b"GET / HTTP/1.1\r\nHost: %b\r\n\r\n" % text()),
    "http stream": ("http", lambda: http_request(b"/v1/moot/events?member=" + text())),
    "nomad rpc": ("rpc", lambda: bytes([Mode.RPC]) + pack({"Seq": "text"}) + pack({"Region": text()})),
    "serf rpc": ("ipc", lambda: request("handshake", 1, Version=text())),
    "serf rpc event": ("ipc", lambda: request("handshake", 1, Version=1) + request("event", 2, Payload=[text()])),
    "serf rpc query": ("ipc", lambda: request("handshake", 1, Version=1) + request("query", 2, Payload=text())),
}
"""By name: a port, and a function that makes a request which is invalid or useless once its last byte arrives."""


@asynccontextmanager
async def running_agent(folder: Path, *, tls: bool, options: dict[str, object]) -> AsyncIterator[Agent]:
    options = {"bind_addr": HOST, "ports": {"http": 0, "rpc": 0, "serf": 0}, **options}
    if tls:
        authority = Authority(folder)
        options["tls"] = authority.block(authority.issue("agent", names=[SERVER_NAME]), http=True, rpc=True)
    settings = load(options=options)
    agent = Agent(settings, Logs(level="info", as_json=False, stream=StringIO()), reread=lambda: settings)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(agent.run)
        await agent.wait_until_listening()
        yield agent
        agent.end(0)


async def send_and_end(
    connection: trio.SocketStream, tls: TlsStream | None, data: bytes, ending: Ending, clock: MockClock
) -> None:
    """Send a message, which lacks its last byte unless it is to be refused, and wait until the connection ends."""
    await (tls or connection).send_all(data if ending == "refused" else data[:-1])
    await wait_all_tasks_blocked(SETTLE)
    if ending == "reset":
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        return
    async with trio.open_nursery() as nursery:
        with SuppressAndFree(trio.BrokenResourceError):
            if ending == "timed out":
                nursery.start_soon(skip_time, clock)
            else:
                await connection.send_eof()
            while await connection.receive_some():
                pass
        nursery.cancel_scope.cancel()


async def skip_time(clock: MockClock) -> None:
    while True:
        clock.jump(100)
        await wait_all_tasks_blocked(SETTLE)


def count_tls_sessions() -> int:
    return sum(type(each) is ssl.SSLObject for each in gc.get_objects())


async def assert_nothing_remains(connect: Callable[[], Awaitable[None]]) -> None:
    """Check that repeated connections leave no buffers behind."""
    await connect()  # the first connection loads modules
    gc.disable()
    sessions_before = count_tls_sessions()  # tracemalloc does not see OpenSSL's buffers
    tracemalloc.start()
    try:
        for _ in range(ROUNDS):
            await connect()
        for pause in (2 * SETTLE, 0.1, 3.0):  # the other side may still be closing the last connection
            await wait_all_tasks_blocked(pause)
            buffers = sum(trace.size > SIZE / 2 for trace in tracemalloc.take_snapshot().traces)
            sessions = count_tls_sessions() - sessions_before
            if buffers < ROUNDS and sessions <= 0:  # a table may have grown, but not once for each connection
                return
        pytest.fail(f"{ROUNDS} connections have left {buffers} buffers and {sessions} TLS sessions")
    finally:
        tracemalloc.stop()
        gc.enable()


SERVER: dict[str, object] = {
    "server": {"enabled": True, "encrypt": KEY},
    "moot": {"label": LABEL, "ipc_addr": f"{HOST}:0"},
}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("name", "tls"), [*((name, False) for name in REQUESTS), ("http chunks", True), ("nomad rpc", True)]
)
async def test_an_agent_frees_requests(name: str, tls: bool, tmp_path: Path, mock_clock: MockClock) -> None:
    port, make_request = REQUESTS[name]
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    async with running_agent(tmp_path, tls=tls, options=SERVER) as agent:
        addresses = {
            "gossip": agent.node.address,
            "http": agent.http[0],
            "rpc": agent.rpc_address,
            "ipc": agent.pool.ipc_address,
        }
        address = addresses[port]
        assert address is not None
        if tls:
            context.load_verify_locations(tmp_path / "ca.pem")

        async def connect(ending: Ending) -> None:
            async with await trio.open_tcp_stream(HOST, address.port) as connection:
                stream = None
                if tls:
                    await connection.send_all(bytes([Mode.TLS]) if port == "rpc" else b"")
                    stream = TlsStream(connection, context, SERVER_NAME)
                    await stream.connect()
                await send_and_end(connection, stream, make_request(), ending, mock_clock)

        for ending in get_args(Ending):
            await assert_nothing_remains(partial(connect, ending))


@pytest.mark.parametrize("port", ["http", "rpc", "ipc"])
async def test_an_idle_connection_does_not_keep_its_request(port: str, tmp_path: Path) -> None:
    async with running_agent(tmp_path, tls=False, options=SERVER) as agent, AsyncExitStack() as stack:
        address = {"http": agent.http[0], "rpc": agent.rpc_address, "ipc": agent.pool.ipc_address}[port]
        assert address is not None

        async def memory_per_connection(padding: bytes) -> float:
            requests = {
                "http": http_request(b"/v1/none?" + padding),
                "rpc": bytes([Mode.RPC]) + encode_request("Status.Ping", 1, {"Padding": padding}),
                "ipc": request("handshake", 1, Version=1, Padding=padding),
            }
            before, _ = tracemalloc.get_traced_memory()
            for _ in range(10):
                connection = await stack.enter_async_context(await trio.open_tcp_stream(HOST, address.port))
                await connection.send_all(requests[port])
                assert await connection.receive_some()
            await wait_all_tasks_blocked(SETTLE)
            after, _ = tracemalloc.get_traced_memory()
            return (after - before) / 10

        tracemalloc.start()
        stack.callback(tracemalloc.stop)
        await memory_per_connection(b"")  # the first requests fill caches
        after_small_request = await memory_per_connection(b"")
        # the process now and then allocates memory for other reasons, but a leak shows in every round
        after_large_request = min([await memory_per_connection(text()) for _ in range(3)])
        assert after_large_request < after_small_request + SIZE / 2


@pytest.mark.slow
@pytest.mark.parametrize("port", ["http", "rpc"])
async def test_an_agent_frees_failed_tls_handshakes(port: str, tmp_path: Path, mock_clock: MockClock) -> None:
    async with running_agent(tmp_path, tls=True, options=SERVER) as agent:
        address, mode = (agent.rpc_address, bytes([Mode.TLS])) if port == "rpc" else (agent.http[0], b"")
        assert address is not None

        async def connect(ending: Ending) -> None:
            record = bytes([HANDSHAKE, 3, 1]) + SIZE.to_bytes(2) + text()
            async with await trio.open_tcp_stream(HOST, address.port) as connection:
                await send_and_end(connection, None, mode + record, ending, mock_clock)

        for ending in get_args(Ending):
            await assert_nothing_remains(partial(connect, ending))


@asynccontextmanager
async def peer(
    respond: Callable[[], bytes], ending: Ending, clock: MockClock, tls: ssl.SSLContext | None = None
) -> AsyncIterator[str]:
    """A server that answers each request with `respond()`. Yields its address."""

    async def serve(connection: trio.SocketStream) -> None:
        stream = None
        if tls is not None:
            assert await connection.receive_some(1) == bytes([Mode.TLS])
            stream = TlsStream(connection, tls)
            await stream.accept()
        await (stream or connection).receive_some()
        await send_and_end(connection, stream, respond(), ending, clock)

    listeners = await trio.open_tcp_listeners(0, host=HOST)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(trio.serve_listeners, serve, listeners)
        yield f"{HOST}:{listeners[0].socket.getsockname()[1]}"
        nursery.cancel_scope.cancel()


@pytest.mark.parametrize("ending", get_args(Ending))
async def test_an_agent_frees_replies_to_gossip(ending: Ending, tmp_path: Path, mock_clock: MockClock) -> None:
    async with (
        peer(sealed_frame, ending, mock_clock) as address,
        running_agent(tmp_path, tls=False, options=SERVER) as agent,
    ):

        async def join() -> None:
            (outcome,) = await agent.node.join([address])
            assert outcome.error is not None

        await assert_nothing_remains(join)


@pytest.mark.parametrize("tls", [False, True])
@pytest.mark.parametrize("ending", get_args(Ending))
async def test_a_client_agent_frees_responses(
    ending: Ending, tls: bool, tmp_path: Path, mock_clock: MockClock
) -> None:
    authority = Authority(tmp_path)
    contexts = authority.contexts(authority.issue("server", names=[SERVER_NAME]))
    rpc = NomadRpcClient("global", is_server=False)
    rpc.tls = contexts.rpc_client if tls else None

    def respond() -> bytes:
        return Header("Status.Members", 1).encode() + pack(text())

    async with peer(respond, ending, mock_clock, contexts.rpc_server if tls else None) as address:
        log = Logs(level="info", as_json=False, stream=StringIO()).logger("client")
        client = ClientMode([address], region="global", node_id="", rpc=rpc, log=log)

        async def refresh() -> None:
            assert not await client.refresh()

        await assert_nothing_remains(refresh)


def call_http(address: str, timeout: float) -> None:
    with suppress(ApiError):
        ApiClient(address, timeout=timeout).members()


def call_serf_rpc(address: str, timeout: float) -> None:
    with suppress(RpcClosed, WireError):
        RpcClient(address, timeout=timeout).close()


@pytest.mark.parametrize(
    ("call", "respond"),
    [
        (call_http, lambda: b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%b" % (SIZE, text())),
        (call_serf_rpc, lambda: pack({"Seq": text()})),
    ],
    ids=["http", "serf rpc"],
)
@pytest.mark.parametrize("ending", get_args(Ending))
async def test_a_blocking_client_frees_responses(
    call: Callable[[str, float], None], respond: Callable[[], bytes], ending: Ending, mock_clock: MockClock
) -> None:
    timeout = 0.03 if ending == "timed out" else PATIENCE
    async with peer(respond, ending, mock_clock) as address:
        await assert_nothing_remains(partial(trio.to_thread.run_sync, call, address, timeout))
