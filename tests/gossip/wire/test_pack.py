"""Field readers, the cursor, and Serf's state in a push/pull."""

from collections.abc import Callable

import pytest

from moot.gossip.errors import LimitExceeded, WireError
from moot.gossip.messages.serf import ConflictResponse, EventSlot, SerfPushPull
from moot.gossip.wire.limits import EVENT_SLOT_MAX, SLOT_EVENTS_MAX
from moot.gossip.wire.pack import (
    OBJECT_MAX,
    SLICE_BYTES,
    Cursor,
    DecodeCache,
    Fields,
    Slices,
    flag,
    i64,
    octets,
    pack,
    run_slices,
    text,
    u8,
    u16,
    u32,
    u64,
    unpack,
    unpack_first,
)
from tests.support.serf import decode_any_serf

Reader = Callable[[Fields, bytes], object]

SEVENS = [
    *(b"\x07", b"\xcc\x07", b"\xcd\x00\x07", b"\xce\x00\x00\x00\x07", b"\xcf" + b"\0" * 7 + b"\x07"),
    *(b"\xd0\x07", b"\xd1\x00\x07", b"\xd2\x00\x00\x00\x07", b"\xd3" + b"\0" * 7 + b"\x07"),
]
ACCEPTED: list[tuple[Reader, bytes, object]] = [
    *[(u32, form, 7) for form in SEVENS],
    (u8, b"\xcc\xff", 255),
    (u16, b"\xcd\xff\xff", 65_535),
    (u64, b"\xcf" + b"\xff" * 8, (1 << 64) - 1),
    (i64, b"\xd3\x80" + b"\0" * 7, -(1 << 63)),
    (flag, b"\x00", False),
    (flag, b"\x01", True),
    (flag, b"\xc3", True),
    *[(octets, form, b"ab") for form in (b"\xa2ab", b"\xd9\x02ab", b"\xda\x00\x02ab", b"\xdb\0\0\0\x02ab")],
    *[(octets, form, b"ab") for form in (b"\xc4\x02ab", b"\xc5\x00\x02ab", b"\xc6\0\0\0\x02ab", b"\x92\x61\x62")],
    *[(text, form, "ab") for form in (b"\xa2ab", b"\xd9\x02ab", b"\xc4\x02ab")],
    (text, b"\xa1\xff", "\udcff"),
]

REFUSED: list[tuple[Reader, bytes]] = [
    (u8, b"\xcd\x01\x00"),
    (u16, b"\xce\x00\x01\x00\x00"),
    (u32, b"\xff"),
    (u32, b"\xcf\x00\x00\x00\x01\x00\x00\x00\x00"),
    (u32, b"\xc3"),
    (u32, b"\xcb" + b"\0" * 8),
    (i64, b"\xcf" + b"\xff" * 8),
    (i64, b"\xa1x"),
    (flag, b"\x02"),
    (flag, b"\xa1x"),
    (octets, b"\x91\xcd\x01\x00"),
    (octets, b"\x91\xc3"),
    (octets, b"\x05"),
    (text, b"\x05"),
    (text, b"\x91\x61"),
]


@pytest.mark.parametrize(("read", "encoded", "value"), ACCEPTED)
def test_every_encoding_of_a_value_is_accepted(read: Reader, encoded: bytes, value: object) -> None:
    found = read({b"K": unpack(encoded)}, b"K")
    assert found == value
    assert type(found) is type(value)


@pytest.mark.parametrize(("read", "encoded"), REFUSED)
def test_a_value_of_the_wrong_type_or_range_is_refused(read: Reader, encoded: bytes) -> None:
    with pytest.raises(WireError, match="field"):
        read({b"K": unpack(encoded)}, b"K")


@pytest.mark.parametrize(("read", "zero"), [(u32, 0), (i64, 0), (flag, False), (octets, b""), (text, "")])
def test_nil_and_absence_are_zero(read: Reader, zero: object) -> None:
    assert read({}, b"K") == zero
    assert read({b"K": None}, b"K") == zero


def test_the_first_object_is_separated_from_the_rest() -> None:
    assert unpack(b"\x01\x02") == 1
    assert unpack_first(b"\x01\x02") == (1, b"\x02")
    assert unpack_first(b"\x01") == (1, b"")
    for broken in (b"", b"\xc1", b"\x92\x01", b"\x81\x01\x01", b"\xd4\xff\x00"):
        with pytest.raises(WireError, match="malformed"):
            unpack(broken)
        with pytest.raises(WireError, match="malformed"):
            unpack_first(broken)


