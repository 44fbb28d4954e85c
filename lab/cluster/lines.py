"""Typed messages as lines of JSON, which the supervisor exchanges with its clients and its processes.

msgspec's own JSON codec is not used, because it rejects the lone surrogates that represent non-UTF-8 bytes in names.
"""

import json
from collections.abc import AsyncIterable, AsyncIterator

from msgspec import to_builtins

from moot.common.decoding import convert
from moot.lab.language.amounts import decode_seconds


def encode_line(message: object) -> bytes:
    return json.dumps(to_builtins(message), separators=(",", ":")).encode() + b"\n"


def decode_line[T](line: bytes | str, kind: type[T]) -> T:
    """Raises ValueError if the line is not a message of this type."""
    return convert(json.loads(line), kind, dec_hook=decode_seconds)


async def read_lines(stream: AsyncIterable[bytes | bytearray]) -> AsyncIterator[list[bytes]]:
    """Yield complete lines from a stream, in batches as they arrive."""
    partial = b""
    async for data in stream:
        *lines, partial = (partial + data).split(b"\n")
        if lines:
            yield lines
