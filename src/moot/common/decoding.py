"""The only ways to decode with msgspec. They are safe in threads, and `pyproject.toml` forbids all others.

msgspec analyses a struct on its first use, and caches the result in the class before it is complete. A second thread
that finds this unfinished result crashes the process, even if it decodes another type that only contains the struct.
"""

import os
import threading
from collections.abc import Callable
from typing import Any, Final, overload

import msgspec

_LOCK: Final = threading.RLock()  # a hook or a `__post_init__` may decode too
os.register_at_fork(before=_LOCK.acquire, after_in_parent=_LOCK.release, after_in_child=_LOCK.release)
_Hook = Callable[[type, Any], Any]


@overload
def convert[T](value: object, kind: type[T], *, strict: bool = True, dec_hook: _Hook | None = None) -> T: ...
@overload
def convert(value: object, kind: object, *, strict: bool = True, dec_hook: _Hook | None = None) -> Any: ...  # noqa: ANN401  # a union
def convert(value: object, kind: object, *, strict: bool = True, dec_hook: _Hook | None = None) -> Any:
    """Like `msgspec.convert`. Raises msgspec.ValidationError."""
    try:
        with _LOCK:
            return msgspec.convert(value, kind, strict=strict, dec_hook=dec_hook)
    except UnicodeEncodeError as error:  # msgspec encodes keys and tags, and JSON allows lone surrogates in them
        raise msgspec.ValidationError(f"{error.object!a} is not valid Unicode") from None


@overload
def decode_json[T](data: bytes | str, kind: type[T]) -> T: ...
@overload
def decode_json(data: bytes | str, kind: object = Any) -> Any: ...  # noqa: ANN401  # a union, or any document
def decode_json(data: bytes | str, kind: object = Any) -> Any:
    """Like `msgspec.json.decode`. Raises msgspec.DecodeError."""
    with _LOCK:
        return msgspec.json.decode(data, type=kind)


def json_decoder(kind: object) -> msgspec.json.Decoder[Any]:
    """A decoder that has finished its analysis, so that it needs no lock."""
    with _LOCK:
        return msgspec.json.Decoder(kind)


def msgpack_decoder[T](kind: type[T]) -> msgspec.msgpack.Decoder[T]:
    """A decoder that has finished its analysis, so that it needs no lock."""
    with _LOCK:
        return msgspec.msgpack.Decoder(kind)
