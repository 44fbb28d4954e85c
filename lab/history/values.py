"""A value that a member reports has three forms: its data, its text for comparisons, and a short text for people."""

import hashlib
from typing import Any, Final, TypeAlias

import msgspec

Json: TypeAlias = bool | int | float | str | list[Any] | dict[str, Any] | None
SHOWN_MAX: Final = 200
"""The maximum length of an abbreviated text, in characters."""


def text_of(value: object) -> str:
    """A JSON value as text. A string has no quotes, null is empty, and an object's keys are sorted."""
    if value is None:
        return ""
    return value if isinstance(value, str) else msgspec.json.encode(value, order="sorted").decode()


def abbreviated(text: str) -> str:
    """Shorten a long text. It then ends with a hash, so that different texts stay different."""
    if len(text) <= SHOWN_MAX:
        return text
    suffix = f"... {hashlib.sha256(text.encode(errors='surrogatepass')).hexdigest()[:12]}"
    return text[: SHOWN_MAX - len(suffix)] + suffix
