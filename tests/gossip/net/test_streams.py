"""Peers that send junk, stall, disconnect or open many streams do not keep a node from serving others."""

import contextlib
import socket
import struct
from collections.abc import AsyncIterator, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from random import Random
from unittest.mock import AsyncMock, Mock

import pytest
import trio
from trio.testing import MockClock, memory_stream_pair

from moot.gossip.address import Address
from moot.gossip.config import WireConfig
from moot.gossip.counters import Counters
from moot.gossip.errors import CryptoError
from moot.gossip.join_failure import FailureKind, JoinFailure
from moot.gossip.messages.member import Member, SwimStatus
from moot.gossip.messages.swim import Ack, ErrorReply, Ping, PushPull, StreamMessage, User
from moot.gossip.net import streams as streams_module
from moot.gossip.net.event_feed import NodeEvent, StreamRefused
from moot.gossip.net.streams import StreamError, Streams
from moot.gossip.net.transport import ByteStream, Transport
from moot.gossip.wire.keyring import Keyring
from moot.gossip.wire.packet import PacketCodec
from moot.gossip.wire.stream import StreamReader, encode_content, frame
from tests.support.counting import another_task
from tests.support.pool import PATIENCE, open_pool, settings_of, until

KEY = bytes(range(16))
WIRE = WireConfig()
PING = frame(Ping(1, ""), WIRE, None, dialer=True)
JOIN = PushPull(True, [])
PUSH_PULL = frame(PushPull(False, []), WIRE, None, dialer=True)
BEGIN_STATE = b"\x06\x83\xa4Join\xc2\xa5Nodes\x00\xacUserStateLen\xce\x01\x00\x00\x00"
"""The header of a push/pull with 16 MiB of state."""
BEGIN_MEMBERS = b"\x06\x83\xa4Join\xc2\xa5Nodes\xcd\x10\x00\xacUserStateLen\x00"


def ring(*keys: bytes) -> Keyring | None:
    return Keyring(keys, lambda: bytes(12)) if keys else None


class Server:
    """Serves streams like a node. Messages other than pings get `reply`."""

    def __init__(self, keys: Sequence[bytes] = (), label: bytes = b"", time_limit: float = PATIENCE) -> None:
        self.counters = Counters()
        self.events: list[NodeEvent] = []
        self.reply: StreamMessage = PushPull(False, [])
        self.transport = Transport.bind("127.41.0.1", 0, self.counters)
        self.address = self.transport.address
        self.streams = Streams(
            self.transport,
            wire=WireConfig(label=label),
            keyring=ring(*keys),
            timeout=time_limit,
            counters=self.counters,
            publish=self.events.append,
        )

    async def answer(self, source: Address, message: StreamMessage) -> StreamMessage:
        return Ack(message.seq) if isinstance(message, Ping) else self.reply

    async def serve(self, stream: ByteStream) -> None:
        await self.streams.serve(stream, self.answer)

    async def connect(self, data: bytes = b"", host: str = "127.0.0.1") -> trio.SocketStream:
        stream = await trio.open_tcp_stream(self.address.host, self.address.port, local_address=host)
        with contextlib.suppress(trio.BrokenResourceError):  # the caller must still close a refused stream
            await stream.send_all(data)
        return stream

    async def exchange(self, data: bytes, *keys: bytes) -> StreamMessage | None:
        """Send a request and return the reply, None when there is none."""
        reader = StreamReader(WIRE, ring(*keys), expect_label=False)
        with trio.fail_after(PATIENCE), contextlib.suppress(trio.BrokenResourceError, CryptoError):
            async with await self.connect(data) as stream:
                while received := bytes(await stream.receive_some()):
                    if received.startswith(b"HTTP/"):
                        return None
                    if (message := reader.feed(received)) is not None:
                        return message
        return None


