"""Single messages, compared with the bytes of the Go libraries."""

import re
from typing import Any

import pytest

from moot.gossip.messages.serf import Coordinate, NodeFilter, Relay, TagFilter
from moot.gossip.messages.swim import User
from moot.gossip.serf.members import decode_tags, encode_tags
from moot.gossip.wire.codec import decode, encode
from moot.gossip.wire.serf_codec import (
    decode_coordinate,
    decode_filter,
    encode_coordinate,
    encode_filter,
    encode_serf,
)
from tests.gossip.golden.wire_vectors import assert_same, describe, vectors
from tests.support.serf import decode_any_serf

MEMBERLIST = vectors("memberlist_messages")
SERF = vectors("serf_messages")

SINGLE = [name for name in MEMBERLIST if not re.search("^(compound|compressed|crc)|header", name)]
"""The other vectors are layers and headers, which the tests of whole packets and streams cover."""

REENCODED_DIFFERENTLY = {
    "ack_empty_payload": "moot sends nil instead of an empty payload",
    "push_pull_left_member": "moot sends an empty Events array instead of nil",
}
"""Vectors that moot encodes in an equivalent form, and the difference."""

TAGS = [name for name in SERF if name.startswith("tags")]
FILTERS = [name for name in SERF if name.startswith("filter")]
PAYLOADS = [name for name in SERF if name.startswith("ping_payload")]
SERF_SINGLE = sorted(SERF.keys() - set(TAGS) - set(FILTERS) - set(PAYLOADS))


def both(vector: dict[str, Any]) -> list[bytes]:
    """The old library's bytes, and the new one's where they differ."""
    new = vector["hex_go_msgpack_v2"]
    return [bytes.fromhex(vector["hex"])] + ([bytes.fromhex(new)] if new != "same" else [])


@pytest.mark.parametrize("name", SINGLE + SERF_SINGLE)
def test_a_message_of_the_real_library_is_decoded_and_encoded(name: str) -> None:
    vector = (MEMBERLIST | SERF)[name]
    read = decode_any_serf if name in SERF else decode
    for data in both(vector):
        message: Any = read(data)
        assert data[0] == vector["decoded"]["type"]
        if isinstance(message, User):
            assert message.raw == bytes.fromhex(vector["decoded"]["body_hex"])
        else:
            assert_same(vector["decoded"], describe(message))
        if isinstance(message, Relay):
            assert message.inner == bytes.fromhex(SERF["query_response"]["hex"])
        encoded = encode_serf(message) if name in SERF else encode(message)
        assert read(encoded) == message
        # moot always writes signed integers as the older library does.
        assert (encoded.hex() != vector["hex"]) is (name in REENCODED_DIFFERENTLY)


@pytest.mark.parametrize("name", FILTERS)
def test_a_query_filter_is_decoded_and_encoded(name: str) -> None:
    data, recorded = bytes.fromhex(SERF[name]["hex"]), SERF[name]["decoded"]
    found = decode_filter(data)
    wanted = (
        TagFilter(recorded["Tag"], recorded["Expr"]) if recorded["filter_type"] else NodeFilter(recorded["nodes"])
    )
    assert found == wanted
    assert encode_filter(found) == data


@pytest.mark.parametrize("name", TAGS)
def test_tags_are_decoded_and_encoded(name: str) -> None:
    for data in both(SERF[name]):
        tags = SERF[name]["decoded"]["tags"] or {}
        found = decode_tags(data)
        assert found == tags
        if data != b"\xff\xc0" and name != "tags_legacy_role":
            assert encode_tags(found) == data


@pytest.mark.parametrize("name", PAYLOADS)
def test_a_coordinate_is_decoded_and_encoded(name: str) -> None:
    data, recorded = bytes.fromhex(SERF[name]["hex"]), SERF[name]["decoded"]
    found = decode_coordinate(data)
    assert found == Coordinate(recorded["Vec"], recorded["Error"], recorded["Adjustment"], recorded["Height"])
    assert encode_coordinate(found) == data
