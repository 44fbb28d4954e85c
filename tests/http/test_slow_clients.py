"""Slow clients: the server still serves the others, and does not block the event loop for long."""

import contextlib
import ssl
import statistics
import sys
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
import trio

from moot.http.messages import Request, Response
from moot.http.server import Limits
from tests.http.servers import RunningServer, serving
from tests.support.certificates import Authority
from tests.support.pool import until

pytestmark = pytest.mark.slow
HALF = b"GET / HTTP/1.1\r\nHost: x\r\n"
LIMITS = Limits(connections_max=50, connections_per_client_max=20, request_timeout=100)
LATE_MAX = 0.05
"""The limit in seconds for the median delay of timers. The shortest probe timeout is 0.2 s."""

FLOOD = """
import socket, ssl, sys
context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
host, port, count = sys.argv[1], int(sys.argv[2]), int(sys.argv[3])
for _ in range(count):
    try:
        with context.wrap_socket(socket.create_connection((host, port))):
            pass
    except OSError:
        pass
"""


async def hello(request: Request) -> Response:
    return Response(b"hello")


async def from_address(live: RunningServer, number: int) -> trio.SocketStream:
    return await live.connect(f"127.41.{number // 200 + 4}.{number % 200 + 1}")


@asynccontextmanager
async def lateness() -> AsyncIterator[list[float]]:
    """Measure in seconds how late timers of 5 ms fire. Only time that this thread was working counts."""
    late: list[float] = []

    async def watch() -> None:
        while True:
            due, worked = trio.current_time() + 0.005, time.thread_time()
            await trio.sleep_until(due)
            late.append(min(trio.current_time() - due, time.thread_time() - worked))

    async with trio.open_nursery() as nursery:
        nursery.start_soon(watch)
        yield late
        nursery.cancel_scope.cancel()


async def test_half_open_requests_do_not_keep_others_out() -> None:
    async with serving(hello, LIMITS) as live, contextlib.AsyncExitStack() as stack, lateness() as late:
        for number in range(500):
            stream = await stack.enter_async_context(await from_address(live, number))
            with contextlib.suppress(trio.BrokenResourceError):  # already closed, to accept others
                await stream.send_all(HALF)
            if number % 50 == 0:
                assert (await live.request("GET", "/")).status == 200
            assert len(live.server.connections) <= LIMITS.connections_max
        assert live.server.counters.connections_refused == 0
        assert live.server.counters.connections_shed >= 500 - LIMITS.connections_max
        assert statistics.median(late) < LATE_MAX


async def test_clients_that_read_single_bytes_do_not_delay_others() -> None:
    body = b"x" * 20_000_000

    async def huge(request: Request) -> Response:
        return Response(body if request.path == "/huge" else b"hello")

    async with serving(huge, LIMITS) as live, contextlib.AsyncExitStack() as stack, lateness() as late:
        streams = [await stack.enter_async_context(await from_address(live, number)) for number in range(40)]
        for stream in streams:
            await stream.send_all(b"GET /huge HTTP/1.1\r\nHost: x\r\n\r\n" * 3)
        await until(lambda: live.server.counters.requests >= 40)
        for _ in range(5):
            for stream in streams:
                await stream.receive_some(1)
            assert (await live.request("GET", "/")).text == "hello"
        assert statistics.median(late) < LATE_MAX


async def test_a_flood_of_tls_handshakes_leaves_time_for_others(tmp_path: Path) -> None:
    authority = Authority(tmp_path)
    async with serving(hello, LIMITS) as live, lateness() as late:
        live.server.tls = authority.contexts(authority.issue("server", ips=[live.address.host])).http
        command = [sys.executable, "-c", FLOOD, live.address.host, str(live.address.port), "50"]
        context = ssl.create_default_context(cafile=authority.ca_file)
        async with trio.open_nursery() as nursery:
            for _ in range(4):
                nursery.start_soon(trio.run_process, command)
            for _ in range(20):
                stream = await trio.open_ssl_over_tcp_stream(
                    live.address.host, live.address.port, ssl_context=context, https_compatible=True
                )
                async with stream:
                    await stream.send_all(HALF + b"\r\n")
                    assert b"hello" in await stream.receive_some(65_536)
        await until(lambda: live.server.counters.connections >= 220)
        assert statistics.median(late) < LATE_MAX
        assert sorted(late)[len(late) * 95 // 100] < 4 * LATE_MAX
