"""The HTTP server with requests that are slow, malformed, pipelined or numerous, and during shutdown."""

import contextlib
import gzip
import json
import re
import socket
import time
from urllib.parse import quote

import pytest
import trio
import trio.testing
from hypothesis import given, settings
from hypothesis import strategies as st

from moot.http.messages import JSON, Parameters, Request, Response, Send, Stream, accepts_gzip, parse_target
from moot.http.request_parser import HEADERS_MAX, PARAMETERS_MAX, RequestParser
from moot.http.routes import build_app
from moot.http.server import COMPRESS_INLINE_MAX, HttpServer, Limits
from tests.http.fakes import dev_agent
from tests.http.servers import GET, HOST, ResponseReader, exchange, read_to_end, serving
from tests.support.counting import memory_below
from tests.support.pool import no_threads, until


async def echo(request: Request) -> Response:
    """Respond with the request."""
    body = f"{request.method} {request.path} ".encode() + request.body
    return Response(body, headers=(("X-Client", request.client),))


# ---- requests


async def test_a_connection_is_kept_and_responses_have_length_and_date() -> None:
    upgrade = GET.replace(b"Host: x", b"Host: x\r\nConnection: Upgrade\r\nUpgrade: h2c")
    async with serving(echo) as live, await live.connect() as stream:
        reader = ResponseReader(stream)
        for request in (GET, GET, upgrade):
            await stream.send_all(request)
            response = await reader.response()
            assert (response.text, response.headers["content-length"]) == ("GET /hello ", "11")
            assert response.headers["date"].endswith(" GMT")
            assert response.headers["x-client"].startswith("127.")
        assert (live.server.counters.connections, live.server.counters.requests) == (1, 3)


async def test_pipelined_requests_are_served_in_order() -> None:
    async with serving(echo) as live, await live.connect() as stream:
        reader = ResponseReader(stream)
        await stream.send_all(b"".join(b"GET /%d HTTP/1.1\r\nHost: x\r\n\r\n" % n for n in range(20)))
        assert [(await reader.response()).text for _ in range(20)] == [f"GET /{n} " for n in range(20)]
        await stream.send_all(GET * 100)
        assert b"\r\n\r\nmore than 64 requests at once" in await read_to_end(stream)


async def test_an_http_1_0_connection_is_closed_even_if_the_client_asks_for_keep_alive() -> None:
    async with serving(echo) as live, await live.connect() as stream:
        await stream.send_all(b"GET /old HTTP/1.0\r\nConnection: Keep-Alive\r\n\r\n")
        assert b"\r\nconnection: close\r\n" in (await read_to_end(stream)).lower()


@pytest.mark.parametrize(
    ("sent", "responses"),
    [
        (b"GET /old HTTP/1.0\r\n\r\n", 1),
        (GET.replace(b"Host: x", b"Host: x\r\nConnection: close") + GET, 1),
        (GET.replace(b"GET", b"HEAD") + GET, 2),
    ],
)
async def test_the_last_response_is_complete_when_the_connection_ends(sent: bytes, responses: int) -> None:
    async with serving(echo) as live, await live.connect() as stream:
        await stream.send_all(sent)
        await stream.send_eof()
        *heads, body = (await read_to_end(stream)).split(b"\r\n\r\n")
    assert [head.startswith(b"HTTP/1.1 200 OK\r\n") for head in heads] == [True] * responses
    assert (b"\r\nConnection: close" in heads[0]) is (responses == 1)
    assert body.startswith(b"GET /")


@pytest.mark.parametrize("piece", [1, 70, 1000])
def test_a_request_that_offers_an_upgrade_keeps_its_body(piece: int) -> None:
    head = b"PUT / HTTP/1.1\r\nHost: x\r\nConnection: Upgrade, HTTP2-Settings\r\nUpgrade: h2c\r\n"
    bodies = (b"Content-Length: 3\r\n\r\nabc", b"Transfer-Encoding: chunked\r\n\r\n2\r\nde\r\n0\r\n\r\n", b"\r\n")
    sent = b"".join(head + body for body in bodies) + GET
    parser = RequestParser("127.0.0.1", 1000, 1000)
    for start in range(0, len(sent), piece):
        parser.feed(sent[start : start + piece], secure=False)
    assert [request.body for request in parser.requests] == [b"abc", b"de", b"", b""]
    assert parser.error is None
    assert all(request.keep_alive for request in parser.requests)


