"""Packets and streams that real agents exchanged, plain, compressed, encrypted, of both generations."""

from collections.abc import Iterator
from typing import Any

import pytest

from moot.gossip.config import WireConfig
from moot.gossip.errors import CryptoError, WireError
from moot.gossip.serf.messages import Coordinate, Query, Relay
from moot.gossip.swim.messages import Ack, ErrorReply, PacketMessage, PushPull, StreamMessage, User
from moot.gossip.wire.keyring import Keyring
from moot.gossip.wire.packet import PacketCodec
from moot.gossip.wire.serf_codec import decode_coordinate, decode_serf, encode_coordinate
from moot.gossip.wire.stream import StreamReader, error_text, frame
from tests.golden.wire_vectors import assert_same, describe, load

UDP = {scenario["scenario"]: scenario for scenario in load("captured_udp")["scenarios"]}
TCP = {scenario["scenario"]: scenario for scenario in load("captured_tcp")["scenarios"]}
PACKETS = [(name, index) for name, scenario in UDP.items() for index in range(len(scenario["packets"]))]
SIDES = [
    (name, index, side)
    for name, scenario in TCP.items()
    for index, stream in enumerate(scenario["streams"])
    for side in ("dialer", "listener")
    if stream[f"{side}_sent_hex"]
]
UNREADABLE = [("mixed", 3), ("mixed", 7)]
"""Encrypted with an unknown key."""
UNEXPECTED = [("mixed", 4), ("mixed", 8)]
"""A dead message, which has no place on a stream."""
READABLE = [side for side in SIDES if side[2] == "listener" or side[:2] not in UNREADABLE + UNEXPECTED]


OTHER_FORMS = (b"\xacUserStateLen\xd1", b"\xa4Port\xd1", b"\xa4Addr\xc4")
"""Encodings that moot accepts but never writes: signed integers, and byte strings as bin."""


def keyring(scenario: dict[str, Any], nonce: bytes = bytes(12), first: str = "") -> Keyring | None:
    keys = [bytes.fromhex(key) for key in scenario["keys_hex"]]
    if not keys:
        return None
    ring = Keyring(keys, lambda: nonce)
    if first:
        ring.use(bytes.fromhex(first))
    return ring


def recorded_parts(recorded: dict[str, Any]) -> Iterator[dict[str, Any]]:
    """The single messages in the description of a packet."""
    if "parts" in recorded:
        for part in recorded["parts"]:
            yield from recorded_parts(part)
    elif recorded["type"] == 9:
        yield from recorded_parts(recorded["inner"])
    else:
        yield recorded


def assert_recorded(recorded: dict[str, Any], message: PacketMessage) -> None:
    if not isinstance(message, User):
        assert_same(recorded["body"], describe(message))
    else:
        assert_same(recorded["serf"]["body"], describe(message.body))
        if isinstance(message.body, Relay):
            inner = recorded["serf"]["inner"]
            assert_same(inner["body"], describe(decode_serf(message.body.inner)))
    if isinstance(message, Ack) and "payload_decoded" in recorded:
        wanted = recorded["payload_decoded"]["coordinate"]
        found = decode_coordinate(message.payload)
        assert found == Coordinate(wanted["Vec"], wanted["Error"], wanted["Adjustment"], wanted["Height"])
        assert encode_coordinate(found) == message.payload


