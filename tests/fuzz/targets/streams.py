"""TCP streams for a running member. The parts of the input are, in turn, a request and a reply to its own request."""

from collections.abc import Iterator
from contextlib import suppress

import msgpack

from moot.gossip.errors import WireError
from moot.gossip.messages.member import SwimStatus
from moot.gossip.messages.serf import EventSlot
from moot.gossip.messages.swim import Ack, ErrorReply, Ping, PushPull, StreamMessage
from moot.gossip.wire import codec, packet, stream
from tests.fuzz import engine, inputs, mutations
from tests.fuzz.engine import NAME, PEERS, SETUPS, Engine
from tests.gossip.golden.wire_vectors import vectors
from tests.support import serf, swim
from tests.support.vectors import load

MUTATIONS = (mutations.replace_packed_value, mutations.replace_packed_text, mutations.splice_parts)
SEGMENT_SIZE = 61
"""Small and odd, so that the parser has to pause in the middle of all kinds of values."""


def check(data: bytes) -> None:
    setup, parts = inputs.split(data, SETUPS)
    member = Engine(setup)
    for number, part in enumerate(parts):
        is_request = number % 2 == 0
        sent = _wrap(part, member, is_request) if setup.wraps else part
        message = _read(sent, member, is_request, SEGMENT_SIZE)
        if message is not None:
            whole = _read(sent, member, is_request, len(sent))
            assert repr(whole) == repr(message), "the message depends on how the stream was segmented"
            if is_request:
                member.request(message)
            else:
                _reply(member, message)
        member.run(0.25)
    member.check_health()


def _read(data: bytes, member: Engine, is_request: bool, segment_size: int) -> StreamMessage | None:
    """The stream's message, or None if it is invalid or incomplete. The reader may raise only WireError."""
    reader = stream.StreamReader(member.wire, member.keyring, expect_label=is_request)
    with suppress(WireError):
        for start in range(0, len(data), segment_size):
            if (message := reader.feed(data[start : start + segment_size])) is not None:
                return message
    return None


def _reply(member: Engine, message: StreamMessage) -> None:
    """Answer the member's oldest request that this type of message can answer. A node refuses other types."""
    for opened in member.streams:
        if isinstance(message, (Ack if isinstance(opened.first, Ping) else PushPull, ErrorReply)):
            member.streams.remove(opened)
            member.reply(opened, message)
            return


def _wrap(content: bytes, member: Engine, is_request: bool) -> bytes:
    with suppress(msgpack.UnpackException, ValueError, TypeError, KeyError):
        content = _with_true_state_size(content)
    if member.wire.compress:
        content = packet.compressed(content)
    return stream.wrap_content(content, member.wire, member.keyring, dialer=is_request)


def _with_true_state_size(push_pull: bytes) -> bytes:
    """Correct the length in the header, so that a mutation may change the size of Serf's state."""
    unpacker = msgpack.Unpacker(raw=True)
    unpacker.feed(push_pull[1:])
    header = unpacker.unpack()
    body = push_pull[1 + unpacker.tell() :]
    for _ in range(header[b"Nodes"]):
        unpacker.skip()
    header[b"UserStateLen"] = len(push_pull) - 1 - unpacker.tell()
    return b"".join((push_pull[:1], msgpack.packb(header, use_bin_type=False), body))


def seeds() -> list[bytes]:
    found = [inputs.join(engine.RAW_PLAIN, bytes.fromhex(item["hex"])) for item in vectors("streams").values()]
    found += [inputs.join(engine.RAW_LABELLED, bytes.fromhex(item["hex"])) for item in vectors("labels").values()]
    for capture in load("captured_tcp")["scenarios"]:
        setup = engine.RAW_ENCRYPTED if capture["keys_hex"] else engine.RAW_PLAIN
        for sent in capture["streams"]:
            request, reply = bytes.fromhex(sent["dialer_sent_hex"]), bytes.fromhex(sent["listener_sent_hex"])
            found.append(inputs.join(setup, request, reply))
    for setup in (engine.WRAPPED_PLAIN, engine.WRAPPED_ENCRYPTED):
        for content in _contents():
            found += [inputs.join(setup, content), inputs.join(setup, b"", content)]
    return [*found, inputs.join(engine.WRAPPED_COMPRESSED, content, content)]


def _contents() -> Iterator[bytes]:
    """Recorded streams, and push/pulls about the members that the engine knows."""
    for step in load("serf_trace")["steps"]:
        yield from (
            bytes.fromhex(sent["tcp_stream_hex"]) for sent in step.get("send", ()) if "tcp_stream_hex" in sent
        )
    yield from (codec.encode(Ping(1, NAME)), codec.encode(Ack(1)), codec.encode(ErrorReply("no")))
    names = (NAME, *PEERS, "failed", "left")
    state = serf.push_pull(
        dict.fromkeys(names, 9), left=names[-2:], ltime=10, events=[None, EventSlot(2, [("a", b"b")])], event_ltime=3
    )
    for status in SwimStatus:
        members = [swim.member(name, 2, status, at=PEERS.get(name)) for name in names]
        yield codec.encode(PushPull(status is SwimStatus.ALIVE, members, state))
