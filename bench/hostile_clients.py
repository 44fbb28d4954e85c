"""The most expensive input that we know for each listener of an agent, and the clients that send it."""

import socket
import ssl
from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass
from typing import Final

import trio
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat
from msgpack import ExtType
from msgspec.structs import replace

from bench.bench_stalls import GOSSIP_PORT, HOST, HTTP_PORT, NOMAD_RPC, RPC_PORT, SERF_RPC_PORT, TIMEOUT, WIRE
from bench.fake_peers import TAGS, peer, push_pull_of
from moot.agent.nomad_rpc.protocol import Mode
from moot.gossip.messages.swim import PushPull
from moot.gossip.serf.members import encode_tags
from moot.gossip.wire.codec import ACK, ENCRYPT, PUSH_PULL
from moot.gossip.wire.limits import STREAM_MAX
from moot.gossip.wire.pack import CONTAINERS_MAX, pack
from moot.gossip.wire.packet import compound, compressed, label_header
from moot.gossip.wire.stream import frame
from moot.http.tls import TlsStream

POOL_SIZE: Final = 1000
PAUSE: Final = 1.0
"""Seconds until all clients complete their first request at the same moment."""
DURATION: Final = 2.0
"""For how many seconds they then repeat it, at least."""


@dataclass(frozen=True)
class Attack:
    """Each client sends `preface`, and then `request` again and again. It reconnects when the agent disconnects."""

    title: str
    port: int
    request: bytes
    expected: bytes
    """A part of the response, which shows that the input reaches its target. Empty to expect a disconnect."""
    preface: bytes = b""
    connections: int = 100
    agent_has_tls: bool = False
    record_size: int | None = None
    """If set, the client completes a TLS handshake, and puts this many bytes into each record."""

    async def run(self) -> None:
        """Raises TooSlowError if the expected response does not come."""
        start = trio.current_time() + PAUSE
        answered = trio.Event()
        with trio.fail_after(TIMEOUT):
            async with trio.open_nursery() as nursery:
                for _ in range(self.connections):
                    nursery.start_soon(self._client, start, answered)
                await answered.wait()
                await trio.sleep_until(start + DURATION)
                nursery.cancel_scope.cancel()

    async def _client(self, start: float, answered: trio.Event) -> None:
        while True:
            async with await trio.open_tcp_stream(HOST, self.port) as connection, trio.open_nursery() as nursery:
                with suppress(trio.BrokenResourceError):
                    stream: trio.SocketStream | TlsStream = connection
                    if self.record_size:
                        stream = TlsStream(connection, _TLS, HOST)
                        await stream.connect()
                    nursery.start_soon(self._send, stream, start)
                    while data := await stream.receive_some():
                        if self.expected in data:
                            answered.set()
                if not self.expected:
                    answered.set()
                nursery.cancel_scope.cancel()

    async def _send(self, stream: trio.SocketStream | TlsStream, start: float) -> None:
        request = memoryview(self.request)
        size = self.record_size or len(request)
        with suppress(trio.BrokenResourceError):
            await stream.send_all(self.preface)
            await stream.send_all(request[:-1])
            await trio.sleep_until(start)
            await stream.send_all(request[-1:])
            while True:
                for at in range(0, len(request), size):
                    await stream.send_all(request[at : at + size])


_TLS: Final = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
_TLS.check_hostname = False
_TLS.verify_mode = ssl.CERT_NONE


def _get(target: bytes, headers: bytes = b"") -> bytes:
    return b"GET %b HTTP/1.1\r\nHost: localhost\r\nAccept-Encoding: gzip\r\n%b\r\n" % (target, headers)