@asynccontextmanager
async def serving(
    keys: Sequence[bytes] = (), label: bytes = b"", time_limit: float = PATIENCE
) -> AsyncIterator[Server]:
    """A server that is able to answer a ping at the end of the block."""
    server = Server(keys, label, time_limit)
    with contextlib.closing(server.transport):
        async with trio.open_nursery() as nursery:
            nursery.start_soon(server.transport.accept_streams, server.serve, nursery)
            yield server
            ping = frame(Ping(8, ""), WireConfig(label=label), ring(*keys), dialer=True)
            assert await server.exchange(ping, *keys) == Ack(8)
            nursery.cancel_scope.cancel()


async def is_closed(stream: trio.SocketStream, within: float = PATIENCE) -> bool:
    """Whether the server closes a stream in time."""
    with trio.move_on_after(within):
        with contextlib.suppress(trio.BrokenResourceError):
            while await stream.receive_some():
                pass
        return True
    return False


@pytest.mark.parametrize("keys", [(), (KEY,)], ids=["plain", "encrypted"])
async def test_junk_packets_are_counted_and_pings_are_still_answered(keys: tuple[bytes, ...]) -> None:
    rng = Random(1)
    codec = PacketCodec(WIRE, ring(*keys))
    async with open_pool(settings_of("victim", keys=keys)) as pool:
        node = pool["victim"]
        with trio.socket.socket(type=socket.SOCK_DGRAM) as stranger:
            await stranger.connect((node.address.host, node.address.port))
            for _ in range(300):
                await stranger.send(rng.randbytes(rng.randrange(200)))
            await stranger.send(rng.randbytes(60_000))
            await until(lambda: node.counters.refused.total() > 100)
            await stranger.send(codec.encode([Ping(7, "victim")], False))
            with trio.fail_after(PATIENCE):
                (answer, *_) = codec.decode(await stranger.recv(2000)).messages
        assert isinstance(answer, Ack)
        assert answer.seq == 7


async def test_a_ping_for_another_member_is_closed_without_a_reply() -> None:
    async with open_pool(settings_of("victim")) as pool:
        address = pool["victim"].address
        async with await trio.open_tcp_stream(address.host, address.port) as stream:
            await stream.send_all(frame(Ping(1, "other"), WIRE, None, dialer=True))
            assert await stream.receive_some() == b""


@pytest.mark.parametrize("keys", [(), (KEY,)], ids=["plain", "encrypted"])
async def test_junk_and_resets_end_only_their_own_streams(keys: tuple[bytes, ...]) -> None:
    rng = Random(2)
    async with serving(keys) as server:
        for _ in range(30):
            assert not isinstance(await server.exchange(rng.randbytes(rng.randrange(1, 5000)) + bytes(10_000)), Ack)
            stream = await server.connect(b"\x06\x83\xa4Join")
            stream.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            stream.socket.close()
        await until(lambda: server.counters.streams_broken >= 30)


@pytest.mark.parametrize(
    ("keys", "label", "data", "reply", "reason"),
    [
        ((KEY,), b"", b"\x0a\xff\xff\xff\xff", "Remote node state is larger than limit", None),
        (
            (KEY,),
            b"",
            PUSH_PULL,
            "Encryption is configured but remote state is not encrypted",
            "the stream is not encrypted",
        ),
        (
            (),
            b"",
            b"\x0a\x00\x00\x00\x20" + bytes(32),
            "Remote state is encrypted and encryption is not configured",
            "the stream is encrypted, but this agent has no key",
        ),
        (
            (KEY,),
            b"",
            b"\x0a\x00\x00\x00\x20" + bytes([1] * 32),
            "No installed keys could decrypt the message",
            "no installed key decrypts the message",
        ),
        ((), b"", b"\xf4\x04blue" + PUSH_PULL, "", "the label does not match"),
        ((), b"blue", PUSH_PULL, "", "the label does not match"),
        ((), b"", b"\x06\x83\xa4Join\xc2\xa5Nodes\xce\xff\xff\xff\xff\xacUserStateLen\x00", "", None),
    ],
    ids=["oversized", "plain", "encrypted", "other key", "other label", "no label", "nodes"],
)
async def test_requests_that_cannot_be_read_are_refused_and_reported_once(
    keys: tuple[bytes, ...], label: bytes, data: bytes, reply: str, reason: str | None
) -> None:
    async with serving(keys, label) as server:
        for _ in range(3):
            error = await server.exchange(data, *keys)
            assert error is None if not reply else isinstance(error, ErrorReply) and error.text.startswith(reply)
        await until(lambda: server.counters.refused.total() == 3)
    reports = [(event.peer.host, event.reason) for event in server.events if isinstance(event, StreamRefused)]
    assert reports == ([] if reason is None else [("127.0.0.1", reason)])


