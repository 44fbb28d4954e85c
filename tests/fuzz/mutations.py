"""Changes to an input that keep its syntax valid. Most of libFuzzer's own changes get no further than the parser.

Each function takes the input, another input to borrow from, and a source of randomness.
"""

import re
from collections.abc import Callable
from random import Random
from typing import Final, TypeAlias

import msgpack

from tests.fuzz.inputs import SEPARATOR

Mutation: TypeAlias = Callable[[bytes, bytes, Random], bytes]

NUMBERS: Final = (0, 1, 2, 3, -1, 255, 256, 65_535, 65_536, 2**31, 2**32 - 1, 2**32, 2**63 - 1, -(2**63), 2**64 - 1)
VALUES: Final[tuple[object, ...]] = (
    *NUMBERS,
    *(None, True, False, 0.5, 1e308, float("inf"), float("nan")),
    *(b"", b"\0", b"\xff", b"\x1b[2J", b"(", b".*", b"[", b":", b"9" * 30, b"x" * 600, bytes(4), bytes(16)),
    *([], [None], [b""], [[]], [0.0] * 8, {}, {b"": b""}, {b"\xff": b"\xff"}, {1: 2}, msgpack.ExtType(1, b"")),
)
PACKED_VALUES: Final = [msgpack.packb(value, use_bin_type=False) for value in VALUES] + [b"\x91" * 1000 + b"\0"]
TEXT_VALUES: Final = [
    *b"true false null 0 -1 0.5 1e308 -1e308 1e999 1e-320 nan inf NaN 2026-01-01".split(),
    *b'[] [[]] [1] [""] [{}] {} {"":""} {a=1}'.split(),
    *rb'"" "\u0000" "\udcff" "\u001b[2J" "\n" "${a}" "(" "/" "::" "*" "all" "0s" "9999999999h"'.split(),
    *(b"[" * depth + b"]" * depth for depth in (300, 900, 2000)),  # around the recursion limit
]
WORDS: Final = [
    *(b"%d" % number for number in NUMBERS),
    *(b"", b"9" * 400, b"9" * 5000, b"1e308", b"1e999", b"nan", b"inf", b"x" * 300),
    *(b"%00", b"%ff", b"%0d%0a", b"\xff", b"\\udcff", b"\\u001b", b"\\U00110000"),
    *("\N{SUPERSCRIPT TWO}".encode(), "\N{ARABIC-INDIC DIGIT THREE}".encode(), "\N{LINE SEPARATOR}".encode()),
]

PACKED_KEY: Final = re.compile(rb"[\xa2-\xaf][A-Za-z_]{2}")
"""The start of a field's or a tag's name in MessagePack."""
PACKED_TEXT: Final = re.compile(b"|".join(b"%c[ -~]{%d}" % (0xA0 + size, size) for size in range(1, 32)))
"""A short string in MessagePack."""
TEXT_VALUE: Final = re.compile(rb'(?:": ?| = )("[^"\n]*"|\[[^]\n]*\]|\{[^{}]*\}|[\w.+-]+)')
"""The value of a key in JSON, TOML or HCL."""
PARAMETER: Final = re.compile(rb"(?<=[=,])[^&,\s]*")
"""A value in the query of a URL, or in an environment variable."""
WORD: Final = re.compile(rb"[A-Za-z_][\w-]*|[\d.]+")


def replace_packed_value(data: bytes, other: bytes, rng: Random) -> bytes:
    """Give a field of a MessagePack structure an extreme value, or a value from the other input."""
    borrowed = [other[start:end] for start, end in _packed_values(other)]
    return _replace(data, _packed_values(data), rng.choice((PACKED_VALUES, borrowed)), rng)


def replace_packed_text(data: bytes, other: bytes, rng: Random) -> bytes:
    """Replace a name or a number inside a MessagePack string, and correct the string's length."""
    texts = [found for found in PACKED_TEXT.finditer(data) if not found[0][1:2].isupper()]  # all but field names
    if not texts:
        return data
    text = rng.choice(texts)
    changed: bytes = msgpack.packb(replace_word(text[0], other, rng)[1:], use_bin_type=False)
    return data[: text.start()] + changed + data[text.end() :]


def replace_text_value(data: bytes, other: bytes, rng: Random) -> bytes:
    """Give a key in JSON, TOML or HCL an extreme value, or a value from the other input."""
    spans = [found.span(1) for found in TEXT_VALUE.finditer(data)]
    return _replace(data, spans, rng.choice((TEXT_VALUES, TEXT_VALUE.findall(other))), rng)


def replace_parameter(data: bytes, other: bytes, rng: Random) -> bytes:
    """Give a query parameter or an environment variable an extreme value, or a value from the other input."""
    spans = [found.span() for found in PARAMETER.finditer(data)]
    return _replace(data, spans, rng.choice((WORDS, TEXT_VALUES, PARAMETER.findall(other))), rng)


def replace_word(data: bytes, other: bytes, rng: Random) -> bytes:
    """Replace a name or a number with an extreme one, or with one from the other input."""
    spans = [found.span() for found in WORD.finditer(data, 1)]
    return _replace(data, spans, rng.choice((WORDS, WORD.findall(other))), rng)


def splice_lines(data: bytes, other: bytes, rng: Random) -> bytes:
    """Replace up to three lines with up to three lines of the other input."""
    return _splice(data, other, b"\n", rng)


def splice_parts(data: bytes, other: bytes, rng: Random) -> bytes:
    """Replace up to three parts with up to three parts of the other input."""
    return _splice(data, other, SEPARATOR, rng)


def _packed_values(data: bytes) -> list[tuple[int, int]]:
    """The start and the end of each field's value."""
    spans = []
    for key in PACKED_KEY.finditer(data):
        unpacker = msgpack.Unpacker()
        unpacker.feed(data[key.start() :])
        try:
            unpacker.skip()
            start = key.start() + unpacker.tell()
            unpacker.skip()
        except msgpack.UnpackException, ValueError:
            continue
        spans.append((start, key.start() + unpacker.tell()))
    return spans


def _replace(data: bytes, spans: list[tuple[int, int]], values: list[bytes], rng: Random) -> bytes:
    if not spans or not values:
        return data
    start, end = rng.choice(spans)
    return data[:start] + rng.choice(values) + data[end:]


def _splice(data: bytes, other: bytes, separator: bytes, rng: Random) -> bytes:
    pieces, borrowed = data[1:].split(separator), other[1:].split(separator)
    target, source = rng.randint(0, len(pieces)), rng.randrange(len(borrowed))
    pieces[target : target + rng.randint(0, 3)] = borrowed[source : source + rng.randint(0, 3)]
    return data[:1] + separator.join(pieces)