def _http() -> Iterator[Attack]:
    members = b"/v1/agent/members?"
    many = b"&".join(b"%x" % number for number in range(13_000))
    escaped = b"&".join(b"%x=%b" % (number, b"%ff" * 40) for number in range(512))
    chunked = _get(members, b"Transfer-Encoding: chunked\r\n") + b"1\r\nx\r\n" * 10_000 + b"0\r\n\r\n"
    for title, request, status in (
        ("13,000 query parameters", _get(members + many), 414),
        ("512 query parameters, full of escapes", _get(members + escaped), 403),
        ("15,000 headers", _get(members, b"a:\r\n" * 15_000), 431),
        ("a redirect for a path of 64,000 quotes", _get(b"//" + b'"' * 64_000), 307),
        ("a body in chunks of one byte", chunked, 403),
        ("pipelined requests for the OpenAPI document", _get(b"/v1/moot/openapi?pretty"), 200),
        ("pipelined requests for the metrics", _get(b"/v1/metrics?format=prometheus"), 200),
        ("a new connection for each list of peers", _get(b"/v1/status/peers", b"Connection: close\r\n"), 200),
    ):
        yield Attack(title, HTTP_PORT, request, b"HTTP/1.1 %d" % status)


def _handshakes(port: int, preface: bytes = b"") -> Attack:
    """A ClientHello (RFC 8446, section 4.1.2) that asks for ffdhe8192 or, if OpenSSL does not offer that, P-384."""

    def vector(content: bytes, length_size: int = 2) -> bytes:
        return len(content).to_bytes(length_size) + content

    point = ec.generate_private_key(ec.SECP384R1()).public_key()
    keys = {
        b"\x01\x04": (9**2500).to_bytes(1024),  # any square is a valid key
        b"\x00\x18": point.public_bytes(Encoding.X962, PublicFormat.UncompressedPoint),
    }
    extensions = {
        10: vector(b"".join(keys)),  # supported_groups
        13: vector(b"\x04\x03"),  # signature_algorithms: ECDSA with P-256
        43: vector(b"\x03\x04", 1),  # supported_versions: TLS 1.3
        51: vector(b"".join(group + vector(key) for group, key in keys.items())),  # key_share
    }
    body = b"\x03\x03" + bytes(32) + vector(b"", 1) + vector(b"\x13\x01") + vector(b"\x00", 1)
    body += vector(b"".join(kind.to_bytes(2) + vector(content) for kind, content in extensions.items()))
    hello = b"\x16\x03\x01" + vector(b"\x01" + vector(body, 3))
    server_hello = b"\x16\x03\x03"
    return Attack("TLS handshakes with a slow key exchange", port, hello, server_hello, preface, agent_has_tls=True)


def _https() -> Iterator[Attack]:
    yield _handshakes(HTTP_PORT)
    request = _get(b"/v1/status/peers")
    for title, size in (("pipelined requests for the peers", len(request)), ("records of one byte", 1)):
        yield Attack(title, HTTP_PORT, request, b"HTTP/1.1 200", agent_has_tls=True, record_size=size)


def _short_keys(count: int) -> dict[bytes, int]:
    return {number.to_bytes(2): -32 for number in range(count)}


def _nomad_rpc() -> Iterator[Attack]:
    yield _handshakes(RPC_PORT, bytes([Mode.TLS]))
    header = {"ServiceMethod": "Status.Peers", "Seq": 1, "x": [ExtType(1, b"")] * (CONTAINERS_MAX - 2)}
    request = pack(header) + pack(_short_keys(3000))
    yield Attack("pipelined requests for the peers, with 3,000 fields", RPC_PORT, request, b":4647", NOMAD_RPC)


def _serf_rpc() -> Iterator[Attack]:
    handshake = pack({"Command": "handshake", "Seq": 0}) + pack({"Version": 1})
    fields = _short_keys(12_000)
    header = {"Command": "auth", "Seq": 1}
    for title, request in (
        ("12,000 fields in each object", pack(header | fields) + pack(fields)),
        ("pipelined wrong keys", (pack(header) + pack({"AuthKey": "wrong"})) * 1000),
    ):
        yield Attack(title, SERF_RPC_PORT, request, b"Invalid authentication", handshake)
    yield Attack("21,000 msgpack extensions", SERF_RPC_PORT, pack({"x": [ExtType(1, b"")] * 21_000}), b"", handshake)


