"""LZW as in Go's compress/lzw: 8-bit literals, least significant bit first, codes of 9 to 12 bits.

`compress` returns the same bytes as Go. `decompress` stops before its output exceeds a limit.
"""

from collections.abc import Iterator, Sequence
from functools import cache
from itertools import chain
from struct import Struct
from typing import Final

from moot.gossip.errors import LimitExceeded, WireError

CLEAR: Final = 256
END: Final = 257
WIDTH_MIN: Final = 9
WIDTH_MAX: Final = 12
CODES_MAX: Final = 1 << WIDTH_MAX

TABLE_SIZE_MAX: Final = 8 * 1024 * 1024
"""Upper bound on the code table's memory use. In the worst case, each entry is a byte longer than the one before."""

_FIRST: Final = 258
"""The first code that is added to the table."""
_BATCH: Final = 256
"""Number of codes that are unpacked together, a power of two."""
_FEW: Final = 36
"""For this many codes or fewer, unpacking them one by one is faster than unpacking a batch."""
_SHORTS: Final = Struct(f"<{_BATCH}H")
_CHUNK: Final = 8192
"""Number of codes per chunk of output."""
_CHUNK_SIZE: Final = 128 * 1024
"""A chunk ends early once it holds this many bytes."""
_CLEAR_EVERY: Final = 40_000
"""Minimum number of input bits between clear codes. Go clears only when its table is full, at 43,255 bits."""
_LITERALS: Final = [bytes((value,)) for value in range(256)] + [b"", b""]


def decompress(data: bytes, limit: int) -> bytes:
    """Decompress LZW data. Raises LimitExceeded if the output exceeds `limit` bytes, WireError for invalid data.

    Bytes after the end code are ignored. Peak memory use is twice the size of the output, plus at most
    `TABLE_SIZE_MAX` for the code table.
    """
    return b"".join(decompress_chunks(data, limit))


def decompress_chunks(data: bytes, limit: int) -> Iterator[bytes]:
    """Like `decompress`, but yields the output in chunks that take a few milliseconds each."""
    table = _LITERALS.copy()
    pieces: list[bytes] = []
    size = at = clears = 0  # bytes of output, bits of input, clear codes
    yielded = 0  # bytes in earlier chunks
    bit_count = len(data) << 3
    width = WIDTH_MIN
    last = b""  # the previous string; empty after a clear code and while the table is full
    while True:
        # codes get wider as the table grows, so unpack only those that still have the current width
        count = 1 if len(table) == _FIRST and not last else _BATCH
        if last:
            count = min(count, (1 << width) - len(table))
        count = min(count, (bit_count - at) // width)
        if count == 0:
            raise WireError("truncated", "compressed data without an end code")
        known = len(pieces)
        control = _expand(_codes(data, at, count, width), table, last, pieces)
        added = pieces[known:]
        size += sum(map(len, added))
        if size > limit:
            raise LimitExceeded("size", f"decompresses to more than {limit} bytes")
        if control == END:
            yield b"".join(pieces)
            return
        if len(pieces) >= _CHUNK or size - yielded >= _CHUNK_SIZE:
            yield b"".join(pieces)
            pieces = []
            yielded = size
        if control == CLEAR:
            # limit clear codes: they produce no output, so a run of them would never hit `limit` or end a chunk
            clears += 1
            if clears > 1 + at // _CLEAR_EVERY:
                raise WireError("malformed", "too many clear codes in compressed data")
            at += (len(added) + 1) * width
            del table[_FIRST:]
            width = WIDTH_MIN
            last = b""
            continue
        at += count * width
        if len(table) < CODES_MAX:
            last = added[-1]
            if len(table) == 1 << width:
                width += 1
        else:
            last = b""


def _codes(data: bytes, at: int, count: int, width: int) -> Sequence[int]:
    """Unpack `count` codes of `width` bits each, starting at bit `at`.

    A large batch is read as one integer, and a few shifts spread the codes out to 16 bits each: first the upper half
    of the codes is shifted left, then the upper half of each half, and so on.
    """
    stop = at + count * width
    bits = int.from_bytes(data[at >> 3 : (stop + 7) >> 3], "little") >> (at & 7)
    if count <= _FEW:
        mask = (1 << width) - 1
        return [bits >> shift & mask for shift in range(0, count * width, width)]
    for lower, upper, shift in _steps(width):
        bits = bits & lower | (bits & upper) << shift
    return _SHORTS.unpack(bits.to_bytes(_SHORTS.size, "little"))[:count]


@cache
def _steps(width: int) -> Sequence[tuple[int, int, int]]:
    """The masks for the lower and upper halves, and the shift distance, for each step in `_codes`."""
    steps = []
    half = _BATCH // 2
    while half:
        lower = ((1 << _BATCH * 16) - 1) // ((1 << half * 32) - 1) * ((1 << half * width) - 1)
        steps.append((lower, lower << half * width, half * (16 - width)))
        half //= 2
    return steps


def _expand(codes: Sequence[int], table: list[bytes], last: bytes, pieces: list[bytes]) -> int:
    """Append the strings of these codes to `pieces` and add new strings to the table, until a CLEAR or END code.

    Returns that code, or 0 if there was none. Adds nothing to the table while `last` is empty. Raises WireError.
    """
    add_entry = table.append
    emit = pieces.append
    is_growing = bool(last)
    for code in codes:
        try:
            entry = table[code]
        except IndexError:
            if code != len(table) or not is_growing:
                raise WireError("malformed", "an undefined compression code") from None
            entry = last + last[:1]
        if not entry:
            return code
        if is_growing:
            add_entry(last + entry[:1])
        emit(entry)
        last = entry
    return 0


def compress(data: bytes) -> bytes:
    """Compress data. The output is identical to Go's."""
    digits = []
    highest = END  # the highest code in the table, which determines the width
    for code in _compress_to_codes(data):
        digits.append(f"{code:0{highest.bit_length()}b}")
        highest = END if code == CLEAR else highest + 1
    bits = "".join(reversed(digits))
    return int(bits, 2).to_bytes((len(bits) + 7) // 8, "little")


def _compress_to_codes(data: bytes) -> Iterator[int]:
    """Yield the code of the longest known string at each position, and clear the table whenever it is full."""
    yield CLEAR
    table: dict[tuple[int, int], int] = {}
    if data:
        code = data[0]
        for byte in chain(data[1:], [END]):  # END is never found in the table, so it flushes the last code
            if longer := table.get((code, byte)):
                code = longer
                continue
            yield code
            table[code, byte] = _FIRST + len(table)
            code = byte
            if _FIRST + len(table) == CODES_MAX:
                yield CLEAR
                table.clear()
    yield END
