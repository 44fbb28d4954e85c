"""The most expensive input takes little more time than an ordinary one of the same size."""

import gc
import time
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from math import inf

import pytest

from moot.gossip.address import Address
from moot.gossip.config import WireConfig
from moot.gossip.errors import CryptoError, WireError
from moot.gossip.messages.serf import Query, TagFilter
from moot.gossip.messages.swim import Alive, PushPull
from moot.gossip.serf.members import decode_tags
from moot.gossip.wire.codec import encode
from moot.gossip.wire.keyring import Keyring
from moot.gossip.wire.limits import FILTER_NAMES_MAX, KEYS_MAX, PACKET_MAX, STREAM_MAX
from moot.gossip.wire.pack import pack
from moot.gossip.wire.packet import PacketCodec, compound, compressed, gossip_cache
from moot.gossip.wire.serf_codec import decode_coordinate, decode_filter, decode_serf, encode_filter
from moot.gossip.wire.stream import StreamReader, frame, member_cache
from tests.support.serf import SerfDriver
from tests.support.swim import member

pytestmark = pytest.mark.slow
WIRE = WireConfig()
RUNS = 3
RATIO = 25
"""The most expensive packets take up to 8 times as long as ordinary ones, and steps of a stream up to 11 times.
Without limits it was 100 to 10,000 times.
"""


def best(work: Callable[[], float | None], limit: float = 0.0) -> float:
    """The least CPU time, or result, of several runs of `work`. One run below `limit` is enough."""
    least = inf
    gc.disable()  # the cost of a collection depends on the other tests in this process
    try:
        for _ in range(RUNS):
            before = time.process_time()
            result = work()
            least = min(least, time.process_time() - before if result is None else result)
            if least < limit:
                break
    finally:
        gc.enable()
    return least


def assert_cheap(work: Callable[[], float | None], ordinary: float, *about: object) -> None:
    limit = RATIO * ordinary
    assert best(work, limit) < limit, about


def nested(levels: int) -> bytes:
    """Complete nested arrays of 64 elements each."""
    data = b"\x90"
    for _ in range(levels):
        data = b"\xdc\x00\x40" + data * 64
    return data


FILLERS = {
    "nothing": b"",
    "no msgpack": b"\xc1",
    "open arrays": b"\xdc\x04\x00" * 1100,
    "open short arrays": b"\xdc\x00\x40" * 1100,
    "open tiny arrays": b"\x9f" * 1100,
    "open maps": b"\x81\xa0" * 1100,
    "empty arrays": nested(2),
    "many empty arrays": nested(2) * 64,
    "many fields": b"\xde\x04\x00" + b"".join(b"\xa2%c%c\xc0" % (n >> 5 | 64, n & 31 | 64) for n in range(1024)),
    "event slots": b"\xdc\xff\xff" + b"\xc0" * 0xFFFF,
}
BEFORE = (b"", b"\x81\xa1x", b"\x82\xa5SeqNo\x01\xa1x", b"\x81\xa7Payload", b"\x81\xa6Events", b"\x81\xa7Filters")
"""Data before a filler: nothing, or a structure with an unknown or known field."""


