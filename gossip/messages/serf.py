"""Serf's messages, which travel inside memberlist's user messages and push/pull state."""

import enum
from collections.abc import Mapping, Sequence
from typing import Annotated, TypeAlias

from msgspec import Meta, Struct, field

from moot.gossip.address import Address


class LeaveIntent(Struct, frozen=True):
    """Announces that a member is about to leave, or that an operator has marked it as left (force-leave).

    If `prune` is set, receivers also remove the member from their lists.
    """

    ltime: int
    node: str
    prune: bool = False


class JoinIntent(Struct, frozen=True):
    """Announces that a member has joined. Also used to refute a leave intent."""

    ltime: int
    node: str


class UserEvent(Struct, frozen=True):
    """A user event. If `coalesce` is set, receivers may deliver only the newest event of each name."""

    ltime: int
    name: str
    payload: bytes = b""
    coalesce: bool = False


class EventSlot(Struct, frozen=True):
    """An occupied slot of the event buffer: the (name, payload) of every event with this Lamport time."""

    ltime: int
    events: Sequence[tuple[str, bytes]]


class SerfPushPull(Struct, frozen=True):
    """Serf's part of a push/pull.

    `status_ltimes` maps the name of every known member to the Lamport time of its last intent; `left_members` are the
    names of those that have left. `events` is the sender's event buffer, with None for unused slots (Serf sends all
    512).
    """

    ltime: int
    status_ltimes: Mapping[str, int]
    left_members: Sequence[str]
    event_ltime: int
    events: Sequence[EventSlot | None]
    query_ltime: int


class NodeFilter(Struct, frozen=True):
    """Restricts a query to members with these names."""

    names: Sequence[str]


class TagFilter(Struct, frozen=True):
    """Restricts a query to members whose value for `tag` matches an RE2 expression (unanchored)."""

    tag: str
    expr: str


Filter: TypeAlias = NodeFilter | TagFilter

QUERY_ACK = 1
QUERY_NO_BROADCAST = 2
RESPONSE_ACK = 1


class Query(Struct, frozen=True):
    """A query to all members that match the filters. They respond over UDP to `source`.

    `filters` are kept encoded, because an undecodable filter only excludes the receiver; it does not make the whole
    message invalid. `timeout_ns` is in nanoseconds.
    """

    ltime: int
    id: int
    source: Address
    source_node: str
    filters: Sequence[bytes]
    flags: int
    relay_factor: int
    timeout_ns: int
    name: str
    payload: bytes = b""


class QueryParams(Struct, frozen=True):
    """The parameters of a query. `nodes` and `tags` (tag name to RE2 expression) restrict the recipients.

    `timeout` is in seconds; 0 selects a default that grows with the pool. `relay_factor` is the number of other
    members through which each reply is also sent.
    """

    name: str
    payload: bytes = b""
    nodes: Sequence[str] = ()
    tags: Mapping[str, str] = field(default_factory=dict)
    ack: bool = False
    relay_factor: int = 0
    timeout: float = 0.0


class QueryResponse(Struct, frozen=True):
    """A response to a query, or an acknowledgement if the flag `RESPONSE_ACK` is set."""

    ltime: int
    id: int
    sender: str
    flags: int = 0
    payload: bytes = b""


class ConflictMember(Struct, frozen=True):
    """A member as described in a response to a name conflict query.

    `status` is 0 for none, 1 alive, 2 leaving, 3 left, 4 failed. `versions` is six bytes long.
    """

    name: str
    address: Address
    tags: Mapping[str, str]
    status: int
    versions: bytes


class ConflictResponse(Struct, frozen=True):
    """The responder's entry for the disputed name, or None if it has none."""

    member: ConflictMember | None


class KeyOperation(enum.StrEnum):
    """What a key query asks of each member's keyring."""

    INSTALL = "install"
    USE = "use"
    """Make an installed key the primary key, which encrypts outgoing messages."""
    REMOVE = "remove"
    LIST = "list"


class KeyRequest(Struct, frozen=True):
    """The key to install, use or remove; empty for the list operation."""

    key: bytes = b""


class KeyResponse(Struct, frozen=True):
    """The result of a key operation on one member. The list operation also sets `keys` and `primary`, in base64."""

    result: bool
    text: str = ""
    keys: Sequence[str] = ()
    primary: str = ""


class Relay(Struct, frozen=True):
    """A request to forward `inner`, a complete encoded Serf message with its type byte, to `destination`."""

    destination: Address
    destination_name: str
    inner: bytes


Finite: TypeAlias = Annotated[float, Meta(ge=-1e308, le=1e308)]


class Coordinate(Struct, frozen=True, rename="pascal"):
    """A Vivaldi network coordinate, as sent in ack payloads. All values are in seconds."""

    vec: Annotated[Sequence[Finite], Meta(min_length=8, max_length=8)]
    error: Finite = 0.0
    adjustment: Finite = 0.0
    height: Finite = 0.0


class Unknown(Struct, frozen=True):
    """A Serf message of an unknown type. It is counted and dropped."""

    kind: int


SerfMessage: TypeAlias = (
    LeaveIntent
    | JoinIntent
    | SerfPushPull
    | UserEvent
    | Query
    | QueryResponse
    | ConflictResponse
    | KeyRequest
    | KeyResponse
    | Relay
    | Unknown
)
