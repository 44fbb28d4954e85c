"""How the API writes JSON, times and payloads."""

import json
from base64 import b64encode
from datetime import UTC, datetime
from functools import lru_cache
from typing import Final

import msgspec

from moot.common.text import without_surrogates

_ENCODER: Final = msgspec.json.Encoder(order="sorted")


def encode(content: object, *, pretty: bool = False) -> bytes:
    """Encode JSON with sorted keys. Invalid UTF-8 in names and tags is replaced with U+FFFD, as in Go."""
    try:
        compact = _ENCODER.encode(content)
    except UnicodeEncodeError:  # invalid UTF-8 is rare, so this slow path is acceptable
        plain = msgspec.to_builtins(content)
        text = json.dumps(plain, ensure_ascii=False, separators=(",", ":"), sort_keys=True)
        compact = without_surrogates(text).encode()
    return msgspec.json.format(compact, indent=4) + b"\n" if pretty else compact


def timestamp(at: float) -> str:
    """Unix time as RFC 3339 in UTC, with milliseconds."""
    seconds, microseconds = divmod(round(at * 1e6), 1_000_000)
    return f"{_date_and_time(seconds)}.{microseconds // 1000:03}Z"


@lru_cache(maxsize=1)  # a burst of events has hundreds in one second
def _date_and_time(seconds: int) -> str:
    return datetime.fromtimestamp(seconds, UTC).isoformat().removesuffix("+00:00")


def unix_time(text: str) -> float:
    """The inverse of `timestamp`. Raises ValueError."""
    return datetime.fromisoformat(text).timestamp()


def base64_of(payload: bytes) -> str:
    return b64encode(payload).decode()


def text_of(payload: bytes) -> str | None:
    """A payload as text, or None if it is not UTF-8."""
    try:
        return payload.decode()
    except UnicodeDecodeError:
        return None