async def test_streams_whose_peer_has_already_gone_count_as_broken() -> None:
    async with serving() as server:
        for _ in range(2):
            await server.serve(trio.SocketStream(trio.socket.socket()))
        assert server.counters.streams_broken == 2


async def test_peers_that_stall_are_disconnected() -> None:
    async with serving(time_limit=0.3) as server:
        async with await server.connect() as silent:
            assert await is_closed(silent)
        async with await server.connect(BEGIN_STATE) as slow:
            with contextlib.suppress(trio.BrokenResourceError):
                while not await is_closed(slow, 0.05):
                    await slow.send_all(b"\0")
        server.reply = User(b"", bytes(16 * 1024 * 1024))
        async with await server.connect(PUSH_PULL):  # does not read
            await until(lambda: server.counters.streams_broken == 3)


# limits


async def test_the_address_with_most_streams_loses_its_oldest_one(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(streams_module, "STREAMS_MAX", 10)
    async with serving() as server, AsyncExitStack() as stack:
        honest = await stack.enter_async_context(await server.connect(host="127.41.0.8"))
        crowd = [await stack.enter_async_context(await server.connect(host="127.41.0.7")) for _ in range(12)]
        for stream in crowd[:3]:
            assert await is_closed(stream)
        assert server.counters.streams_refused == 3
        await honest.send_all(PING)
        reply = StreamReader(WIRE, None, expect_label=False).feed(bytes(await honest.receive_some()))
        assert reply == Ack(1)


async def test_concurrent_push_pulls_are_limited(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(streams_module, "PUSH_PULLS_MAX", 3)
    async with serving() as server, AsyncExitStack() as stack:
        halves = [await stack.enter_async_context(await server.connect(BEGIN_STATE)) for _ in range(3)]
        await until(lambda: sum(served.is_large for served in server.streams._served) == 3)
        assert await server.exchange(PUSH_PULL) == server.reply
        assert await is_closed(halves[0])
        assert server.counters.streams_refused == 1


@pytest.mark.parametrize(
    "largest",
    [BEGIN_STATE + bytes(900_000), BEGIN_MEMBERS + b"\x91\xa1x" * 2000],
    ids=["state", "members"],
)
async def test_the_stream_that_holds_most_memory_is_closed(monkeypatch: pytest.MonkeyPatch, largest: bytes) -> None:
    monkeypatch.setattr(streams_module, "MEMORY_MAX", 2**20)
    async with serving() as server, await server.connect(largest) as closed:
        await until(lambda: any(served.is_large for served in server.streams._served))
        async with await server.connect(BEGIN_STATE + bytes(400_000)) as kept:
            assert await is_closed(closed)
            assert server.counters.streams_refused == 1
            assert not await is_closed(kept, 0)
        server.reply = User(b"", bytes(2**21))  # an unsent reply counts, too
        assert await server.exchange(PUSH_PULL) is None
        assert server.counters.streams_refused == 2


@pytest.mark.slow
async def test_a_large_push_pull_leaves_time_for_other_tasks() -> None:
    members = [Member(f"node-{number}", Address(bytes(4), 1), 1, SwimStatus.ALIVE) for number in range(10_000)]
    data = frame(PushPull(False, members), WireConfig(compress=True), None, dialer=True)
    async with serving() as server, another_task() as turns:
        assert await server.exchange(data) == server.reply
    assert len(turns) > len(members) / 256


async def test_an_unchanged_push_pull_is_encoded_once(monkeypatch: pytest.MonkeyPatch) -> None:
    encoded: list[StreamMessage] = []

    def counted(message: StreamMessage, config: WireConfig) -> bytes:
        encoded.append(message)
        return encode_content(message, config)

    monkeypatch.setattr(streams_module, "encode_content", counted)
    async with serving() as server:
        for _ in range(3):
            server.reply = PushPull(False, [])
            assert await server.exchange(PUSH_PULL) == server.reply
        assert len(encoded) == 1


# other servers


@pytest.mark.parametrize(
    ("request_", "data", "kind", "cause"),
    [
        (JOIN, None, FailureKind.STALLED, "read tcp {to}: i/o timeout"),
        (JOIN, b"", FailureKind.DROPPED, "EOF"),
        (JOIN, b"\x06\x83\xa4Join", FailureKind.DROPPED, "EOF"),
        (
            JOIN,
            b"HTTP/1.1 400 Bad Request\r\n\r\n",
            FailureKind.WRONG_PORT,
            "{to} is an HTTP port; gossip uses 4648 by default",
        ),
        (
            JOIN,
            b"SSH-2.0-x\r\n",
            FailureKind.UNEXPECTED_REPLY,
            "received invalid msgType (83), expected pushPullMsg (6) from={to}",
        ),
        (
            JOIN,
            frame(Ack(1), WIRE, None, dialer=False),
            FailureKind.UNEXPECTED_REPLY,
            "received invalid msgType (2), expected pushPullMsg (6) from={to}",
        ),
        (
            Ping(1, ""),
            PUSH_PULL,
            FailureKind.UNEXPECTED_REPLY,
            "received invalid msgType (6), expected ackRespMsg (2) from={to}",
        ),
    ],
    ids=["silence", "nothing", "half", "http", "ssh", "ack", "push/pull"],
)
async def test_requests_to_other_servers_fail_with_the_cause(
    request_: StreamMessage, data: bytes | None, kind: FailureKind, cause: str
) -> None:
    async def respond(stream: trio.SocketStream) -> None:
        async with stream:
            if data is None:
                await trio.sleep_forever()
            await stream.receive_some()
            await stream.send_all(data)

    client = Server()
    async with trio.open_nursery() as nursery:
        (listener,) = await trio.open_tcp_listeners(0, host="127.41.0.9")
        nursery.start_soon(trio.serve_listeners, respond, [listener])
        to = Address.parse(*listener.socket.getsockname())
        with contextlib.closing(client.transport), pytest.raises(StreamError) as error:
            await client.streams.request(to, request_, PATIENCE if data is not None else 0.2)
        assert error.value.failure == JoinFailure(kind, cause.format(to=to))
        nursery.cancel_scope.cancel()


@pytest.mark.parametrize(("pieces", "arrives"), [(5, True), (9, False)])
async def test_a_slow_reply_gets_more_time_while_it_keeps_arriving(
    autojump_clock: MockClock, pieces: int, arrives: bool
) -> None:
    members = [Member(f"m{number}", Address(bytes(4), 1), 1, SwimStatus.ALIVE) for number in range(9)]
    data = frame(PushPull(True, members), WIRE, None, dialer=False)
    ours, theirs = memory_stream_pair()
    transport = Mock(dial=AsyncMock(return_value=ours))
    streams = Streams(transport, wire=WIRE, keyring=None, timeout=10.0, counters=Counters(), publish=print)

    async def dribble() -> None:
        for number in range(pieces):
            await trio.sleep(9.0)
            await theirs.send_all(data[number * len(data) // pieces : (number + 1) * len(data) // pieces])

    async with trio.open_nursery() as nursery:
        nursery.start_soon(dribble)
        with (
            contextlib.nullcontext()
            if arrives
            else pytest.raises(StreamError, check=lambda error: error.failure.kind is FailureKind.STALLED)
        ):
            await streams.request(Address(bytes(4), 1), JOIN, 10.0)
        nursery.cancel_scope.cancel()