def repeated(part: bytes) -> bytes:
    """A packet with as many copies as fit, at least one."""
    count = max(1, min(255, (PACKET_MAX - 600) // (len(part) + 2)))
    return compound(*[part[: PACKET_MAX - 4]] * count)


def decoding(packet: bytes) -> Callable[[], None]:
    codec = PacketCodec(WIRE, None)

    def run() -> None:
        gossip_cache.clear()
        with suppress(WireError):
            codec.decode(packet)

    return run


@pytest.fixture(scope="module")
def ordinary() -> float:
    """The time to decode the largest packet of alive messages."""
    messages = [encode(Alive(member(f"member-{number}", meta=bytes(50)))) for number in range(130)]
    return best(decoding(compressed(compound(*messages))))


@pytest.mark.parametrize("filler", FILLERS)
def test_no_packet_takes_much_longer_than_an_ordinary_one(filler: str, ordinary: float) -> None:
    kinds = [bytes((kind,)) for kind in range(14)] + [bytes((8, kind)) for kind in range(12)]
    for kind in kinds:
        for before in BEFORE:
            part = kind + before + FILLERS[filler]
            assert_cheap(decoding(compressed(repeated(part))), ordinary, kind, before)


@pytest.mark.parametrize("decoder", [decode_filter, decode_coordinate, decode_tags, decode_serf])
def test_no_value_inside_a_message_takes_much_longer_than_a_packet(
    decoder: Callable[[bytes], object], ordinary: float
) -> None:
    def run(data: bytes) -> None:
        with suppress(WireError):
            decoder(data[:PACKET_MAX])

    names = [pack([""] * count) for count in (FILTER_NAMES_MAX, PACKET_MAX - 4)]
    for kind in (*range(10), 0xFF):
        for filler in (*FILLERS.values(), *names):
            assert_cheap(partial(run, bytes((kind,)) + filler), ordinary, kind, filler[:8])


def test_queries_with_expensive_expressions_take_no_longer_than_others() -> None:
    def receive(expression: str) -> float:
        node = SerfDriver(tags={"role": "a" * 400})
        wanted = encode_filter(TagFilter("role", expression))
        queries = [
            Query(5, number, Address(bytes(4), 1), "x", [wanted], 0, 0, 10**9, "q", b"") for number in range(15)
        ]
        before = time.process_time()
        node.receive_serf(*queries)
        return time.process_time() - before

    ordinary = best(lambda: receive("b" * 900))
    for part in (r"\PL", r"\pL\PN", "x{0,1000}", r"(?:\W{30}){30}", "[^k]", r"[\PL]", "(x*)*"):
        assert_cheap(partial(receive, "(?i)" + part * (890 // len(part))), ordinary, part)


def longest_step(data: bytes) -> float:
    """The CPU time of the longest step while reading a stream. Other tasks run between the steps."""
    reader = StreamReader(WIRE, None, expect_label=True)
    member_cache.clear()
    longest = 0.0
    with suppress(WireError):
        for start in range(0, len(data), 65536):
            reader.add(data[start : start + 65536])
            while True:
                before = time.process_time()
                message = reader.parse()
                longest = max(longest, time.process_time() - before)
                if message is not None:
                    return longest
                if reader.needs_data:
                    break
    return longest


UNKNOWN = b"".join(b"\xa3%c%c%c\xc0" % (n >> 14 & 127 | 64, n >> 7 & 127, n & 127) for n in range(1 << 20))
STATES = {
    "unknown fields": b"\xdf\x00\x10\x00\x00" + UNKNOWN,
    "an unknown field": b"\x81\xa1x" + nested(4),
    "names that are arrays": b"\x81\xabLeftMembers\xdc\x00\x40" + (b"\xdc\x00\x0c" + nested(2) * 12) * 64,
    "names": b"\x81\xabLeftMembers\xdd\x00\x02\x00\x00" + b"\xa0" * 0x20000,
    "Lamport times": b"\x81\xacStatusLTimes\xdf\x00\x02\x00\x00" + b"\xa0\x01" * 0x20000,
    "empty event slots": b"\x81\xa6Events\xdc\xff\xff" + b"\xc0" * 0xFFFF,
    "slots without fields": b"\x81\xa6Events\xdc\x40\x00" + b"\x90" * 0x4000,
    "repeated fields": b"\xde\x00\x40" + (b"\xa6Events\xdc\x00\x40" + b"\x90" * 64) * 64,
    "slots of empty events": b"\x81\xa6Events\xdc\x00\xff" + (b"\x92\x01\xdc\x04\x00" + b"\x90" * 1024) * 255,
    "a slot of strange events": b"\x81\xa6Events\x91\x92\x01\xdc\x00\x70" + (b"\x81\xa1x" + nested(2)) * 112,
}


@pytest.fixture(scope="module")
def ordinary_step() -> float:
    """The longest step for a pool of 2,000 members."""
    names = [f"member-{number}" for number in range(2000)]
    state = b"\x02" + pack({"LTime": 9, "StatusLTimes": dict.fromkeys(names, 3)})
    data = frame(PushPull(False, [member(name) for name in names], state), WIRE, None, dialer=True)
    return best(lambda: longest_step(data))


@pytest.mark.parametrize("state", STATES)
def test_no_step_of_a_push_pull_takes_much_longer_than_an_ordinary_one(state: str, ordinary_step: float) -> None:
    body = b"\x02" + STATES[state]
    data = b"\x06" + pack({"Join": False, "Nodes": 0, "UserStateLen": len(body)}) + body
    assert_cheap(lambda: longest_step(data), ordinary_step)


@pytest.mark.parametrize("filler", FILLERS)
def test_no_step_of_a_stream_of_any_type_takes_much_longer(filler: str, ordinary_step: float) -> None:
    for node in (FILLERS[filler], b"\x81\xa1x" + FILLERS[filler]):
        data = b"\x06" + pack({"Join": False, "Nodes": 200, "UserStateLen": 0}) + node * 200
        assert_cheap(partial(longest_step, data), ordinary_step)
    for kind in range(14):
        for before in (*BEFORE, b"\x81\xa3Buf"):
            assert_cheap(
                partial(longest_step, bytes((kind,)) + before + FILLERS[filler]), ordinary_step, kind, before
            )


def test_many_keys_do_not_make_a_large_undecryptable_message_expensive() -> None:
    keys = [number.to_bytes(16, "big") for number in range(KEYS_MAX)]
    ciphertext = b"\x01" + bytes(STREAM_MAX - 1)

    def refuse(keyring: Keyring) -> None:
        with pytest.raises(CryptoError, match="no installed key"):
            keyring.decrypt(ciphertext)

    one, all_keys = (Keyring(some, lambda: bytes(12)) for some in (keys[:1], keys))
    assert best(lambda: refuse(all_keys)) < 8 * best(lambda: refuse(one))
    assert all_keys.decrypt(Keyring(keys[-1:], lambda: bytes(12)).encrypt(bytes(2**18))) == bytes(2**18)
