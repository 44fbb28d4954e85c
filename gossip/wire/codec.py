"""Encodes and decodes memberlist's messages.

A message is a type byte and a msgpack structure. A user message is a type byte and a Serf message.
`packet` and `stream` add the outer layers.
"""

from functools import lru_cache
from typing import Final

from msgspec.structs import astuple

from moot.gossip.address import Address
from moot.gossip.config import META_MAX
from moot.gossip.errors import LimitExceeded, WireError
from moot.gossip.messages.member import Member, SwimStatus
from moot.gossip.messages.swim import (
    Ack,
    Alive,
    Dead,
    ErrorReply,
    IndirectPing,
    Message,
    Nack,
    PacketMessage,
    Ping,
    PushPull,
    Suspect,
    User,
)
from moot.gossip.wire.layout import Layout, address, node_name
from moot.gossip.wire.limits import ENCODED_MAX, ERROR_TEXT_MAX, VERSIONS_MAX
from moot.gossip.wire.pack import ContainerLimit, Fields, flag, octets, pack, text, u8, u32, unpack_first
from moot.gossip.wire.serf_codec import decode_serf, encode_serf

PING: Final = 0
INDIRECT_PING: Final = 1
ACK: Final = 2
SUSPECT: Final = 3
ALIVE: Final = 4
DEAD: Final = 5
PUSH_PULL: Final = 6
COMPOUND: Final = 7
USER: Final = 8
COMPRESS: Final = 9
ENCRYPT: Final = 10
NACK: Final = 11
HAS_CRC: Final = 12
ERROR: Final = 13
HAS_LABEL: Final = 244


def _source(fields: Fields, key: bytes) -> Address | None:
    """Read the address of a ping's sender. Returns None if the IP address or the port is missing."""
    source = address(fields, key)
    return source if source.ip and source.port else None


def _member(name: str, at: Address, meta: bytes, incarnation: int, state: int, versions: bytes) -> Member:
    """Validate the member in an alive message or a push/pull.

    Deviation: a member needs a name, and its metadata is limited to 512 bytes, as in newer memberlist releases.
    """
    if not name:
        raise WireError("name", "a member without a name")
    if state > SwimStatus.LEFT:
        raise WireError("field", f"member state {state}")
    if len(meta) > META_MAX:
        raise LimitExceeded("meta", f"meta of {len(meta)} bytes, more than {META_MAX}")
    if len(versions) > VERSIONS_MAX:
        raise LimitExceeded("versions", f"a version list of {len(versions)} bytes")
    return Member(name, at, incarnation, SwimStatus(state), meta, versions)


def _alive(incarnation: int, name: str, at: Address, meta: bytes, versions: bytes) -> Alive:
    return Alive(_member(name, at, meta, incarnation, SwimStatus.ALIVE, versions))


_SOURCE: Final = {"SourceAddr": _source, "SourceNode": node_name}
LAYOUTS: Final[dict[int, Layout[PacketMessage | ErrorReply]]] = {
    PING: Layout(Ping, SeqNo=u32, Node=node_name, **_SOURCE),
    INDIRECT_PING: Layout(IndirectPing, SeqNo=u32, Target=address, Node=node_name, Nack=flag, **_SOURCE),
    ACK: Layout(Ack, SeqNo=u32, Payload=octets),
    SUSPECT: Layout(Suspect, Incarnation=u32, Node=node_name, From=node_name),
    ALIVE: Layout(_alive, Incarnation=u32, Node=node_name, Addr=address, Meta=octets, Vsn=octets),
    DEAD: Layout(Dead, Incarnation=u32, Node=node_name, From=node_name),
    NACK: Layout(Nack, SeqNo=u32),
    ERROR: Layout(ErrorReply, Error=lambda fields, key: text(fields, key)[:ERROR_TEXT_MAX]),
}
_KINDS: Final = {layout.create: kind for kind, layout in LAYOUTS.items()}
MEMBER: Final = Layout(_member, Name=node_name, Addr=address, Meta=octets, Incarnation=u32, State=u8, Vsn=octets)
HEADER_KEYS: Final = (b"Nodes", b"UserStateLen", b"Join")


def decode(data: bytes, limit: ContainerLimit | None = None) -> PacketMessage | ErrorReply:
    """Decode a message that starts with its type byte. Bytes after its structure are ignored. Raises WireError."""
    if not data:
        raise WireError("empty", "an empty message")
    kind = data[0]
    body = data[1:]
    if kind == USER:
        return User(decode_serf(body, limit), body)
    if kind not in LAYOUTS:
        raise WireError("unsupported", f"message type {kind}")
    return LAYOUTS[kind].read(unpack_first(body, limit)[0])


def encode(message: Message) -> bytes:
    """Encode a message as a type byte and a body. A received user message keeps its original bytes."""
    if isinstance(message, User):
        return USER.to_bytes() + (message.raw or _encode_payload(message.body))
    if isinstance(message, PushPull):
        return _encode_push_pull(message)
    return _encode_gossip(message) if isinstance(message, (Alive, Suspect, Dead)) else _encode_fields(message)


def _encode_fields(message: Alive | Suspect | Dead | Ping | IndirectPing | Ack | Nack | ErrorReply) -> bytes:
    if isinstance(message, Alive):
        kind = ALIVE
        member = message.member
        fields = LAYOUTS[kind].write(member.incarnation, member.name, member.address, member.meta, member.versions)
    else:
        kind = _KINDS[type(message)]
        fields = LAYOUTS[kind].write(*astuple(message))
    if kind in (PING, INDIRECT_PING):  # memberlist omits the sender's fields if they are empty
        fields = {key: value for key, value in fields.items() if value or not key.startswith(b"Source")}
    return kind.to_bytes() + pack(fields)


_encode_gossip: Final = lru_cache(maxsize=ENCODED_MAX)(_encode_fields)
"""A member sends each such message about ten times, in as many packets."""


def size_of(message: Message) -> int:
    return len(encode(message))


def _encode_payload(body: object) -> bytes:
    return body if isinstance(body, bytes) else encode_serf(body)


def _encode_push_pull(message: PushPull) -> bytes:
    """Encode a header, one structure per member, and Serf's state."""
    state = b"" if message.state is None else _encode_payload(message.state)
    header = encode_push_pull_header(message, len(state))
    return b"".join((header, *map(encode_member, message.members), state))


def encode_push_pull_header(message: PushPull, state_size: int) -> bytes:
    """The type byte and the header of a push/pull whose state takes `state_size` bytes."""
    header = {b"Join": message.join, b"Nodes": len(message.members), b"UserStateLen": state_size}
    return PUSH_PULL.to_bytes() + pack(header)


def encode_member(member: Member) -> bytes:
    """A member's entry in a push/pull."""
    fields = {  # `MEMBER.write` would be too slow for large pools
        b"Addr": member.address.ip or None,
        b"Incarnation": member.incarnation,
        b"Meta": member.meta or None,
        b"Name": member.name,
        b"Port": member.address.port,
        b"State": member.status,
        b"Vsn": member.versions or None,
    }
    return pack(fields)
