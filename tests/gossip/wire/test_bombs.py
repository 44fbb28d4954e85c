"""Small inputs that demand much memory or work are refused early."""

from contextlib import suppress
from random import Random

import pytest
from msgpack import ExtType

from moot.gossip.address import Address
from moot.gossip.config import WireConfig
from moot.gossip.errors import LimitExceeded, WireError
from moot.gossip.messages.serf import Query, Relay, SerfPushPull
from moot.gossip.messages.swim import IndirectPing, PushPull, StreamMessage, User, short_ping
from moot.gossip.wire import limits, lzw
from moot.gossip.wire.codec import encode
from moot.gossip.wire.limits import (
    DEPTH_MAX,
    NODES_MAX,
    PACKET_ERRORS_MAX,
    PACKET_MAX,
    PARTS_MAX,
    REQUESTS_MAX,
    STREAM_ERRORS_MAX,
    STREAM_FRAMING_MAX,
    STREAM_MAX,
)
from moot.gossip.wire.pack import SLICE_BYTES, Cursor, pack, run_slices
from moot.gossip.wire.packet import DecodedPacket, PacketCodec, compound, compressed, gossip_cache
from moot.gossip.wire.serf_codec import decode_coordinate, decode_filter, decode_serf, read_state
from moot.gossip.wire.stream import StreamReader
from tests.support.counting import memory_below

MIB = 1 << 20
NODE = pack({"Name": "n", "Port": 1})
USER = b"\x08\xee"
"""The smallest user message."""


@pytest.fixture
def small_streams(monkeypatch: pytest.MonkeyPatch) -> None:
    """Limit streams to 2 MiB instead of 20."""
    monkeypatch.setattr(limits, "STREAM_MAX", 2 * MIB)


def decode(packet: bytes) -> DecodedPacket:
    return PacketCodec(WireConfig(), None).decode(packet)


def new_reader() -> StreamReader:
    return StreamReader(WireConfig(), None, expect_label=True)


def read(*pieces: bytes) -> tuple[StreamMessage | None, StreamReader]:
    reader = new_reader()
    message = None
    for piece in pieces:
        message = reader.feed(piece)
    return message, reader


def push_pull(nodes: int, state: int = 0) -> bytes:
    """The header of a push/pull."""
    return b"\x06" + pack({"Join": False, "Nodes": nodes, "UserStateLen": state})


HUGE_LENGTHS = [head + b"\xff\xff\xff\xff\x01" for head in (b"\xdd", b"\xdf", b"\xdb", b"\xc6", b"\xc9")]
NESTED = [b"\xdc\xff\xff", b"\xdc\x04\x00", b"\x91", b"\x81\xa1k", b"\xdd\x00\x00\x04\x00"]


@pytest.mark.parametrize("bomb", [*HUGE_LENGTHS, *(head * 20_000 for head in NESTED)], ids=lambda b: b[:5].hex())
def test_false_lengths_take_no_memory(bomb: bytes) -> None:
    with memory_below(12 * MIB):
        for body in (bomb, b"\x81\xa7Payload" + bomb, b"\x92\x01" + bomb):
            for kind in range(12):
                for decoder in (decode, decode_serf):
                    with suppress(WireError):
                        decoder(bytes((kind,)) + body)
            with suppress(WireError):
                decode_filter(b"\x00" + body)
            assert decode_coordinate(b"\x01" + body) is None
        for before in (b"\x00", b"\x06", b"\x08", b"\x09", push_pull(1), push_pull(1) + b"\x81\xa4Addr"):
            with suppress(WireError):
                read(before, bomb)


# packets


def test_a_packet_expands_to_16_kib_at_most() -> None:
    fits = USER + bytes(PACKET_MAX - 2)
    assert decode(compressed(fits)).messages
    with memory_below(2 * MIB), pytest.raises(LimitExceeded):
        decode(compressed(fits + b"\0"))


