"""memberlist's messages as data. `core` handles them, and `gossip.wire` encodes them."""

from collections.abc import Collection
from typing import TypeAlias

from msgspec import Struct

from moot.gossip.address import Address
from moot.gossip.join_failure import JoinFailure
from moot.gossip.messages.member import Member


class Ping(Struct, frozen=True):
    """Asks for an ack. `node` is the name of the member that should answer; if empty, any member does.

    memberlist sends the ack to `source` if it is set, and otherwise to the sender of the packet.
    """

    seq: int
    node: str
    source: Address | None = None
    source_node: str = ""


def short_ping(seq: int, node: str) -> Ping:
    """Build a ping without our address. The dummy port is padding: moot drops a ping that is shorter than its ack."""
    return Ping(seq, node, Address(b"", 1))


class IndirectPing(Struct, frozen=True):
    """Asks a member to ping `target` for the sender. If `nack` is set, the member sends a Nack on timeout."""

    seq: int
    target: Address
    node: str
    nack: bool
    source: Address | None = None
    source_node: str = ""


class Ack(Struct, frozen=True):
    """Answer to a Ping or an IndirectPing. `payload` is from the layer above (Serf: a coordinate).

    An empty payload is sent as nil, like the relayed acks of memberlist.
    """

    seq: int
    payload: bytes = b""


class Nack(Struct, frozen=True):
    """Answer to an IndirectPing whose target did not answer in time."""

    seq: int


class Suspect(Struct, frozen=True):
    """Announces that the member named `source` suspects the member named `node` of having failed."""

    incarnation: int
    node: str
    source: str


class Alive(Struct, frozen=True):
    """Announces that a member is alive, along with its address and metadata. `member.status` is ALIVE.

    The member table stores the same object, without a copy.
    """

    member: Member


class Dead(Struct, frozen=True):
    """Announces that a member is dead. If `source` equals `node`, the member left voluntarily."""

    incarnation: int
    node: str
    source: str


class User(Struct, frozen=True):
    """A message from the layer above, opaque to Swim.

    `raw` contains the received bytes of `body`, without memberlist's type byte, so that the message can be forwarded
    unchanged. It is empty for messages that were created locally.
    """

    body: object
    raw: bytes = b""


class PushPull(Struct, frozen=True):
    """A whole member table, exchanged over TCP. The reply has the same `join` flag as the request.

    `state` is from the layer above (Serf: a SerfPushPull), or None.
    """

    join: bool
    members: Collection[Member]
    state: object | None = None


class ErrorReply(Struct, frozen=True):
    """The reply on a stream whose message could not be handled."""

    text: str


StateMessage: TypeAlias = Suspect | Alive | Dead
PacketMessage: TypeAlias = Ping | IndirectPing | Ack | Nack | Suspect | Alive | Dead | User
StreamMessage: TypeAlias = Ping | Ack | User | PushPull | ErrorReply
StreamResult: TypeAlias = StreamMessage | JoinFailure
"""How a stream that we opened has ended: with the peer's reply, or with a failure."""
Message: TypeAlias = PacketMessage | PushPull | ErrorReply