@pytest.mark.parametrize(("name", "index"), PACKETS)
def test_a_captured_packet_is_decoded_and_encoded(name: str, index: int) -> None:
    packet = UDP[name]["packets"][index]
    opened = PacketCodec(WireConfig(), keyring(UDP[name])).decode(bytes.fromhex(packet["hex"]))
    assert not opened.errors
    for part, message in zip(recorded_parts(packet["decoded"]["message"]), opened.messages, strict=True):
        assert_recorded(part, message)
    data, recorded = bytes.fromhex(packet["hex"]), packet["decoded"]
    ring = keyring(UDP[name], nonce=data[1:13], first=recorded.get("key", ""))
    codec = PacketCodec(WireConfig(compress=name in ("comp", "enc")), ring)
    messages = codec.decode(data).messages
    fresh = [User(message.body) if isinstance(message, User) else message for message in messages]
    bodies = [message.body for message in messages if isinstance(message, User)]
    ours = codec.encode(fresh, crc="crc32" in recorded)
    if name == "new" and any(isinstance(body, Query | Relay) for body in bodies):
        # the newer library writes the signed fields of these two in the signed family; we never do
        assert ours != data
        again = codec.decode(ours).messages
        assert [describe(message) for message in again] == [describe(message) for message in messages]
    else:
        assert ours == data
    # received messages are forwarded unchanged
    assert codec.encode(messages, crc="crc32" in recorded) == data


def read(name: str, data: bytes, *, dialer: bool) -> tuple[StreamMessage | None, StreamReader]:
    reader = StreamReader(WireConfig(), keyring(TCP[name]), expect_label=dialer)
    return reader.feed(data), reader


@pytest.mark.parametrize(("name", "index", "side"), READABLE)
def test_a_captured_stream_is_decoded_and_encoded(name: str, index: int, side: str) -> None:
    stream = TCP[name]["streams"][index]
    recorded, data = stream[f"{side}_sent"], bytes.fromhex(stream[f"{side}_sent_hex"])
    message, reader = read(name, data, dialer=side == "dialer")
    assert message is not None
    assert not reader.errors
    assert_same(recorded["header"], describe(message))
    if isinstance(message, PushPull):
        found = describe(message)["states"]
        assert isinstance(found, list)
        for wanted, member in zip(recorded["nodes"], found, strict=True):
            assert_same(wanted, member)
        assert_same(recorded["user_state"]["body"], describe(message.state))
    ring = keyring(TCP[name], nonce=data[6:18], first=recorded.get("key", ""))
    ours = frame(message, WireConfig(compress=recorded.get("compressed", False)), ring, dialer=side == "dialer")
    if any(form in data for form in OTHER_FORMS):
        assert ours != data
        assert read(name, ours, dialer=side == "dialer")[0] == message
    else:
        assert ours == data


@pytest.mark.parametrize(("name", "index"), UNREADABLE)
def test_a_captured_stream_without_its_key_gets_the_error_text_of_the_real_listener(name: str, index: int) -> None:
    stream = TCP[name]["streams"][index]
    with pytest.raises(CryptoError) as refused:
        read(name, bytes.fromhex(stream["dialer_sent_hex"]), dialer=True)
    assert error_text(refused.value) == stream["listener_sent"]["header"]["Error"]


@pytest.mark.parametrize(("name", "index"), UNEXPECTED)
def test_a_captured_dead_message_on_a_stream_is_refused_where_the_listener_was_silent(name: str, index: int) -> None:
    stream = TCP[name]["streams"][index]
    reader = StreamReader(WireConfig(), None, expect_label=True)
    with pytest.raises(WireError, match="type 5 on a stream"):
        reader.feed(bytes.fromhex(stream["dialer_sent_hex"]))
    assert reader.kind == 5
    assert not stream["listener_sent_hex"]


def test_the_listener_answered_an_unknown_key_with_an_error_under_its_own() -> None:
    stream = TCP["enc"]["streams"][4]
    outdated = Keyring([bytes.fromhex(stream["listener_sent"]["key"])], lambda: bytes(12))
    reader = StreamReader(WireConfig(), outdated, expect_label=True)
    with pytest.raises(CryptoError) as refused:
        reader.feed(bytes.fromhex(stream["dialer_sent_hex"]))
    message, _ = read("enc", bytes.fromhex(stream["listener_sent_hex"]), dialer=False)
    assert message == ErrorReply(error_text(refused.value))