def test_a_packet_is_decompressed_only_once() -> None:
    part, junk = compressed(USER), b"\x09\xff"
    for parts in ([part] * 5, [USER, *[junk] * 5]):
        packet = decode(compound(*parts))
        assert len(packet.messages) == 1
        assert [error.kind for error in packet.errors[-4:]] == ["compress"] * 4
    with pytest.raises(LimitExceeded, match="compressed more than once"):
        decode(compressed(part))


def test_a_packet_has_a_limited_number_of_requests_errors_messages_and_layers() -> None:
    ping, indirect = encode(short_ping(1, "")), encode(IndirectPing(1, Address(bytes(4), 7946), "x", True))
    packet = decode(compressed(compound(*[ping, indirect] * 6, USER)))
    assert len(packet.messages) == REQUESTS_MAX + 1
    assert isinstance(packet.messages[-1], User)
    assert {error.kind for error in packet.errors} == {"requests"}

    for errors, messages in ((PACKET_ERRORS_MAX - 1, 2), (PACKET_ERRORS_MAX, 1), (253, 1)):
        packet = decode(compound(USER, *[b"\x63"] * errors, USER))
        assert len(packet.messages) == messages
        assert len(packet.errors) == min(errors, PACKET_ERRORS_MAX)

    full = compound(*[USER] * 255)
    assert len(decode(full).messages) == PARTS_MAX
    packet = decode(compound(*[full] * 16))
    assert len(packet.messages) == PARTS_MAX - 1
    assert {error.kind for error in packet.errors} == {"parts"}

    layers = USER
    for _ in range(DEPTH_MAX):
        layers = compound(layers)
    assert decode(layers).messages
    assert [error.kind for error in decode(compound(layers)).errors] == ["depth"]


@pytest.mark.parametrize("filler", [[], {}, ExtType(1, b"")])
def test_the_maps_and_arrays_of_a_whole_packet_are_limited(filler: object) -> None:
    single = b"\x02" + pack({"SeqNo": 1, "x": [[filler] * 60] * 60})
    for packet in (
        single,
        compressed(single),
        b"\x09" + pack({"Buf": lzw.compress(USER), "x": [[filler] * 60] * 60}),
    ):
        with pytest.raises(LimitExceeded, match="maps, arrays and extensions"):
            decode(packet)

    for kind in (b"\x02", b"\x03", b"\x08\x01"):  # an ack, and gossip of memberlist and of Serf
        parts = [kind + pack({"n": number, "x": [filler] * 30}) for number in range(100)]
        assert len(decode(compound(*parts[:2])).messages) == 2
        nested = compound(*(compound(*parts[start : start + 2]) for start in range(0, 100, 2)))
        for packet in (compound(*parts), nested, compressed(nested), compound(compressed(nested))):
            gossip_cache.clear()
            decoded = decode(packet)
            assert len(decoded.messages) <= 3
            assert {error.kind for error in decoded.errors} == {"count"}


def test_a_message_inside_a_payload_has_a_limit_of_its_own() -> None:
    for decoder in (decode_serf, decode_filter):
        with pytest.raises(LimitExceeded, match="maps, arrays and extensions"):
            decoder(b"\x01" + pack({"x": [[[]] * 60] * 60}))


def test_the_fullest_packets_of_serf_are_within_the_limit() -> None:
    at = Address(bytes(4), 7946)
    queries = [Query(1, number, at, "n", [b"\x00\x90"], 0, 0, 1, "q", b"") for number in range(255)]
    relays = [Relay(at, str(number), b"\x05\x80") for number in range(255)]
    for bodies in (queries, relays):
        parts = [encode(User(body)) for body in bodies]
        for packet, count in ((compound(*parts), 255), (compressed(compound(*parts[:120])), 120)):
            gossip_cache.clear()
            decoded = decode(packet)
            assert (len(decoded.messages), decoded.errors) == (count, [])


# compression


