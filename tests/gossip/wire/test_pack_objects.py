"""Splitting received bytes into objects, within limits on size and count."""

import msgpack
import pytest
from hypothesis import given
from hypothesis import strategies as st

from moot.gossip.errors import LimitExceeded, WireError
from moot.gossip.wire.pack import Cursor, unpack_large


def split(data: bytes, sizes: list[int]) -> tuple[list[bytes], bool]:
    """The objects in data that arrives in pieces, and whether it ends in an error."""
    cursor = Cursor(waits=True)
    taken = []
    sizes = list(sizes)
    while data:
        size = sizes.pop() if sizes else len(data)
        cursor.feed(data[:size])
        data = data[size:]
        try:
            while (found := cursor.take_object(100_000)) is not None:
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
        cursor = Cursor(waits=True)
        cursor.feed(whole[:size])
        with pytest.raises(LimitExceeded):
            cursor.take_object(1000)


def test_many_empty_containers_are_refused() -> None:
    assert unpack_large(msgpack.packb([[]] * 9), 10) == [[]] * 9
    for empty in (b"\x90", b"\x80", b"\xc7\x00\x01"):
        with pytest.raises(LimitExceeded):
            unpack_large(b"\x9a" + empty * 10, 10)