def _gossip() -> Iterator[Attack]:
    def push_pull(member: object, count: int) -> bytes:
        return compressed(bytes([PUSH_PULL]) + pack({"Nodes": count}) + pack(member) * count)

    label = label_header(WIRE.label)
    encrypted = bytes([ENCRYPT]) + (2**20).to_bytes(4) + b"\x01" * 2**20
    yield Attack("1 MiB with the wrong key", GOSSIP_PORT, encrypted, b"No installed keys", label)
    largest = bytes([ENCRYPT]) + STREAM_MAX.to_bytes(4) + b"\x01" * STREAM_MAX
    yield Attack("20 MiB with the wrong key", GOSSIP_PORT, largest, b"", label)
    yield Attack("20 MiB of compressed zeros", GOSSIP_PORT, compressed(bytes(STREAM_MAX)), b"", label)
    extensions = push_pull([[[ExtType(1, b"")] * 64] * 41] * 2, 3)
    yield Attack("compressed members made of msgpack extensions", GOSSIP_PORT, extensions, b"me.global", label)
    whole_pool = frame(push_pull_of(POOL_SIZE), WIRE, None, dialer=True)
    yield Attack("push/pulls of the whole pool", GOSSIP_PORT, whole_pool, b"me.global")
    # With more connections, the agent reaches its memory limit, and closes them before a message is complete.
    yield Attack(
        "20 MiB with the wrong key, on 3 connections",
        GOSSIP_PORT,
        largest,
        b"No installed keys",
        label,
        connections=3,
    )
    tags = TAGS | {f"{number:x}": "" for number in range(100)}
    members = [replace(peer(number), meta=encode_tags(tags | {"id": str(number)})) for number in range(33_000)]
    join = frame(PushPull(True, members, None), WIRE, None, dialer=True)
    yield Attack(
        "a valid join of 33,000 members with 108 tags each, on 1 connection",
        GOSSIP_PORT,
        join,
        b"me.global",
        connections=1,
    )


@dataclass(frozen=True)
class PacketBurst:
    """The gossip port gets 100 copies of a datagram at once. A ping waits behind them in the socket's queue."""

    title: str
    packet: bytes
    agent_has_tls: bool = False

    async def run(self) -> None:
        await trio.sleep(PAUSE)
        with socket.socket(type=socket.SOCK_DGRAM) as udp:
            for _ in range(100):
                udp.sendto(self.packet, (HOST, GOSSIP_PORT))
        await trio.sleep(DURATION)


def _udp() -> Iterator[PacketBurst]:
    ack = bytes([ACK]) + pack({"SeqNo": 1, "x": [[[ExtType(1, b"")] * 64] * 41] * 2})
    yield PacketBurst("100 compressed packets made of msgpack extensions", label_header(WIRE.label) + compressed(ack))
    arrays = bytes([ACK]) + pack({"SeqNo": 1, "x": [[[[]] * 64] * 60] * 16})
    yield PacketBurst("100 packets of 64 KB made of empty arrays", label_header(WIRE.label) + arrays)
    parts = compound(*[bytes([ACK]) + pack({"SeqNo": 1, "x": [[[]] * 56] * 4})] * 255)
    yield PacketBurst("100 compound packets of 64 KB made of empty arrays", label_header(WIRE.label) + parts)


ATTACKS: Final[Mapping[str, Callable[[], Iterator[Attack | PacketBurst]]]] = {
    "http": _http,
    "https": _https,
    "nomad-rpc": _nomad_rpc,
    "serf-rpc": _serf_rpc,
    "udp": _udp,
    "gossip": _gossip,
}
"""The attacks on each listener."""
