"""Splitting received bytes into objects, within limits on size and count."""

import msgpack
import pytest
from hypothesis import given
from hypothesis import strategies as st

from moot.agent.serf_rpc.protocol import ObjectReader, decode
from moot.gossip.errors import LimitExceeded, WireError


def split(data: bytes, sizes: list[int]) -> tuple[list[bytes], bool]:
    """The objects in data that arrives in pieces, and whether it ends in an error."""
    reader, taken, sizes = ObjectReader(100_000), [], list(sizes)
    while data:
        size = sizes.pop() if sizes else len(data)
        reader.feed(data[:size])
        data = data[size:]
        try:
            while (found := reader.take()) is not None:
                taken.append(found)
        except WireError:
            return taken, True
    return taken, False


@given(st.binary(max_size=400), st.lists(st.integers(1, 50), max_size=10))
def test_any_bytes_are_objects_or_an_error(data: bytes, sizes: list[int]) -> None:
    assert split(data, sizes) == split(data, [])


def test_an_object_above_the_limit_is_refused_complete_or_not() -> None:
    whole = msgpack.packb(bytes(2000))
    for size in (1500, len(whole)):
        reader = ObjectReader(1000)
        reader.feed(whole[:size])
        with pytest.raises(LimitExceeded):
            reader.take()


def test_many_empty_containers_are_refused() -> None:
    assert decode(msgpack.packb([[]] * 9), 10) == [[]] * 9
    for empty in (b"\x90", b"\x80"):
        with pytest.raises(LimitExceeded):
            decode(b"\x9a" + empty * 10, 10)
