"""Hostile clients of the RPC port, and hostile servers: junk, false lengths, slow peers, and many of them."""

import contextlib
import socket
import struct

import msgpack
import pytest
import trio
import trio.testing
from hypothesis import given, settings
from hypothesis import strategies as st

from moot.agent.nomad_rpc.client import NomadRpcClient, NomadRpcError, NoResponse
from moot.agent.nomad_rpc.protocol import EMPTY, Header, Mode, encode_request
from moot.agent.nomad_rpc.server import REQUEST_MAX, RpcLimits
from tests.http.fakes import fake_member, server_tags
from tests.http.servers import Server, serving_rpc
from tests.support.counting import memory_below
from tests.support.pool import PATIENCE, until

HOST = "127.46.2.1"
RPC = bytes([Mode.RPC])
PING = encode_request("Status.Ping", 1, {})
PONG = Header("Status.Ping", 1).encode() + EMPTY
HEADER = msgpack.packb({"ServiceMethod": "Status.Ping", "Seq": 1})


async def connect(server: Server, data: bytes = b"", source: str | None = None) -> trio.SocketStream:
    stream = await trio.open_tcp_stream(server.rpc.address.host, server.rpc.address.port, local_address=source)
    await stream.send_all(data)
    return stream


async def read_all(stream: trio.abc.ReceiveStream) -> bytes:
    """Read until the other side disconnects."""
    data = b""
    with trio.fail_after(PATIENCE), contextlib.suppress(trio.BrokenResourceError):
        while piece := await stream.receive_some(65_536):
            data += piece
    return data


@pytest.mark.parametrize(
    "junk",
    [
        b"\xc1",
        b"GET / HTTP/1.1\r\nHost: x\r\n\r\n",
        b"\xdd\xff\xff\xff\xff",
        b"\xdb\xff\xff\xff\xff",
        b"\x91" * 500,
        msgpack.packb({"ServiceMethod": 5, "Seq": "x"}) + EMPTY,
        msgpack.packb({"ServiceMethod": "x" * 5000, "Seq": 1}) + EMPTY,
        HEADER + b"\xdb" + (REQUEST_MAX + 1).to_bytes(4),
        HEADER + msgpack.packb([[{}] * 64] * 64),
    ],
)
async def test_junk_ends_only_its_connection(junk: bytes) -> None:
    async with serving_rpc(HOST, limits=RpcLimits(idle_timeout=0.3)) as server:
        async with await connect(server, RPC + PING + junk) as stream:
            assert await read_all(stream) == PONG
        await server.ping()


@pytest.mark.parametrize("mode", [0, 2, 6, 0x16, 0x47, 0xFF])
async def test_connections_in_other_modes_are_closed(mode: int) -> None:
    async with serving_rpc(HOST) as server:
        async with await connect(server, bytes([mode]) + PING) as stream:
            assert f"{server.address} is an RPC port" in (await read_all(stream)).decode()
        await until(lambda: server.rpc.counters.connections_refused == 1)


ARGUMENTS = st.dictionaries(
    st.sampled_from(["Region", "AllowStale", "AuthToken", "Forwarded"]),
    st.none() | st.booleans() | st.integers(-5, 5) | st.text(max_size=5) | st.just({"ID": 5}),
)
METHODS = st.sampled_from(["Status.Leader", "Status.Peers", "Status.Members", "Region.List", "X.Y", ""])
REQUESTS = st.builds(encode_request, METHODS, st.integers(0, 2**64 - 1), ARGUMENTS)


@pytest.mark.slow
@settings(max_examples=60)
@given(st.lists(st.binary(max_size=60) | REQUESTS, max_size=5))
def test_a_server_responds_to_any_bytes_or_disconnects(pieces: list[bytes]) -> None:
    async def play() -> None:
        async with serving_rpc(HOST) as server, await connect(server) as stream:
            with contextlib.suppress(trio.BrokenResourceError):
                await stream.send_all(RPC + b"".join(pieces))
                await stream.send_eof()
            await read_all(stream)
            await server.ping()

    trio.run(play)


@pytest.mark.parametrize("data", [b"", RPC, RPC + PING, RPC + PING[:-1]])
async def test_silent_clients_are_disconnected(data: bytes) -> None:
    limits = RpcLimits(handshake_timeout=0.1, idle_timeout=0.1)
    async with serving_rpc(HOST, limits=limits) as server, await connect(server, data) as stream:
        assert await read_all(stream) == (PONG if data.endswith(PING) else b"")


