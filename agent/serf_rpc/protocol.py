"""The wire format of Serf's client RPC, shared by the client and the server.

Both directions are sequences of MessagePack objects. A request is a header `{Command, Seq}` and, for most commands, a
map of arguments. A response is a header `{Seq, Error}` and, for some commands, a body. Streams send a header and a
record for each event.
"""

from typing import Any, Final

import msgpack

from moot.gossip.errors import LimitExceeded, WireError
from moot.gossip.pack import Fields, text_of

VERSION: Final = 1
WITHOUT_ARGUMENTS: Final = frozenset({"leave", "list-keys", "members", "stats"})
KEY_COMMANDS: Final = frozenset({"install-key", "list-keys", "remove-key", "use-key"})
WITH_BODY: Final = KEY_COMMANDS | {"get-coordinate", "join", "members", "members-filtered", "stats"}
"""Commands whose response has a body, even on error."""
COMMANDS: Final = (
    WITHOUT_ARGUMENTS
    | WITH_BODY
    | {"auth", "event", "force-leave", "handshake", "monitor", "query", "respond", "stop", "stream", "tags"}
)
AUTH_REQUIRED: Final = "Authentication required"
"""The only error for which the commands in WITH_BODY omit the body."""

FEED_MAX: Final = 64 * 1024
"""Maximum number of bytes to feed to a reader in one call."""


class ObjectReader:
    """Splits a stream into MessagePack objects of at most `size_max` bytes.

    An object is decoded only when all its bytes have arrived. The decoder allocates memory for each declared length,
    so a few malicious bytes could otherwise use up gigabytes.
    """

    def __init__(self, size_max: int) -> None:
        self._size_max = size_max
        self._data = bytearray()
        self._unpacker: Any = msgpack.Unpacker(read_size=4096, max_buffer_size=size_max + FEED_MAX)
        self._taken = 0

    @property
    def has_data(self) -> bool:
        """Whether part of the next object has arrived."""
        return bool(self._data)

    def feed(self, data: bytes | bytearray) -> None:
        """Add received bytes. Call this only after `take` has returned None."""
        self._data += data
        self._unpacker.feed(data)

    def take(self) -> bytes | None:
        """The next object, still encoded; None if it is incomplete. Raises WireError."""
        try:
            self._unpacker.skip()
        except msgpack.OutOfData:
            self._check_size(len(self._data))
            return None
        except ValueError as error:
            raise WireError("malformed", type(error).__name__) from error
        size = self._unpacker.tell() - self._taken
        self._check_size(size)
        self._taken += size
        taken = bytes(self._data[:size])
        del self._data[:size]
        return taken

    def _check_size(self, size: int) -> None:
        if size > self._size_max:
            raise LimitExceeded("size", f"an object above {self._size_max} bytes")


def decode(data: bytes, containers_max: int) -> object:
    """Decode a complete object, leaving strings as bytes. Raises WireError.

    An empty map takes one byte on the wire and 64 in memory, so the number of maps and arrays is limited.
    """
    left = containers_max

    def count(container: Any) -> Any:  # noqa: ANN401 - a dict or a list
        nonlocal left
        left -= 1
        if left < 0:
            raise LimitExceeded("count", f"an object with more than {containers_max} maps and arrays")
        return container

    try:
        return msgpack.unpackb(data, raw=True, max_array_len=len(data), object_hook=count, list_hook=count)
    except ValueError as error:
        raise WireError("malformed", str(error) or type(error).__name__) from error


def fields_of(value: object) -> Fields:
    """Return a decoded value as a map, treating nil as empty. Raises WireError for other types."""
    if value is None:
        return {}
    if not isinstance(value, dict):
        raise WireError("field", f"{type(value).__name__} instead of map")
    return value


def texts_of(value: object) -> dict[str, str]:
    """Convert the keys and values of a decoded map to strings."""
    return {text_of(key): text_of(item) for key, item in fields_of(value).items()}
