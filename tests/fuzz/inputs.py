"""The layout of an input: one byte that selects a setup, then parts with a separator between them.

Unlike a length prefix, a separator stays valid when the fuzzer inserts or removes bytes.
"""

from collections.abc import Sequence
from typing import Final

SEPARATOR: Final = b"\n----\n"
PARTS_MAX: Final = 16


def join(setup: int, *parts: bytes) -> bytes:
    """Build an input. `setup` is an index into the target's setups."""
    return b"%d%b" % (setup, SEPARATOR.join(parts))


def split[T](data: bytes, setups: Sequence[T]) -> tuple[T, list[bytes]]:
    """The setup and the parts of any input. There is at least one part."""
    index = data[0] - ord("0") if data else 0
    return setups[index % len(setups)], data[1:].split(SEPARATOR)[:PARTS_MAX]