@pytest.mark.slow
def test_decompression_stops_at_its_limit() -> None:
    bomb = lzw.compress(bytes(MIB))
    with memory_below(3 * MIB), pytest.raises(LimitExceeded):
        lzw.decompress(bomb, MIB // 4)
    # literals only: a reference to each would take eight times the output
    junk = Random(1).randbytes(MIB // 4)
    encoded = lzw.compress(junk)
    with memory_below(2 * MIB):
        assert lzw.decompress(encoded, MIB // 4) == junk


@pytest.mark.parametrize("codes", [[lzw.CLEAR], [lzw.CLEAR, 65]], ids=["clears", "clears and literals"])
def test_the_table_is_not_cleared_more_often_than_by_a_real_sender(codes: list[int]) -> None:
    times = 20_000 // len(codes)
    bits = sum(code << 9 * number for number, code in enumerate([*codes * times, lzw.END]))
    with pytest.raises(WireError, match="too many clear codes"):
        lzw.decompress(bits.to_bytes(23_000, "little"), MIB)


@pytest.mark.slow
@pytest.mark.usefixtures("small_streams")
def test_the_size_of_a_decompressed_stream_is_limited() -> None:
    bomb = compressed(push_pull(0, 2 * MIB) + bytes(2 * MIB))
    with memory_below(6 * MIB), pytest.raises(LimitExceeded):  # table, output, and the last chunks
        read(bomb)
    with pytest.raises(LimitExceeded, match="values announced"):
        read(compressed(push_pull(NODES_MAX) + b"\x91\xa1x" * 200_000))
    for inner, kind in ((compressed(b"\x08"), 9), (b"\x0a\0\0\0\x20", 10)):
        with pytest.raises(WireError, match=f"message type {kind}"):
            read(compressed(inner))


# streams


@pytest.mark.parametrize(
    "header",
    [
        *(push_pull(count) for count in (-1, NODES_MAX + 1, 1 << 63)),
        *(push_pull(0, size) for size in (-1, STREAM_MAX + 1, 1 << 62)),
        *(b"\x08" + pack({"UserMsgLen": size}) for size in (-1, STREAM_MAX + 1, 1 << 62)),
        b"\x0a\xff\xff\xff\xff",
    ],
)
def test_a_message_that_is_too_long_is_refused_by_its_header(header: bytes) -> None:
    with memory_below(MIB), pytest.raises(WireError):
        read(header)


def test_a_large_object_is_refused_before_it_is_built() -> None:
    large = b"\x90"
    for _ in range(3):
        large = b"\xdc\x00\x40" + large * 64
    # a quarter of a million empty arrays would take 64 times their bytes
    for before in (b"\x06", b"\x09\x81\xa3Buf"):
        with memory_below(4 * MIB), pytest.raises(LimitExceeded, match="an object above"):
            read(before + large)
    with memory_below(4 * MIB):
        message, reader = read(push_pull(2) + b"\x81\xa4Addr" + large + NODE)
    assert isinstance(message, PushPull)
    assert len(message.members) == len(reader.errors) == 1


def test_small_pieces_of_a_long_stream_are_added_without_copying_it() -> None:
    reader = new_reader()
    for piece in (push_pull(0, STREAM_MAX), bytes(16 * MIB), b"\0"):
        assert reader.feed(piece) is None
    with memory_below(MIB):
        for _ in range(1000):
            assert reader.feed(b"\0") is None
    assert 16 * MIB <= reader.memory_used < STREAM_MAX


@pytest.mark.usefixtures("small_streams")
def test_a_stream_of_endless_members_is_refused_at_its_limit() -> None:
    reader = new_reader()
    assert reader.feed(push_pull(NODES_MAX)) is None
    piece = (NODE * 100 + b"\x82\xa4Name\xa1n\xa1x\xda\x80\x00" + bytes(0x8000)) * 10
    with memory_below(2 * MIB):
        for _ in range((2 * MIB + STREAM_FRAMING_MAX) // len(piece)):
            assert reader.feed(piece) is None
        with pytest.raises(LimitExceeded, match="stream"):
            reader.feed(piece)


def test_only_the_first_errors_of_a_stream_are_listed() -> None:
    message, reader = read(push_pull(3 * STREAM_ERRORS_MAX + 1) + b"\x80" * 3 * STREAM_ERRORS_MAX + NODE)
    assert isinstance(message, PushPull)
    assert len(message.members) == 1
    assert len(reader.errors) == STREAM_ERRORS_MAX


# Serf's state in a push/pull


@pytest.mark.slow
@pytest.mark.parametrize(
    "tail",
    [
        b"\xacStatusLTimes" + pack({f"{number:06}": 1 for number in range(0x30000)}),
        b"\xabLeftMembers\xdd\x00\x03\x00\x00" + b"\xa1x" * 0x30000,
        b"\xa6Events\xdc\x06\x00" + (b"\x92\x01\xdc\x00\x30" + b"\x90" * 48) * 0x600,
    ],
    ids=["ltimes", "left", "events"],
)
def test_a_large_state_is_read_in_slices_and_its_entries_are_counted(tail: bytes) -> None:
    errors: list[WireError] = []
    cursor = Cursor(b"\x02\x81" + tail)
    slices = [cursor.overhead for _ in read_state(cursor, errors.append)]
    assert not errors
    assert len(slices) >= len(tail) // SLICE_BYTES
    assert slices == sorted(slices)
    assert slices[-1] > 0x10000 * 150


@pytest.mark.parametrize(
    "tail",
    [
        b"\xacStatusLTimes\xdf\x00\x10\x00\x01",
        b"\xacStatusLTimes\xdf\x00\x0f\x00\x00\xa1a\x01",
        b"\xabLeftMembers\xdd\xff\xff\xff\xff",
        b"\xabLeftMembers\xdc\xff\xff\xa0",
        b"\xa6Events\xdd\x00\x01\x00\x01",
        b"\xa6Events\xdc\xff\xff\xc0",
        b"\xa6Events\x91\x81\xa6Events\xdd\xff\xff\xff\xff",
        b"\xa6Events\x91\x91" + b"\xdc\x04\x00" * 2000,
        b"\xa7Unknown" + b"\xdc\xff\xff" * 2000,
    ],
)
def test_a_state_with_false_lengths_is_left_out(tail: bytes) -> None:
    body = b"\x02\x82\xa5LTime\x01" + tail
    with memory_below(12 * MIB), pytest.raises(WireError):
        run_slices(read_state(Cursor(body), lambda error: None))
    message, reader = read(push_pull(1, len(body)) + NODE + body)
    assert isinstance(message, PushPull)
    assert message.state is None
    assert len(message.members) == len(reader.errors) == 1


@pytest.mark.parametrize("length", [1025, 100_000])
@pytest.mark.parametrize("is_compressed", [False, True], ids=["plain", "compressed"])
def test_only_entries_with_overlong_names_are_left_out(length: int, is_compressed: bool) -> None:
    # a real agent lists such a name, and sends it in each push/pull
    names = [*(f"{number:0{length}}" for number in range(3)), "n"]
    times = {"EventLTime": 1, "QueryLTime": 1, "LTime": 7}
    state = {**times, "LeftMembers": names, "StatusLTimes": dict.fromkeys(names, 5)}
    body = b"\x02" + pack(state)
    data = push_pull(4, len(body)) + b"".join(pack({"Name": name, "Port": 1}) for name in names) + body
    if is_compressed:
        data = compressed(data)
    message, reader = read(*(data[at : at + 50_000] for at in range(0, len(data), 50_000)))
    assert isinstance(message, PushPull)
    assert [member.name for member in message.members] == ["n"]
    assert message.state == SerfPushPull(7, {"n": 5}, ["n"], 1, [], 1)
    assert len(reader.errors) == 9