@pytest.mark.parametrize("piece", [1, 1000])
def test_headers_have_no_trailing_blanks_and_include_no_trailers(piece: int) -> None:
    head = b"PUT / HTTP/1.1\r\nHost: x \t\r\nA: b  c\xa0 \r\nTransfer-Encoding: chunked\r\n\r\n"
    sent = (head + b"0\r\nHost: y\r\nX-Nomad-Token: secret\r\n\r\n") * 2
    parser = RequestParser("127.0.0.1", 1000, 1000)
    for start in range(0, len(sent), piece):
        parser.feed(sent[start : start + piece], secure=False)
    expected = {"host": "x", "a": "b  c\xa0", "transfer-encoding": "chunked"}
    assert [request.headers for request in parser.requests] == [expected] * 2


def test_each_request_may_have_the_maximum_of_headers_and_parameters() -> None:
    query = b"&".join([b"a"] * PARAMETERS_MAX)
    parser = RequestParser("127.0.0.1", 10_000, 0)
    parser.feed(b"GET /&?%b HTTP/1.1\r\nHost: x\r\n%b\r\n" % (query, b"a:\r\n" * (HEADERS_MAX - 1)) * 2, secure=False)
    assert [len(request.query.all("a")) for request in parser.requests] == [PARAMETERS_MAX] * 2


async def test_the_openapi_document_is_encoded_once_in_each_layout() -> None:
    app = build_app(dev_agent())
    requests = [Request("GET", "/v1/moot/openapi", Parameters(query)) for query in ("", "other", "pretty")]
    first, again, pretty = [(await app(request)).body for request in requests]
    assert again is first
    assert pretty != first


async def test_only_the_start_of_a_long_path_is_logged() -> None:
    paths = []
    app = build_app(dev_agent(), log=lambda message, **fields: paths.append(fields["path"]))
    await app(Request("GET", "/x" * 30_000))
    assert paths == ["/x" * 100]


async def test_tcp_keepalive_is_on_so_that_the_stream_of_a_vanished_client_ends() -> None:
    async with serving(echo) as live, await live.connect() as stream:
        await exchange(stream)
        (connection,) = live.server.connections
        assert connection._transport.getsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE)


async def test_a_large_body_is_compressed_too_unless_no_thread_can_be_started() -> None:
    body = bytes(COMPRESS_INLINE_MAX + 1)

    async def respond(request: Request) -> Response:
        return Response(body)

    async with serving(respond) as live:
        with no_threads():
            plain = await live.request("GET", "/", [("Accept-Encoding", "gzip")])
        response = await live.request("GET", "/", [("Accept-Encoding", "gzip")])
    assert (plain.body, plain.headers.get("content-encoding")) == (body, None)
    assert gzip.decompress(response.body) == body


async def test_bodies_are_read_in_chunks_and_after_a_continue() -> None:
    async with serving(echo) as live, await live.connect() as stream:
        await stream.send_all(b"PUT /c HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n")
        for chunk in (b"3\r\nabc\r\n", b"2;name=value\r\nde\r\n", b"0\r\n\r\n"):
            await stream.send_all(chunk)
        assert (await ResponseReader(stream).response()).text == "PUT /c abcde"
        await stream.send_all(b"PUT /c HTTP/1.1\r\nHost: x\r\nContent-Length: 3\r\nExpect: 100-continue\r\n\r\n")
        assert (await stream.receive_some(1000)) == b"HTTP/1.1 100 Continue\r\n\r\n"
        await stream.send_all(b"abc")
        assert (await ResponseReader(stream).response()).text == "PUT /c abc"


