"""Clients of Serf's RPC that send junk and false lengths, are slow, or are many."""

import itertools
import random
import socket
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import msgpack
import pytest
import trio
import trio.testing
from hypothesis import given, settings
from hypothesis import strategies as st
from trio.testing import MockClock

from moot.agent.serf_rpc import connection, server
from moot.agent.serf_rpc.connection import CLOSE_TIMEOUT, REQUEST_MAX, REQUEST_TIMEOUT, SEND_TIMEOUT
from moot.agent.serf_rpc.protocol import COMMANDS
from moot.agent.serf_rpc.server import RpcServer
from moot.agent.serf_rpc.session import HANDSHAKE_TIMEOUT, STREAMS_MAX
from tests.http.servers import read_to_end
from tests.support.counting import another_task, memory_below
from tests.support.pool import until
from tests.support.rpc import Caller, FakeAgent, request, session, unpack_all, user_event

HELLO = request("handshake", 1, Version=1)
TINY = st.recursive(
    st.none() | st.booleans() | st.integers(-(2**63), 2**64 - 1) | st.text(max_size=5) | st.binary(max_size=5),
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(st.text(max_size=8), inner, max_size=3),
    max_leaves=5,
)
FIELDS = ["Name", "Payload", "Node", "Tags", "Type", "LogLevel", "Stop", "Key", "ID", "Existing", "Timeout"]
REQUESTS = st.tuples(
    st.fixed_dictionaries(
        {"Command": st.sampled_from([*sorted(COMMANDS), "frobnicate"]) | TINY, "Seq": TINY | st.integers(0, 9)}
    ),
    st.dictionaries(st.sampled_from(FIELDS), TINY, max_size=6),
).map(lambda parts: b"".join(map(msgpack.packb, parts)))


@pytest.mark.slow
@settings(max_examples=60)
@given(st.lists(st.binary(max_size=30) | REQUESTS, max_size=6), st.booleans())
def test_any_requests_get_headers_and_bodies_until_the_session_ends(junk: list[bytes], handshake: bool) -> None:
    async def play() -> bytes:
        async with session(FakeAgent(), handshake=False) as caller:
            await caller.send(HELLO if handshake else b"", *junk)
            await caller.stream.send_eof()
            return await read_to_end(caller.stream)

    received = trio.run(play, clock=MockClock(autojump_threshold=0))
    assert all(isinstance(found, dict) for found in unpack_all(received))


@pytest.mark.parametrize(
    "bomb",
    [
        b"\xdd\xff\xff\xff\xff",
        b"\xdf\xff\xff\xff\xff",
        b"\xdb\xff\xff\xff\xff" + bytes(1000),
        b"\xdc\x04\x00" * 10_000,
        b"\x91" * 100_000,
        b"\x81\xa7Command" * 10_000,
        b"\xc6\x7f\xff\xff\xff" + bytes(REQUEST_MAX),
        b"\xdc\xff\xf0" + b"\x80" * 0xFFF0,
    ],
    ids=["array", "map", "text", "arrays in arrays", "depth", "maps in maps", "long", "many maps"],
)
async def test_false_lengths_take_little_memory_and_time(autojump_clock: MockClock, bomb: bytes) -> None:
    async with session(FakeAgent()) as caller:
        with memory_below(2 * 2**20):
            began = time.process_time()
            await caller.send(bomb)
            assert await caller.is_disconnected()
            assert trio.current_time() <= REQUEST_TIMEOUT + CLOSE_TIMEOUT + 1
            assert time.process_time() - began < 0.5


async def test_a_request_that_trickles_in_ends_the_session(autojump_clock: MockClock) -> None:
    async with session(FakeAgent()) as caller:
        began = trio.current_time()

        async def trickle() -> None:
            for octet in request("event", 2, Name="x" * 200):
                await caller.send(bytes([octet]))
                await trio.sleep(1)

        with pytest.raises(trio.BrokenResourceError):
            await trickle()
        assert trio.current_time() - began <= 2 * REQUEST_TIMEOUT + CLOSE_TIMEOUT + 1


async def test_clients_must_authenticate_in_time(autojump_clock: MockClock) -> None:
    agent = FakeAgent()
    agent.served.auth_key = "sekret"
    async with session(agent) as caller:

        async def guess() -> None:
            for seq in itertools.count():
                await trio.sleep(3)
                await caller.send(request("auth", seq, AuthKey="guess"))

        began = trio.current_time()
        async with trio.open_nursery() as guessing:
            guessing.start_soon(guess)
            while not await caller.is_disconnected():
                pass
            guessing.cancel_scope.cancel()
        assert trio.current_time() - began <= HANDSHAKE_TIMEOUT
    async with session(agent) as caller:
        assert await caller.ask("auth", 2, AuthKey="sekret") == {"Seq": 2, "Error": ""}
        await trio.sleep(24 * 3600)
        assert await caller.ask("stop", 3, Stop=0) == {"Seq": 3, "Error": ""}


