"""Properties of single messages, tags, filters and coordinates."""

from contextlib import suppress

import msgpack
import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from moot.common.errors import ConfigError
from moot.gossip.errors import WireError
from moot.gossip.messages.serf import SerfMessage
from moot.gossip.messages.swim import ErrorReply, PacketMessage, User
from moot.gossip.serf.members import decode_tags, encode_tags
from moot.gossip.wire.codec import LAYOUTS, decode, encode, size_of
from moot.gossip.wire.pack import as_fields, pack, unpack
from moot.gossip.wire.serf_codec import decode_coordinate, decode_filter, encode_filter, encode_serf
from tests.gossip.wire import strategies as wire
from tests.support.serf import decode_any_serf


@pytest.mark.slow
@given(wire.packet_messages)
def test_a_message_survives_a_round_trip(message: PacketMessage) -> None:
    assert decode(encode(message)) == message
    assert size_of(User(message.body) if isinstance(message, User) else message) == len(encode(message))


@given(wire.messages_of_swim | st.builds(ErrorReply, wire.texts))
def test_a_structure_has_its_keys_sorted_and_may_come_as_an_array(message: PacketMessage | ErrorReply) -> None:
    data = encode(message)
    fields = as_fields(unpack(data[1:]), ())
    assert list(fields) == sorted(fields)
    assert set(fields) <= set(LAYOUTS[data[0]].keys)
    kind = data[:1]
    assert decode(kind + pack([fields.get(key) for key in LAYOUTS[data[0]].keys])) == message
    assert decode(kind + pack([*(fields.get(key) for key in LAYOUTS[data[0]].keys), "surplus"])) == message


@given(wire.messages_of_swim, st.binary(max_size=5))
def test_the_encoding_of_newer_peers_is_accepted(message: PacketMessage, rest: bytes) -> None:
    data = encode(message)
    fields = {key: value for key, value in as_fields(unpack(data[1:]), ()).items() if value}
    unsorted = {b"Unknown": [1, {"of": None}], **dict(reversed(fields.items()))}
    with_bin = msgpack.packb(unsorted, use_bin_type=True, unicode_errors="surrogateescape")
    # bytes keys become bin too, which the newer library reads as well
    assert decode(data[:1] + with_bin + rest) == message


@given(st.binary())
@example(b"\x00" + b"\x91" * 5000)
@example(b"\x02\x82\xa7Payload\xdd\xff\xff\xff\xff")
@example(b"\x05\xc7\x0c\xff" + b"\xff" * 12)
def test_any_bytes_are_a_message_or_a_wire_error(data: bytes) -> None:
    try:
        message = decode(data)
    except WireError:
        return
    # every accepted message can be forwarded
    again = decode(encode(message))
    assert again == message or isinstance(message, User)


@pytest.mark.slow
@given(wire.messages_of_serf, st.data())
def test_a_damaged_serf_message_is_another_one_or_a_wire_error(message: SerfMessage, data: st.DataObject) -> None:
    encoded = bytearray(encode_serf(message))
    index = data.draw(st.integers(0, len(encoded) - 1))
    encoded[index] = data.draw(wire.u8s)
    cut = data.draw(st.integers(1, len(encoded)))
    with suppress(WireError):
        decode_any_serf(bytes(encoded[:cut]))


@given(wire.tags)
def test_tags_survive_a_round_trip(tags: dict[str, str]) -> None:
    encoded = b"\xff" + pack(dict(sorted(tags.items())))
    if len(encoded) > 512:
        with pytest.raises(ConfigError, match=r"^Encoded length of tags exceeds limit of 512 bytes$"):
            encode_tags(tags)
    else:
        assert encode_tags(dict(reversed(tags.items()))) == encoded
    assert decode_tags(encoded) == tags


@given(st.binary(max_size=600))
def test_any_meta_has_immutable_tags(meta: bytes) -> None:
    for data in (meta, b"\xff" + meta):
        tags = decode_tags(data)
        assert all(isinstance(part, str) for pair in tags.items() for part in pair)
        with pytest.raises(TypeError):
            tags["role"] = "other"  # type: ignore[index]  # the error under test


@given(st.binary())
def test_any_bytes_are_a_serf_message_a_filter_or_a_wire_error(data: bytes) -> None:
    for kind in range(12):
        with suppress(WireError):
            decode_any_serf(bytes((kind,)) + data)
    with suppress(WireError):
        found = decode_filter(data)
        assert decode_filter(encode_filter(found)) == found


@given(st.binary(), st.lists(st.floats() | wire.u64s, max_size=9), st.floats())
def test_any_ack_payload_is_a_finite_coordinate_or_none(data: bytes, vec: list[float], height: float) -> None:
    shaped = b"\x01" + pack({"Vec": vec, "Height": height})
    for payload in (data, b"\x01" + data, shaped):
        found = decode_coordinate(payload)
        if found is not None:
            assert len(found.vec) == 8
            parts = (*found.vec, found.error, found.adjustment, found.height)
            assert all(abs(part) < float("inf") for part in parts)
