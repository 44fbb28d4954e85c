"""memberlist's messages as data. `core` handles them, `gossip.wire` encodes them."""

from collections.abc import Collection
from typing import TypeAlias

from moot.gossip.record import Address, frozen
from moot.gossip.swim.members import Member


@frozen
class Ping:
    """Asks for an ack. `node` is the name of the member that should answer; if empty, any member does.

    `source` is the address to which memberlist sends the ack; without it, memberlist answers the sender of the
    packet.
    """

    seq: int
    node: str
    source: Address | None = None
    source_node: str = ""


def short_ping(seq: int, node: str) -> Ping:
    """A ping without our address. The dummy port is padding: agents ignore pings that are shorter than the ack."""
    return Ping(seq, node, Address(b"", 1))


@frozen
class IndirectPing:
    """Asks a member to ping `target` for the sender, and with `nack` to report when the target does not answer."""

    seq: int
    target: Address
    node: str
    nack: bool
    source: Address | None = None
    source_node: str = ""


@frozen
class Ack:
    """Answer to a Ping or an IndirectPing. `payload` is from the layer above (Serf: a coordinate).

    An empty payload is sent as nil, like the relayed acks of memberlist.
    """

    seq: int
    payload: bytes = b""


@frozen
class Nack:
    """Answer to an IndirectPing whose target did not answer in time."""

    seq: int


@frozen
class Suspect:
    """`source` got no answer from `node`."""

    incarnation: int
    node: str
    source: str


@frozen
class Alive:
    """`member` is alive, with this address and meta. Its status is ALIVE.

    The member table stores the same object, without a copy.
    """

    member: Member


@frozen
class Dead:
    """`node` is dead, or has left if `source` is `node` itself."""

    incarnation: int
    node: str
    source: str


@frozen
class User:
    """A message from the layer above, opaque to Swim.

    `raw` contains the received bytes of `body`, without memberlist's type byte, so that the message can be
    forwarded unchanged. It is empty for messages that were created here.
    """

    body: object
    raw: bytes = b""


@frozen
class PushPull:
    """A whole member table, exchanged over TCP. The reply has the same `join` as the request.

    `state` is from the layer above (Serf: a SerfPushPull), or None.
    """

    join: bool
    members: Collection[Member]
    state: object | None = None


@frozen
class ErrorReply:
    """The reply on a stream whose message could not be handled."""

    text: str


StateMessage: TypeAlias = Suspect | Alive | Dead
PacketMessage: TypeAlias = Ping | IndirectPing | Ack | Nack | Suspect | Alive | Dead | User
StreamMessage: TypeAlias = Ping | Ack | User | PushPull | ErrorReply
Message: TypeAlias = PacketMessage | PushPull | ErrorReply
