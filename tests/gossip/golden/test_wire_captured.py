"""Packets and streams that real agents exchanged, plain, compressed, encrypted, of both generations."""

from collections.abc import Iterator
from typing import Any

import pytest

from moot.gossip.config import WireConfig
from moot.gossip.errors import CryptoError, WireError
from moot.gossip.messages.serf import Coordinate, Query, Relay
from moot.gossip.messages.swim import Ack, PacketMessage, PushPull, User
from moot.gossip.wire.keyring import Keyring
from moot.gossip.wire.packet import PacketCodec
from moot.gossip.wire.serf_codec import decode_coordinate, decode_serf, encode_coordinate
from moot.gossip.wire.stream import StreamReader, error_text, frame
from tests.gossip.golden.wire_vectors import assert_same, describe
from tests.support.vectors import load
from tests.support.wire import PLAIN, read, ring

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
"""A dead message, which is invalid on a stream."""
READABLE = [side for side in SIDES if side[2] == "listener" or side[:2] not in UNREADABLE + UNEXPECTED]


OTHER_FORMS = (b"\xacUserStateLen\xd1", b"\xa4Port\xd1", b"\xa4Addr\xc4")
"""Encodings that moot accepts but never writes: signed integers, and byte strings as bin."""


def keyring(scenario: dict[str, Any], nonce: bytes = bytes(12), first: str = "") -> Keyring | None:
    keys = [bytes.fromhex(key) for key in (first, *scenario["keys_hex"]) if key]
    return ring(*keys, nonce=nonce) if keys else None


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
    data, recorded = bytes.fromhex(packet["hex"]), packet["decoded"]
    keys = keyring(UDP[name], nonce=data[1:13], first=recorded.get("key", ""))
    codec = PacketCodec(WireConfig(compress=name in ("comp", "enc")), keys)
    decoded = PacketCodec(PLAIN, keyring(UDP[name])).decode(data)
    assert not decoded.errors
    messages = decoded.messages
    for part, message in zip(recorded_parts(recorded["message"]), messages, strict=True):
        assert_recorded(part, message)
    fresh = [User(message.body) if isinstance(message, User) else message for message in messages]
    bodies = [message.body for message in messages if isinstance(message, User)]
    encoded = codec.encode(fresh, crc="crc32" in recorded)
    if name == "new" and any(isinstance(body, Query | Relay) for body in bodies):
        # Unlike moot, the newer library encodes some fields of these messages as signed integers.
        assert encoded != data
        again = codec.decode(encoded).messages
        assert [describe(message) for message in again] == [describe(message) for message in messages]
    else:
        assert encoded == data
    # received messages are forwarded unchanged
    assert codec.encode(messages, crc="crc32" in recorded) == data


@pytest.mark.parametrize(("name", "index", "side"), READABLE)
def test_a_captured_stream_is_decoded_and_encoded(name: str, index: int, side: str) -> None:
    stream = TCP[name]["streams"][index]
    recorded, data = stream[f"{side}_sent"], bytes.fromhex(stream[f"{side}_sent_hex"])
    message = read(data, PLAIN, keyring(TCP[name]), dialer=side == "dialer")
    assert_same(recorded["header"], describe(message))
    if isinstance(message, PushPull):
        for wanted, member in zip(recorded["nodes"], message.members, strict=True):
            assert_same(wanted, describe(member))
        assert_same(recorded["user_state"]["body"], describe(message.state))
    keys = keyring(TCP[name], nonce=data[6:18], first=recorded.get("key", ""))
    encoded = frame(message, WireConfig(compress=recorded.get("compressed", False)), keys, dialer=side == "dialer")
    if any(form in data for form in OTHER_FORMS):
        assert encoded != data
        assert read(encoded, PLAIN, keys, dialer=side == "dialer") == message
    else:
        assert encoded == data


@pytest.mark.parametrize(("name", "index"), [*UNREADABLE, ("enc", 4)])
def test_a_captured_stream_without_its_key_gets_the_error_text_of_the_real_listener(name: str, index: int) -> None:
    stream = TCP[name]["streams"][index]
    keys = keyring({"keys_hex": []}, first=stream["listener_sent"].get("key", ""))
    with pytest.raises(CryptoError) as refused:
        read(bytes.fromhex(stream["dialer_sent_hex"]), PLAIN, keys)
    assert error_text(refused.value) == stream["listener_sent"]["header"]["Error"]


@pytest.mark.parametrize(("name", "index"), UNEXPECTED)
def test_a_captured_dead_message_on_a_stream_is_refused_where_the_listener_was_silent(name: str, index: int) -> None:
    stream = TCP[name]["streams"][index]
    reader = StreamReader(WireConfig(), None, expect_label=True)
    with pytest.raises(WireError, match="type 5 on a stream"):
        reader.feed(bytes.fromhex(stream["dialer_sent_hex"]))
    assert reader.kind == 5
    assert not stream["listener_sent_hex"]