@pytest.mark.parametrize(
    ("junk", "status"),
    [
        (b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03\r\n\r\n", 400),
        (b"\xf4\x04blue", 400),
        (b"GET /%zz HTTP/1.1\r\nHost: x\r\n\r\n", 400),
        (b"GET / HTTP/1.1\r\n\r\n", 400),
        (b"GET / HTTP/1.1\r\nHost: x\r\nHost: y\r\n\r\n", 400),
        (b"GET / HTTP/1.1\r\nHost: x\r\nbad header\r\n\r\n", 400),
        (b"GET / HTTP/1.1\r\nHost: x\r\nContent-Length: -1\r\n\r\n", 400),
        (b"GET / HTTP/1.1\r\nHost: x\r\nContent-Length: 1\r\nContent-Length: 2\r\n\r\n", 400),
        (b"GET / HTTP/1.1\r\nHost: x\r\nContent-Length: " + b"9" * 5000 + b"\r\n\r\n", 400),
        (b"PUT / HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: gzip\r\n\r\n", 400),
        (b"PUT / HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\nzz\r\n", 400),
        (b"PUT / HTTP/1.1\r\nHost: x\r\nContent-Length: 4\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n\r\nGET", 400),
        (b"FOO / HTTP/1.1\r\nHost: x\r\n\r\n", 405),
        (b"GET / HTTP/1.1\r\nHost: x\r\nX: " + b"y" * 200_000 + b"\r\n\r\n", 431),
        (b"GET /" + b"y" * 200_000, 431),
        (b"GET / HTTP/1.1\r\nHost: x\r\n" + b"a:\r\n" * HEADERS_MAX + b"\r\n", 431),
        (b"GET /?a" + b"&a" * PARAMETERS_MAX + b" HTTP/1.1\r\nHost: x\r\n\r\n", 414),
        (b"PUT / HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n0\r\nTrailer: " + b"y" * 200_000, 431),
        (b"PUT / HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n0\r\n" + b"a:\r\n" * HEADERS_MAX, 431),
        (b"PUT / HTTP/1.1\r\nHost: x\r\nContent-Length: 9999999\r\nExpect: 100-continue\r\n\r\n", 413),
        (b"PUT / HTTP/1.1\r\nHost: x\r\nContent-Length: 900000\r\n\r\n" + b"x" * 900_000, 413),
        (b"PUT / HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n\r\n" + b"6\r\nabcdef\r\n" * 20_000, 413),
    ],
    ids=lambda value: repr(value)[:80],
)
async def test_invalid_requests_are_rejected_and_the_connection_is_closed(junk: bytes, status: int) -> None:
    async with serving(echo) as live, await live.connect() as stream:
        await stream.send_all(junk)
        data = await read_to_end(stream)
        assert data.startswith(b"HTTP/1.1 %d " % status)
        assert b"\r\nVary: Accept-Encoding\r\n" in data
        assert live.server.counters.bad_requests == 1
        assert (await live.request("GET", "/")).status == 200


async def test_a_bug_costs_one_request_and_is_reported() -> None:
    async def broken(request: Request) -> Response:
        raise AssertionError("a bug")

    async with serving(broken) as live, await live.connect() as stream:
        await stream.send_all(GET * 2)
        reader = ResponseReader(stream)
        for response in (await reader.response(), await reader.response()):
            assert (response.status, response.text) == (500, "internal error")
        assert [what for what, _ in live.bugs] == ["GET /hello"] * 2
        live.bugs.clear()


def test_targets_are_parsed_as_in_go() -> None:
    path, query = parse_target(b"http://h:1/a%20b%ff?a=1&a=2+3&b&&c=%3D%26&bad=%zz&x;y=1&=empty")
    assert path == "/a b\udcff"
    assert (query.all("a"), query.first("b"), query.first("c"), query.first("")) == (["1", "2 3"], "", "=&", "empty")
    assert "b" in query
    assert not any(name in query for name in ("bad", "x;y", "missing"))
    assert [parse_target(target)[0] for target in (b"HTTPS://h", b"http://h?x=/y", b"*", b"h:443")] == [
        *("/", "/", "*", "h:443")
    ]
    flags = [text for text in ("x", "x=1", "x=false", "x=0", "") if Parameters(text).flag("x")]
    assert flags == ["x", "x=1", "x=false"]
    for wrong in ("%", "%4", "%zz", "a%+1"):
        with pytest.raises(ValueError, match="escape"):
            parse_target(wrong.encode())


@pytest.mark.parametrize("value", ["gzip", "deflate, GZip;q=0.5", "gzip;level=1", "identity, gzip"])
def test_gzip_is_used_if_the_client_accepts_it(value: str) -> None:
    assert accepts_gzip(value)
    assert not any(map(accepts_gzip, ("gzip; q=0", "gzip;q=0.000", "identity", "*", "")))


# ---- slow clients


@pytest.mark.parametrize(
    "begun", [b"GET / HTTP/1.1\r\n", b"PUT / HTTP/1.1\r\nHost: x\r\nContent-Length: 9000\r\n\r\n"]
)
async def test_a_request_that_trickles_in_is_cut_off(begun: bytes) -> None:
    async with serving(echo, Limits(request_timeout=0.3)) as live, await live.connect() as stream:
        await stream.send_all(begun)

        async def trickle() -> None:
            with contextlib.suppress(trio.BrokenResourceError):
                while True:
                    await stream.send_all(b"X: y\r\n")
                    await trio.sleep(0.02)

        async with trio.open_nursery() as nursery:
            nursery.start_soon(trickle)
            assert (await ResponseReader(stream).response()).status == 408
            nursery.cancel_scope.cancel()
        assert live.server.counters.timeouts == 1


async def test_an_idle_connection_is_closed_without_a_response(mock_clock: trio.testing.MockClock) -> None:
    limits = Limits(idle_timeout=5.0)
    async with serving(echo, limits) as live, await live.connect() as fresh, await live.connect() as used:
        assert (await exchange(used)).status == 200
        await trio.testing.wait_all_tasks_blocked()
        mock_clock.jump(limits.idle_timeout)
        assert await read_to_end(fresh) == await read_to_end(used) == b""


@pytest.mark.slow
async def test_slow_clients_share_one_body() -> None:
    body = b"x" * 8_000_000

    async def kept(request: Request) -> Response:
        return Response(body)

    async with serving(kept) as live:
        streams = [await live.connect() for _ in range(10)]
        with memory_below(len(body) // 2):
            for stream in streams:
                await stream.send_all(GET)
            await until(lambda: live.server.counters.requests == len(streams))
            await trio.testing.wait_all_tasks_blocked()
        for stream in streams:
            assert (await ResponseReader(stream).response()).body == body
            await stream.aclose()


# ---- many clients


async def test_connections_beyond_the_limit_are_rejected_while_all_others_are_served() -> None:
    finish = trio.Event()

    async def blocked(request: Request) -> Response:
        await finish.wait()
        return await echo(request)

    async with serving(blocked, Limits(connections_max=2)) as live:
        async with live.open_request("GET", "/") as one, live.open_request("GET", "/") as two:
            await until(lambda: live.server.counters.requests == 2)
            refusal = await live.request("GET", "/")
            assert (refusal.status, refusal.text) == (503, "too many connections")
            finish.set()
            assert (await one.response()).status == (await two.response()).status == 200
        await until(lambda: not live.server.connections)
        assert (await live.request("GET", "/")).status == 200
        assert live.server.counters.connections_refused == 1


async def test_the_client_with_the_most_connections_loses_some_first() -> None:
    async with serving(echo, Limits(connections_max=20)) as live, contextlib.AsyncExitStack() as stack:
        quiet = await stack.enter_async_context(await live.connect("127.41.0.2"))
        assert (await exchange(quiet)).status == 200
        for _ in range(40):
            await stack.enter_async_context(await live.connect("127.41.0.3"))
        await until(lambda: live.server.counters.connections == 41)
        assert (await exchange(quiet)).status == 200
        assert live.server.counters.connections_shed >= 21


async def test_clients_that_do_not_read_are_disconnected_earlier_if_their_slots_are_needed() -> None:
    async def huge(request: Request) -> Response:
        return Response(b"x" * (50_000_000 if request.path == "/huge" else 5))

    limits = Limits(connections_max=2, slow_after=0.05)
    async with serving(huge, limits) as live:
        async with live.open_request("GET", "/huge"), live.open_request("GET", "/huge"):
            await until(lambda: live.server.counters.requests == 2)
            await trio.sleep(limits.slow_after)
            assert (await live.request("GET", "/short")).text == "xxxxx"
            assert live.server.counters.connections_shed == 2
        live.server.limits = Limits(write_timeout=0.3)  # for new connections
        async with live.open_request("GET", "/huge"):
            await until(lambda: live.server.counters.timeouts == 1 and not live.server.connections)


async def test_one_client_cannot_take_all_connections() -> None:
    async with serving(echo, Limits(connections_per_client_max=1)) as live, await live.connect() as one:
        assert (await exchange(one)).status == 200
        async with await live.connect() as two:
            assert (await read_to_end(two)).startswith(b"HTTP/1.1 429 ")
        async with await live.connect("127.41.0.2") as other:
            assert (await exchange(other)).status == 200


# ---- streams


class Streaming:
    """An application that streams `pieces` and then waits, unless it `ends`."""

    def __init__(self, *pieces: bytes, ends: bool = False) -> None:
        self._pieces = pieces
        self._ends = ends
        self.closed = 0

    async def __call__(self, request: Request) -> Response:
        return Response(content_type="text/plain", stream=Stream(self._write, self._close))

    async def _write(self, send: Send) -> None:
        for piece in self._pieces:
            await send(piece)
        if not self._ends:
            await trio.sleep_forever()

    def _close(self) -> None:
        self.closed += 1


async def test_pieces_of_a_stream_arrive_when_they_are_sent() -> None:
    async with serving(Streaming(b"one\n")) as live, live.open_request("GET", "/") as stream:
        response = await stream.until(lambda response: response.body == b"one\n")
        assert response.headers["transfer-encoding"] == "chunked"
        assert response.headers["x-accel-buffering"] == "no"
        assert "content-encoding" not in response.headers
    async with serving(Streaming(b"a", b"", b"b", ends=True)) as live:
        assert (await live.request("GET", "/")).body == b"ab"
        async with await live.connect() as old:
            await old.send_all(b"GET / HTTP/1.0\r\n\r\n")
            assert (await read_to_end(old)).endswith(b"\r\n\r\nab")


@pytest.mark.parametrize("end", ["close", "half", "silence"])
async def test_a_client_that_disconnects_or_does_not_read_ends_its_stream(end: str) -> None:
    app = Streaming(*[bytes(65_536)] * (1000 if end == "silence" else 1))
    async with serving(app, Limits(write_timeout=0.3)) as live, await live.connect() as stream:
        await stream.send_all(GET)
        await until(lambda: bool(live.server.streams))
        if end != "silence":
            await (stream.aclose() if end == "close" else stream.send_eof())
        await until(lambda: app.closed == 1 and not live.server.streams)


async def test_streams_are_limited_in_total_and_per_client() -> None:
    app = Streaming(b"here\n")
    for limits, status, text in (
        (Limits(streams_max=1), 503, "too many streams at once; try again when one has closed"),
        (Limits(streams_per_client_max=1), 429, "too many streams from one client"),
    ):
        async with serving(app, limits) as live, live.open_request("GET", "/") as stream:
            await stream.until(lambda response: response.body == b"here\n")
            response = await live.request("GET", "/")
            assert (response.status, response.text) == (status, text)
    assert app.closed == 4


async def test_a_bug_in_a_stream_ends_it_so_that_the_client_notices() -> None:
    async def write(send: Send) -> None:
        await send(b"a")
        raise ValueError("a bug")

    async def app(request: Request) -> Response:
        return Response(stream=Stream(write))

    async with serving(app) as live, await live.connect() as stream:
        await stream.send_all(GET)
        assert (await read_to_end(stream)).endswith(b"\r\n1\r\na\r\n")
        assert [what for what, _ in live.bugs] == ["GET /hello"]
        live.bugs.clear()


# ---- shutdown


async def test_stopping_ends_idle_connections_and_streams_and_finishes_requests() -> None:
    finish = trio.Event()
    streaming = Streaming(b"here\n")

    async def app(request: Request) -> Response:
        if request.path == "/hello":
            await finish.wait()
            return await echo(request)
        return await streaming(request)

    async with (
        serving(app) as live,
        await live.connect() as idle,
        await live.connect() as busy,
        await live.connect() as stream,
    ):
        await busy.send_all(GET * 2)
        await stream.send_all(b"GET /stream HTTP/1.1\r\nHost: x\r\n\r\n")
        await until(lambda: live.server.counters.requests == 2 and bool(live.server.streams))
        async with trio.open_nursery() as nursery:
            nursery.start_soon(live.server.stop)
            assert await read_to_end(idle) == b""
            assert b"0\r\n\r\n" not in await read_to_end(stream)
            with pytest.raises(OSError, match="127"):
                await live.connect()
            finish.set()
            data = await read_to_end(busy)
        assert data.count(b"HTTP/1.1 200") == data.count(b"\r\nConnection: close\r\n") == 1


async def test_stopping_does_not_wait_forever_for_a_request() -> None:
    async def stuck(request: Request) -> Response:
        await trio.sleep_forever()
        raise AssertionError

    async with serving(stuck, Limits(stop_timeout=0.3)) as live, await live.connect() as stream:
        await stream.send_all(GET)
        await until(lambda: live.server.counters.requests == 1)
        started = time.monotonic()
        await live.server.stop()
        assert time.monotonic() - started < Limits().stop_timeout
        assert await read_to_end(stream) == b""


async def test_several_addresses_are_served_or_none_is_bound() -> None:
    first, second = (HttpServer(echo, report=lambda what, error: None) for _ in range(2))
    addresses = await first.listen([("::1", 0), (HOST, 0)])
    with pytest.raises(OSError, match="in use"):
        await second.listen([("127.41.0.3", addresses[1].port), (HOST, addresses[1].port)])
    async with trio.open_nursery() as nursery:
        await nursery.start(first.serve)
        for address in addresses:
            async with await trio.open_tcp_stream(address.host, address.port) as stream:
                assert (await exchange(stream)).status == 200
        await first.stop()
    assert len(await second.listen([("127.41.0.3", addresses[1].port), (HOST, addresses[1].port)])) == 2
    await second.stop()


# ---- any bytes from a client

LIMITS = Limits(header_bytes_max=2000, body_bytes_max=100, linger_timeout=0.2)
TARGETS = """
    / // * x:1 /% /ui/x http://h/v1/regions?pretty /v1/agent/members?pretty /v1/agent/self /v1/metrics
    /v1/agent/force-leave?node=%ff&prune=1 /v1/agent/join?address=%00&address /v1/agent/monitor
    /v1/moot/keys /v1/moot/keys/install /v1/moot/events?follow=0&after=%ff /v1/moot/join?address=%ff
    /v1/moot/force-leave?name=%ff&prune
"""
HEADERS = (
    *("Content-Length: 5", "Content-Length: 101", "Transfer-Encoding: chunked", "Expect: 100-continue"),
    *("Connection: close", "Connection: upgrade\r\nUpgrade: h2c", "Accept-Encoding: gzip", "Host: y", "Host: ["),
    *(
        "Origin: http://x",
        "Origin: http://[",
        "Sec-Fetch-Site: cross-site",
        "X: " + "x" * 900,
        "",
        "\xff: y",
        " fold",
    ),
)
REQUESTS = st.builds(
    lambda method, target, version, headers, rest: "\r\n".join(
        [f"{method} {target} {version}", "Host: x", *headers, "", rest]
    ).encode("latin-1"),
    st.sampled_from(["GET", "PUT", "POST", "HEAD", "FOO", "CONNECT", "OPTIONS"]),
    st.sampled_from(TARGETS.split()),
    st.sampled_from(["HTTP/1.1", "HTTP/1.1", "HTTP/1.0", "HTTP/2"]),
    st.lists(st.sampled_from(HEADERS), max_size=2),
    st.sampled_from(["", "hello", "5\r\nhello\r\n0\r\n\r\n", "\r\n", "\0", "GET / HTTP/1.1\r\n"]),
)
PATHS = """
    /v1/agent/members /v1/agent/join /v1/agent/force-leave /v1/regions /v1/status/leader /v1/metrics /v1/moot/keys
    /v1/moot/join /v1/moot/force-leave /v1/moot/rtt
"""
PARAMETERS = st.text(max_size=8) | st.sampled_from(
    [
        *("node", "prune", "stale", "wait", "index", "address", "pretty"),
        *("format", "region", "prometheus", "name", "after", "since", "from"),
    ]
)


async def talk(chunks: list[bytes]) -> bytes:
    """Send the chunks, close this half of the connection, and read to the end."""
    async with serving(build_app(dev_agent(), leader_timeout=0.0), LIMITS) as live, await live.connect() as stream:
        with contextlib.suppress(trio.BrokenResourceError):  # the server may close the connection before the end
            for chunk in chunks:
                await stream.send_all(chunk)
            await stream.send_eof()
        return await read_to_end(stream)


@pytest.mark.slow
@settings(max_examples=300)
@given(st.lists(REQUESTS | REQUESTS | st.binary(max_size=8), max_size=5))
def test_any_bytes_get_a_response_or_end_the_connection(chunks: list[bytes]) -> None:
    received = trio.run(talk, chunks)
    assert received == b"" or re.match(rb"HTTP/1\.1 [1-5][0-9][0-9] ", received)


@pytest.mark.slow
@settings(max_examples=300)
@given(st.sampled_from(["GET", "PUT", "FOO"]), st.text(max_size=30), st.dictionaries(PARAMETERS, PARAMETERS))
def test_any_path_and_query_get_a_response(method: str, path: str, query: dict[str, str]) -> None:
    async def ask() -> None:
        application = build_app(dev_agent(), leader_timeout=0.0)
        pairs = "&".join(f"{quote(key)}={quote(value)}" for key, value in query.items())
        for place in (f"/{quote(path)}", *PATHS.split()):
            response = await application(Request(method, *parse_target(f"{place}?{pairs}".encode())))
            assert response.status in (200, 307, 400, 404, 405) or response.body == b"No path to region"
            if response.content_type == JSON and response.body:
                json.loads(response.body)

    trio.run(ask)
