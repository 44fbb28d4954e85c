"""The wire format of Serf's client RPC, shared by the client and the server.

Both directions are sequences of MessagePack objects. A request is a header `{Command, Seq}` and, for most commands, a
map of arguments. A response is a header `{Seq, Error}` and, for some commands, a body. Streams send a header and a
record for each event.
"""

from typing import Final

from moot.gossip.errors import WireError
from moot.gossip.wire.pack import Fields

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


def fields_of(value: object) -> Fields:
    """Return a decoded value as a map, treating nil as empty. Raises WireError for other types."""
    if value is None:
        return {}
    if not isinstance(value, dict):
        raise WireError("field", f"{type(value).__name__} instead of map")
    return value
