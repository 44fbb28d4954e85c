"""PacketCodec: labels, checksums, verification switches, invalid parts and invalid packets."""

import pytest

from moot.gossip.address import Address
from moot.gossip.config import WireConfig
from moot.gossip.errors import CryptoError, LimitExceeded, WireError
from moot.gossip.messages.swim import Ack, IndirectPing, Nack, PacketMessage, Ping, User, short_ping
from moot.gossip.wire.codec import encode, size_of
from moot.gossip.wire.packet import PacketCodec, compound
from tests.support.wire import BLUE, ring

PING = Ping(1, "moot")
NACK = Nack(2)


def codec(config: WireConfig | None = None, *keys: bytes) -> PacketCodec:
    return PacketCodec(config or WireConfig(), ring(*keys) if keys else None)


@pytest.mark.parametrize(
    ("packet", "messages", "errors"),
    [
        (compound(encode(PING), b"", b"\x08", encode(NACK)), [PING, NACK], ["empty"] * 2),
        (compound(b"\x00\xc1", encode(NACK)), [NACK], ["malformed"]),
        (compound(b"\x63", b"\x06\x80", b"\x0d\x80", b"\x0c\0\0\0\0" + encode(PING)), [], ["unsupported"] * 4),
        (compound(encode(PING), encode(NACK))[:-1], [PING], ["truncated"]),
        (compound(encode(PING)) + b"rest", [PING], []),
        (compound(), [], []),
    ],
)
def test_an_invalid_part_does_not_affect_the_others(packet: bytes, messages: list[object], errors: list[str]) -> None:
    decoded = codec().decode(packet)
    assert (decoded.messages, [error.kind for error in decoded.errors]) == (messages, errors)


def test_pings_that_are_shorter_than_their_response_are_refused() -> None:
    for short in (
        b"\0\x92\x01\xa1a",
        b"\0\x81\xa4Node\xa1a",
        encode(Ping(1, "a")),
        b"\x01\x95\x01\xa4\x0a\0\0\x01\x01\xa1a\xc2",
        b"\x01\x95\x01\xa4\x0a\0\0\x01\x01\xa1a\xc3" + bytes(22),  # long enough for the ping, not for the nack
    ):
        with pytest.raises(WireError, match="shorter than its response"):
            codec().decode(short)
    at = Address(bytes((10, 0, 0, 1)), 7946)
    for request in (short_ping(1, "a"), Ping(1, "abc"), Ping(1, "a", at, "b"), IndirectPing(1, at, "a", False)):
        assert codec().decode(encode(request)).errors == []
    assert size_of(short_ping(0xFFFF_FFFF, "")) >= size_of(Ack(0xFFFF_FFFF))


def test_more_than_255_messages_take_several_packets() -> None:
    messages: list[PacketMessage] = [Nack(seq) for seq in range(600)]
    packets = codec().encode_all(messages, True)
    assert [len(codec().decode(packet).messages) for packet in packets] == [255, 255, 90]
    with pytest.raises(LimitExceeded, match="256 messages"):
        codec().encode(messages[:256], False)


def test_a_message_of_64_kib_cannot_be_part_of_a_compound() -> None:
    large = User(b"\xee" * 0x10000)
    assert len(codec().encode([large], False)) == 0x10001
    with pytest.raises(LimitExceeded, match="65537 bytes in a compound"):
        codec().encode([large, PING], False)


@pytest.mark.parametrize(
    ("receiver", "packets", "error"),
    [
        (codec(), [b"\x07", b"\x07\x02\x00\x01\x00", b"\x07\xff" + bytes(509)], "with a truncated header"),
        (codec(), [codec().encode([PING], True)[:-1] + b"x"], "checksum does not match"),
        (codec(), [b"\x0c\0\0\0"], "unsupported: message type 12"),
        (codec(), [b"\x09\x82\xa4Algo\x01\xa3Buf\xa0"], "other than LZW"),
        (codec(), [b"", b"\x0c\0\0\0\0"], "empty"),
        (codec(None, bytes(16)), [ring(bytes(16)).encrypt(b"")], "empty"),
        (codec(), [label + encode(PING) for label in (b"\xf4\x04blue", b"\xf4\x00")], "label"),
        (codec(BLUE), [label + encode(PING) for label in (b"", b"\xf4\x03red", b"\xf4\x05blue")], "does not match"),
        (codec(BLUE), [b"\xf4", b"\xf4\x04blu", b"\xf4\x00"], "header without its label"),
    ],
)
def test_an_invalid_packet_is_dropped(receiver: PacketCodec, packets: list[bytes], error: str) -> None:
    for packet in packets:
        with pytest.raises(WireError, match=error):
            receiver.decode(packet)


def test_without_the_label_check_the_label_still_authenticates() -> None:
    key = bytes(16)
    lenient = codec(WireConfig(verify_label=False), key)
    sent = codec(BLUE, key).encode([PING], False)
    assert lenient.decode(sent).messages == [PING]
    for other in (b"", b"\xf4\x03red"):
        with pytest.raises(CryptoError):
            lenient.decode(other + sent.removeprefix(b"\xf4\x04blue"))


def test_a_plain_packet_is_dropped_only_if_encryption_is_required() -> None:
    key, plain = bytes(16), encode(PING)
    with pytest.raises(CryptoError):
        codec(None, key).decode(plain)
    lenient = codec(WireConfig(verify_incoming=False, verify_outgoing=False), key)
    assert lenient.decode(plain).messages == [PING]
    assert lenient.decode(codec(None, key).encode([PING], False)).messages == [PING]
    assert lenient.encode([PING], False) == plain
