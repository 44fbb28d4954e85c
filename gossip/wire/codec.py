"""memberlist's messages as bytes.

A message is a type byte and a msgpack structure. A user message is a type byte and a message of Serf.
`packet` and `stream` have the layers around messages.
"""

from typing import Final

from moot.gossip.errors import LimitExceeded, WireError
from moot.gossip.pack import Fields, as_fields, flag, octets, pack, text, u8, u32, unpack, unpack_small
from moot.gossip.record import Address
from moot.gossip.swim.members import Member, Status
from moot.gossip.swim.messages import (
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
from moot.gossip.wire.limits import ERROR_TEXT_MAX, META_MAX, VERSIONS_MAX
from moot.gossip.wire.serf_codec import decode_serf, encode_serf, read_address, read_name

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

_SOURCE_KEYS: Final = (b"SourceAddr", b"SourcePort", b"SourceNode")
KEYS: Final = {
    PING: (b"SeqNo", b"Node", *_SOURCE_KEYS),
    INDIRECT_PING: (b"SeqNo", b"Target", b"Port", b"Node", b"Nack", *_SOURCE_KEYS),
    ACK: (b"SeqNo", b"Payload"),
    SUSPECT: (b"Incarnation", b"Node", b"From"),
    ALIVE: (b"Incarnation", b"Node", b"Addr", b"Port", b"Meta", b"Vsn"),
    DEAD: (b"Incarnation", b"Node", b"From"),
    NACK: (b"SeqNo",),
    ERROR: (b"Error",),
}
"""The field names of each message type, in the order of Go's declaration."""
HEADER_KEYS: Final = (b"Nodes", b"UserStateLen", b"Join")
MEMBER_KEYS: Final = (b"Name", b"Addr", b"Port", b"Meta", b"Incarnation", b"State", b"Vsn")


# ---- decoding


def decode(data: bytes) -> PacketMessage | ErrorReply:
    """Decode a message that starts with its type byte. Bytes after its structure are ignored. Raises WireError."""
    if not data:
        raise WireError("empty", "an empty message")
    kind, body = data[0], data[1:]
    if kind == USER:
        return User(decode_serf(body), body)
    if kind not in KEYS:
        raise WireError("unsupported", f"message type {kind}")
    return read_body(kind, unpack(body))


def read_body(kind: int, body: object) -> PacketMessage | ErrorReply:
    """Create a message of a type in `KEYS` from its decoded structure. Raises WireError."""
    fields = as_fields(body, KEYS[kind])
    if kind == ACK:
        return Ack(u32(fields, b"SeqNo"), octets(fields, b"Payload"))
    if kind == PING:
        return Ping(u32(fields, b"SeqNo"), read_name(fields, b"Node"), *_read_source(fields))
    if kind == INDIRECT_PING:
        target, node = read_address(fields, b"Target"), read_name(fields, b"Node")
        return IndirectPing(u32(fields, b"SeqNo"), target, node, flag(fields, b"Nack"), *_read_source(fields))
    if kind == NACK:
        return Nack(u32(fields, b"SeqNo"))
    if kind == ALIVE:
        return Alive(_read_member(fields, b"Node", Status.ALIVE))
    if kind == SUSPECT:
        return Suspect(u32(fields, b"Incarnation"), read_name(fields, b"Node"), read_name(fields, b"From"))
    if kind == DEAD:
        return Dead(u32(fields, b"Incarnation"), read_name(fields, b"Node"), read_name(fields, b"From"))
    return ErrorReply(text(fields, b"Error")[:ERROR_TEXT_MAX])


def decode_member(data: bytes) -> Member:
    """Decode a member of a push/pull. Raises WireError."""
    fields = as_fields(unpack_small(data), MEMBER_KEYS)
    state = u8(fields, b"State")
    if state > Status.LEFT:
        raise WireError("field", f"member state {state}")
    return _read_member(fields, b"Name", Status(state))


def _read_source(fields: Fields) -> tuple[Address | None, str]:
    """The address and name of a ping's sender. The address is None if its IP address or port is missing."""
    source = read_address(fields, b"SourceAddr", b"SourcePort")
    return source if source.ip and source.port else None, read_name(fields, b"SourceNode")


def _read_member(fields: Fields, name_key: bytes, status: Status) -> Member:
    """The member in an alive message or a push/pull.

    Deviation: a member needs a name, and its meta is limited to 512 bytes, as in newer releases of memberlist.
    """
    name = read_name(fields, name_key)
    if not name:
        raise WireError("name", "a member without a name")
    meta = octets(fields, b"Meta")
    versions = octets(fields, b"Vsn")
    if len(meta) > META_MAX:
        raise LimitExceeded("meta", f"meta of {len(meta)} bytes, more than {META_MAX}")
    if len(versions) > VERSIONS_MAX:
        raise LimitExceeded("versions", f"a version vector of {len(versions)} bytes")
    return Member(name, read_address(fields, b"Addr"), u32(fields, b"Incarnation"), status, meta, versions)


# ---- encoding. Keys are in sorted order, as Go writes them.


def encode(message: Message) -> bytes:
    """Encode a message as type byte and body. A received user message reuses its original bytes."""
    fields: dict[bytes, object]
    match message:
        case User():
            return bytes((USER,)) + (message.raw or _encode_payload(message.body))
        case Ack():
            kind, fields = ACK, {b"Payload": message.payload or None, b"SeqNo": message.seq}
        case Ping():
            kind, fields = PING, {b"Node": message.node, b"SeqNo": message.seq, **_source_fields(message)}
        case Alive():
            kind, member = ALIVE, message.member
            fields = {
                b"Addr": member.address.ip or None,
                b"Incarnation": member.incarnation,
                b"Meta": member.meta or None,
                b"Node": member.name,
                b"Port": member.address.port,
                b"Vsn": member.versions or None,
            }
        case Suspect() | Dead():
            kind = SUSPECT if isinstance(message, Suspect) else DEAD
            fields = {b"From": message.source, b"Incarnation": message.incarnation, b"Node": message.node}
        case IndirectPing():
            kind = INDIRECT_PING
            fields = {
                b"Nack": message.nack,
                b"Node": message.node,
                b"Port": message.target.port,
                b"SeqNo": message.seq,
                **_source_fields(message),
                b"Target": message.target.ip or None,
            }
        case Nack():
            kind, fields = NACK, {b"SeqNo": message.seq}
        case ErrorReply():
            kind, fields = ERROR, {b"Error": message.text}
        case PushPull():
            return _encode_push_pull(message)
    return kind.to_bytes() + pack(fields)


def size_of(message: Message) -> int:
    """The size of the encoded message in bytes."""
    return len(encode(message))


def _source_fields(message: Ping | IndirectPing) -> dict[bytes, object]:
    """The optional fields of a ping that are not empty."""
    ip, port = message.source or (b"", 0)
    fields = ((b"SourceAddr", ip), (b"SourceNode", message.source_node), (b"SourcePort", port))
    return {key: value for key, value in fields if value}


def _encode_payload(body: object) -> bytes:
    return body if isinstance(body, bytes) else encode_serf(body)


def _encode_push_pull(message: PushPull) -> bytes:
    """A header, one structure per member, and Serf's state."""
    state = b"" if message.state is None else _encode_payload(message.state)
    header = {b"Join": message.join, b"Nodes": len(message.members), b"UserStateLen": len(state)}
    parts = [bytes((PUSH_PULL,)), pack(header)]
    for member in message.members:
        fields = {
            b"Addr": member.address.ip or None,
            b"Incarnation": member.incarnation,
            b"Meta": member.meta or None,
            b"Name": member.name,
            b"Port": member.address.port,
            b"State": member.status,
            b"Vsn": member.versions or None,
        }
        parts.append(pack(fields))
    return b"".join((*parts, state))