async def test_connections_are_limited_by_address_and_in_total() -> None:
    limits = RpcLimits(connections_max=4, connections_per_client_max=3)
    async with serving_rpc(HOST, limits=limits) as server, contextlib.AsyncExitStack() as stack:
        responses = []
        for source in ["127.46.2.7"] * 4 + ["127.46.2.8"] * 2:
            stream = await stack.enter_async_context(await connect(server, source=source))
            with contextlib.suppress(trio.BrokenResourceError):
                await stream.send_all(RPC + PING)
                responses.append(await stream.receive_some())
        assert len([response for response in responses if response]) == 4
        assert server.rpc.counters.connections_refused == 2


async def test_a_large_result_is_not_copied_for_clients_that_do_not_read_it() -> None:
    async with serving_rpc(HOST, limits=RpcLimits(response_timeout=1.0)) as server:
        server.backend.fake.table = [fake_member(f"{n}.{'x' * 4000}", HOST, server_tags()) for n in range(500)]
        server.backend.fake.members_version += 1
        request = RPC + encode_request("Status.Members", 1, {})
        with memory_below(10 * 2**20):  # the result is 2 MiB
            streams = [await connect(server, request) for _ in range(30)]
            await until(lambda: server.rpc.counters.requests["Status.Members"] == 30)
            await trio.testing.wait_all_tasks_blocked()
        assert server.backend.fake.members_calls == 1
        await until(lambda: not server.rpc.counters.errors and server.rpc._connections.total == 0)
        for stream in streams:
            await stream.aclose()


async def test_requests_to_a_region_that_does_not_respond_are_limited(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("moot.agent.nomad_rpc.server.FORWARDS_MAX", 2)
    calls: list[object] = []

    async def hang(*arguments: object, **_: object) -> None:
        calls.append(arguments)
        await trio.sleep_forever()

    async with serving_rpc(HOST) as server, contextlib.AsyncExitStack() as stack:
        server.backend.fake.table.append(fake_member("e1.eu", "127.46.2.9", server_tags("eu")))
        server.backend.fake.members_version += 1
        monkeypatch.setattr(server.backend.rpc, "call_any", hang)
        for _ in range(5):
            request = encode_request("Status.Leader", 1, {"Region": "eu"})
            await stack.enter_async_context(await connect(server, RPC + request))
        await until(lambda: server.rpc.counters.requests["Status.Leader"] == 5)
        await trio.testing.wait_all_tasks_blocked()
        assert len(calls) == 2
        await server.ping()
        # a forwarded request is not forwarded again
        client = NomadRpcClient("global", is_server=True)
        with pytest.raises(NomadRpcError, match="No path to region"):
            await client.call(server.address, "Status.Leader", str, region="eu")


async def test_clients_that_reset_refused_connections_cause_no_error() -> None:
    async with serving_rpc(HOST) as server:
        for _ in range(50):
            stream = await connect(server, b"G")
            stream.socket.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            await stream.receive_some()
            stream.socket.close()
        await server.ping()


# ---- hostile servers


@pytest.mark.parametrize(
    ("response", "repeated"),
    [
        (b"\xc1" * 100, b""),
        (b"220 hello\r\n", b""),
        (PONG[:-1] + b"\xdd\xff\xff\xff\xff", b""),
        (PONG[:-1] + b"\xdb\xff\xff\xff\xff", b""),
        (PONG[:-1] + b"\xa1x", b""),
        (PONG[:-1] + b"\xdb\x00\xff\xff\xff", b"x" * 65_536),
        (b"", b""),
    ],
)
async def test_invalid_and_endless_responses_are_errors(
    nursery: trio.Nursery, response: bytes, repeated: bytes, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("moot.agent.nomad_rpc.client.TIMEOUT", 0.5)

    async def serve(stream: trio.SocketStream) -> None:
        with contextlib.suppress(trio.BrokenResourceError):
            await stream.receive_some()
            await stream.send_all(response)
            while repeated:
                await stream.send_all(repeated)
            await trio.sleep_forever()

    (listener,) = await trio.open_tcp_listeners(0, host=HOST)
    nursery.start_soon(trio.serve_listeners, serve, [listener])
    address = f"{HOST}:{listener.socket.getsockname()[1]}"
    with pytest.raises(NoResponse):
        await NomadRpcClient("global", is_server=False).call(address, "Status.Ping", dict)