@pytest.mark.parametrize("cut", [1, 7, 999, SLICE_BYTES, 3 * SLICE_BYTES])
def test_a_cursor_reads_the_same_however_its_input_is_split(cut: int) -> None:
    largest, long = b"x" * (OBJECT_MAX - 3), bytes(range(256)) * (SLICE_BYTES // 128)
    data = pack([1, b"abc"]) + pack(largest) + 2 * pack(long) + long + pack(largest + b"x")
    pieces = (data[start : start + cut] for start in range(0, len(data), cut))
    cursor = Cursor(waits=True)

    def read() -> Slices[None]:
        assert (yield from cursor.value()) == [1, b"abc"]
        assert (yield from cursor.value()) == largest
        assert (yield from cursor.byte_string()) == long
        yield from cursor.skip()
        assert (yield from cursor.take(len(long))) == long
        with pytest.raises(LimitExceeded, match=f"above {OBJECT_MAX} bytes"):
            yield from cursor.value()

    for _ in read():
        if cursor.needs_data:
            cursor.feed(next(pieces))


def test_a_cursor_checks_counts_against_the_remaining_input() -> None:
    assert run_slices(Cursor(b"\xc0").length(3, pairs=True)) == 0
    for data, pairs, error in (
        (b"\xdc\x00\x03\x01\x01", False, "too short for the 3 values"),
        (b"\x94\x01\x01\x01\x01", False, "more than 3"),
        (b"\x91\x01", True, "array instead of map"),
        (b"\x81\xa1a\x01", False, "map instead of array"),
        (b"\x05", False, "int instead of map or array"),
    ):
        with pytest.raises(WireError, match=error):
            run_slices(Cursor(data).length(3, pairs=pairs))


def test_the_state_of_serf_may_come_as_an_array_and_with_unknown_fields() -> None:
    slot = {"LTime": 2, "Events": [{"Name": "deploy", "Payload": b"v1"}]}
    expected = SerfPushPull(7, {"a": 6}, ["b"], 3, [None, EventSlot(2, [("deploy", b"v1")])], 4)
    as_array = pack([7, {"a": 6}, ["b"], 3, [None, slot], 4, {"surplus": [1]}])
    assert decode_any_serf(b"\x02" + as_array) == expected
    names = ("LTime", "StatusLTimes", "LeftMembers", "EventLTime", "Events", "QueryLTime", "Unknown")
    values: list[object] = [7, {"a": 6}, ["b"], 3, [None, [2, [["deploy", b"v1"]]]], 4, {"x": [1] * 5000}]
    assert decode_any_serf(b"\x02" + pack(dict(zip(names, values, strict=True)))) == expected
    assert decode_any_serf(b"\x02\xc0") == SerfPushPull(0, {}, [], 0, [], 0)


@pytest.mark.parametrize(
    "body",
    [
        {"LTime": "x"},
        {"StatusLTimes": [1]},
        {"StatusLTimes": {"a": -1}},
        {"LeftMembers": [5]},
        {"LeftMembers": {"a": 1}},
        {"Events": {"a": 1}},
        {"Events": 5},
        [1, 2],
        "text",
    ],
)
def test_a_state_with_a_wrong_field_is_refused_whole(body: object) -> None:
    with pytest.raises(WireError):
        decode_any_serf(b"\x02" + pack(body))


@pytest.mark.parametrize(
    "bad",
    [
        5,
        {"LTime": -1},
        {"Events": [{"Payload": 5}]},
        {"LTime": 3, "Events": [{"Name": str(number)} for number in range(SLOT_EVENTS_MAX + 1)]},
        {"LTime": 3, "Events": [{"Name": "x", "Payload": bytes(EVENT_SLOT_MAX)}]},
    ],
)
def test_an_event_slot_that_cannot_be_read_is_left_out_and_reported_once(bad: object) -> None:
    good = {"LTime": 2, "Events": [{"Name": "deploy", "Payload": b"v1"}]}
    faults: list[WireError] = []
    body = {"EventLTime": 9, "Events": [bad, good, bad, None], "LTime": 7, "StatusLTimes": {"a": 6}}
    state = decode_any_serf(b"\x02" + pack(body), faults)
    assert state == SerfPushPull(7, {"a": 6}, [], 9, [EventSlot(2, [("deploy", b"v1")]), None], 0)
    assert len(faults) == 1


def test_a_conflict_member_whose_tags_are_not_a_map_is_refused() -> None:
    with pytest.raises(WireError, match="tags"):
        decode_any_serf(b"\x06" + pack({"Name": "a", "Tags": [1]}))
    found = decode_any_serf(b"\x06" + pack({"Name": "a", "Tags": None}))
    assert isinstance(found, ConflictResponse)
    assert found.member is not None
    assert found.member.tags == {}


def test_the_cache_is_limited_in_bytes() -> None:
    cache = DecodeCache(bytearray, 100_000)
    for number in range(200):
        data = bytes([number]) * 1000
        assert cache[data] == data
        assert sum(len(key) + len(value) for key, value in cache.items()) < 100_000
    assert cache[data] is cache[data]