async def test_a_client_that_does_not_read_loses_events_and_later_the_connection(autojump_clock: MockClock) -> None:
    agent = FakeAgent()
    async with session(agent, pair=trio.testing.lockstep_stream_pair) as caller:
        assert await caller.ask("stream", 2, Type="*") == {"Seq": 2, "Error": ""}
        ((_, feed),) = agent.feeds

        async def flood() -> None:
            for number in range(2000):
                feed.send_nowait(user_event("e", ltime=number))
                await trio.lowlevel.checkpoint()

        with pytest.raises(trio.WouldBlock):
            await flood()
        await trio.sleep(SEND_TIMEOUT + 5)
        assert agent.feeds == []
        assert "stopped reading" in agent.log.lines[-1]


async def test_streams_and_queries_of_a_session_are_limited() -> None:
    agent = FakeAgent()
    agent.hold_queries = True
    full = "too many streams and queries are open on this connection"
    async with session(agent) as caller:
        for seq in range(2 * STREAMS_MAX):
            command, arguments = ("stream", {"Type": "*"}) if seq % 2 else ("query", {"Name": "q"})
            response = await caller.ask(command, seq, **arguments)
            assert response == {"Seq": seq, "Error": "" if seq < STREAMS_MAX else full}
        assert len(agent.feeds) + len(agent.open_queries) == STREAMS_MAX
        assert await caller.ask("stop", 5001, Stop=3) == {"Seq": 5001, "Error": ""}
        assert await caller.ask("query", 5002, Name="q") == {"Seq": 5002, "Error": ""}


async def test_a_seq_has_64_bits_without_a_sign() -> None:
    async with session(FakeAgent()) as caller:
        assert await caller.ask("stop", 2**64 - 1, Stop=0) == {"Seq": 2**64 - 1, "Error": ""}
        await caller.send(request("stats", -1))
        assert await caller.is_disconnected()


async def test_a_flood_of_requests_leaves_time_for_other_tasks() -> None:
    async with session(FakeAgent()) as caller, another_task() as turns:
        await caller.send(*(request("event", seq, Name="x") for seq in range(500)))
        await caller.take(500)
    assert len(turns) >= 500


# ---- the server, on sockets


@asynccontextmanager
async def served(agent: FakeAgent) -> AsyncIterator[tuple[RpcServer, int]]:
    """A server on a free port."""
    rpc = RpcServer(agent.served)
    port = (await rpc.listen("127.0.0.1", 0)).port
    async with trio.open_nursery() as nursery:
        nursery.start_soon(rpc.serve)
        yield rpc, port
        nursery.cancel_scope.cancel()


@asynccontextmanager
async def connected(port: int) -> AsyncIterator[Caller]:
    async with await trio.open_tcp_stream("127.0.0.1", port) as stream:
        yield Caller(stream)


async def is_served(caller: Caller) -> bool:
    return bool(await caller.ask("handshake", 1, Version=1) == {"Seq": 1, "Error": ""})


async def test_connections_are_limited(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(server, "CONNECTIONS_MAX", 2)
    async with served(FakeAgent()) as (rpc, port), connected(port) as first:
        assert await is_served(first)
        async with connected(port) as second, connected(port) as refused:
            assert await is_served(second)
            assert await refused.is_disconnected()
        await until(lambda: rpc.open_count == 1)
        async with connected(port) as third:
            assert await is_served(third)


async def test_clients_that_disconnect_at_any_point_leave_nothing_behind(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(connection, "CLOSE_TIMEOUT", 0.1)
    agent = FakeAgent()
    rng = random.Random(1)
    opened = request("stream", 2, Type="*"), request("monitor", 3, LogLevel="debug"), request("query", 4, Name="q")
    script = b"".join((HELLO, *opened, request("members", 5)))
    async with served(agent) as (rpc, port):
        for cut in range(0, len(script), 3):
            stream = await trio.open_tcp_stream("127.0.0.1", port)
            await stream.send_all(script[:cut])
            if rng.random() < 0.5:
                # a reset instead of an end
                stream.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, b"\1\0\0\0\0\0\0\0")
            await stream.aclose()
        await until(lambda: rpc.open_count == 0)
        assert agent.feeds == []
        assert "internal error" not in str(agent.log.lines)


async def test_streams_end_before_a_connection_is_closed() -> None:
    agent = FakeAgent()
    streams = request("monitor", 2, LogLevel="debug"), request("stream", 3, Type="*")
    async with served(agent) as (rpc, port):
        async with await trio.open_tcp_stream("127.0.0.1", port) as stream:
            await stream.send_all(b"".join((HELLO, *streams, request("members-filtered", 4, Name="("))))
            await read_to_end(stream)
            agent.monitored.info("a late line")
            await trio.testing.wait_all_tasks_blocked()
            assert rpc.open_count == 1  # the server still waits for the client to close its end
        await until(lambda: rpc.open_count == 0)
    assert "internal error" not in str(agent.log.lines)


async def test_a_bug_ends_one_connection_and_is_logged() -> None:
    agent = FakeAgent()
    agent.statistics = object()  # type: ignore[assignment]  # it cannot be encoded
    async with served(agent) as (_, port):
        async with connected(port) as caller:
            assert await is_served(caller)
            await caller.send(request("stats", 2))
            assert await caller.is_disconnected()
        assert "internal error" in str(agent.log.lines)
        async with connected(port) as other:
            assert await is_served(other)
