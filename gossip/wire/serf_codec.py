"""Serf's messages as bytes: a type byte and a msgpack body. They travel in user messages and push/pulls."""

from collections.abc import Callable
from functools import partial
from typing import Final

from moot.gossip.errors import LimitExceeded, WireError
from moot.gossip.pack import (
    PIECE,
    Cursor,
    DecodeCache,
    Fields,
    Slices,
    as_fields,
    flag,
    i64,
    list_of,
    octets,
    octets_of,
    pack,
    real,
    real_of,
    run_slices,
    text,
    text_of,
    u8,
    u16,
    u32,
    u64,
    unpack,
    unpack_first,
    unpack_small,
)
from moot.gossip.record import Address
from moot.gossip.serf.messages import (
    ConflictMember,
    ConflictResponse,
    Coordinate,
    EventSlot,
    Filter,
    JoinIntent,
    KeyRequest,
    KeyResponse,
    LeaveIntent,
    NodeFilter,
    Query,
    QueryResponse,
    Relay,
    SerfMessage,
    SerfPushPull,
    TagFilter,
    Unknown,
    UserEvent,
)
from moot.gossip.wire import limits

LEAVE: Final = 0
JOIN: Final = 1
STATE: Final = 2
USER_EVENT: Final = 3
QUERY: Final = 4
QUERY_RESPONSE: Final = 5
CONFLICT_RESPONSE: Final = 6
KEY_REQUEST: Final = 7
KEY_RESPONSE: Final = 8
RELAY: Final = 9

COORDINATE_VERSION: Final = b"\x01"
COORDINATE_DIMENSIONS: Final = 8

_VERSION_KEYS = (b"ProtocolMin", b"ProtocolMax", b"ProtocolCur", b"DelegateMin", b"DelegateMax", b"DelegateCur")
_KEYS: Final = {
    LEAVE: (b"LTime", b"Node", b"Prune"),
    JOIN: (b"LTime", b"Node"),
    USER_EVENT: (b"LTime", b"Name", b"Payload", b"CC"),
    QUERY: (
        *(b"LTime", b"ID", b"Addr", b"Port", b"SourceNode", b"Filters"),
        *(b"Flags", b"RelayFactor", b"Timeout", b"Name", b"Payload"),
    ),
    QUERY_RESPONSE: (b"LTime", b"ID", b"From", b"Flags", b"Payload"),
    CONFLICT_RESPONSE: (b"Name", b"Addr", b"Port", b"Tags", b"Status", *_VERSION_KEYS),
    KEY_REQUEST: (b"Key",),
    KEY_RESPONSE: (b"Result", b"Message", b"Keys", b"PrimaryKey"),
    RELAY: (b"DestAddr", b"DestName"),
}
"""The field names of each message type, in the order of Go's declaration."""
_NIL: Final = pack(None)


# ---- decoding


def read_address(fields: Fields, ip_key: bytes, port_key: bytes = b"Port") -> Address:
    """An IP address as received, empty if it is missing, and the port. Raises WireError."""
    ip = octets(fields, ip_key)
    if len(ip) not in (0, 4, 16):
        raise WireError("address", f"an address of {len(ip)} bytes")
    return Address(ip, u16(fields, port_key))


def read_name(fields: Fields, key: bytes) -> str:
    """A member's name. Raises WireError."""
    return _name_of(fields.get(key))


def _name_of(value: object) -> str:
    if type(value) is bytes and len(value) > limits.NAME_MAX:
        raise LimitExceeded("name", f"a name of more than {limits.NAME_MAX} bytes")
    return text_of(value)


def decode_serf(data: bytes) -> SerfMessage:
    """Decode a Serf message that starts with its type byte. Raises WireError.

    Returns Unknown for other types, and for the state of a push/pull, which only `read_state` decodes.
    """
    if not data:
        raise WireError("empty", "an empty user message")
    kind = data[0]
    if kind not in _KEYS:
        return Unknown(kind)
    body, rest = unpack_first(data[1:])
    fields = as_fields(body, _KEYS[kind])
    if kind == LEAVE:
        return LeaveIntent(u64(fields, b"LTime"), read_name(fields, b"Node"), flag(fields, b"Prune"))
    if kind == JOIN:
        return JoinIntent(u64(fields, b"LTime"), read_name(fields, b"Node"))
    if kind == USER_EVENT:
        name, payload = text(fields, b"Name"), octets(fields, b"Payload")
        return UserEvent(u64(fields, b"LTime"), name, payload, flag(fields, b"CC"))
    if kind == QUERY:
        return Query(
            ltime=u64(fields, b"LTime"),
            id=u32(fields, b"ID"),
            source=read_address(fields, b"Addr"),
            source_node=read_name(fields, b"SourceNode"),
            filters=list_of(fields.get(b"Filters"), octets_of),
            flags=u32(fields, b"Flags"),
            relay_factor=u8(fields, b"RelayFactor"),
            timeout_ns=i64(fields, b"Timeout"),
            name=text(fields, b"Name"),
            payload=octets(fields, b"Payload"),
        )
    if kind == QUERY_RESPONSE:
        sender, payload = read_name(fields, b"From"), octets(fields, b"Payload")
        return QueryResponse(u64(fields, b"LTime"), u32(fields, b"ID"), sender, u32(fields, b"Flags"), payload)
    if kind == CONFLICT_RESPONSE:
        return ConflictResponse(None if body is None else _read_conflict_member(fields))
    if kind == KEY_REQUEST:
        return KeyRequest(octets(fields, b"Key"))
    if kind == KEY_RESPONSE:
        keys = list_of(fields.get(b"Keys"), text_of)
        return KeyResponse(flag(fields, b"Result"), text(fields, b"Message"), keys, text(fields, b"PrimaryKey"))
    if not rest:
        raise WireError("empty", "a relay request without a message")
    destination = as_fields(fields.get(b"DestAddr"), (b"IP", b"Port", b"Zone"))
    return Relay(read_address(destination, b"IP"), read_name(fields, b"DestName"), rest)


def _read_conflict_member(fields: Fields) -> ConflictMember:
    tags = fields.get(b"Tags")
    if not isinstance(tags, dict | None):
        raise WireError("field", "the tags are not a map")
    return ConflictMember(
        name=read_name(fields, b"Name"),
        address=read_address(fields, b"Addr"),
        tags={text_of(key): text_of(value) for key, value in (tags or {}).items()},
        status=u8(fields, b"Status"),
        versions=bytes(u8(fields, key) for key in _VERSION_KEYS),
    )


# ---- encoding. Keys are in sorted order, as Go writes them.


def encode_serf(message: object) -> bytes:
    """Encode a Serf message: type byte and body."""
    kind, fields = _kind_and_fields(message)
    return kind.to_bytes() + pack(fields) + (message.inner if isinstance(message, Relay) else b"")


def _kind_and_fields(message: object) -> tuple[int, Fields | None]:
    match message:
        case LeaveIntent():
            return LEAVE, {b"LTime": message.ltime, b"Node": message.node, b"Prune": message.prune}
        case JoinIntent():
            return JOIN, {b"LTime": message.ltime, b"Node": message.node}
        case UserEvent(ltime, name, payload, coalesce):
            return USER_EVENT, {b"CC": coalesce, b"LTime": ltime, b"Name": name, b"Payload": payload or None}
        case Query():
            return QUERY, {
                b"Addr": message.source.ip or None,
                b"Filters": list(message.filters) or None,
                b"Flags": message.flags,
                b"ID": message.id,
                b"LTime": message.ltime,
                b"Name": message.name,
                b"Payload": message.payload or None,
                b"Port": message.source.port,
                b"RelayFactor": message.relay_factor,
                b"SourceNode": message.source_node,
                b"Timeout": message.timeout_ns,
            }
        case QueryResponse():
            return QUERY_RESPONSE, {
                b"Flags": message.flags,
                b"From": message.sender,
                b"ID": message.id,
                b"LTime": message.ltime,
                b"Payload": message.payload or None,
            }
        case ConflictResponse(member):
            return CONFLICT_RESPONSE, _conflict_fields(member) if member else None
        case KeyRequest():
            return KEY_REQUEST, {b"Key": message.key}
        case KeyResponse():
            return KEY_RESPONSE, {
                b"Keys": list(message.keys) or None,
                b"Message": message.text,
                b"PrimaryKey": message.primary,
                b"Result": message.result,
            }
        case Relay((ip, port), name):
            return RELAY, {b"DestAddr": {b"IP": ip or None, b"Port": port, b"Zone": ""}, b"DestName": name}
        case SerfPushPull():
            return STATE, {
                b"EventLTime": message.event_ltime,
                b"Events": [slot and _slot_fields(slot) for slot in message.events],
                b"LTime": message.ltime,
                b"LeftMembers": list(message.left_members),
                b"QueryLTime": message.query_ltime,
                b"StatusLTimes": dict(message.status_ltimes.items()),
            }
    raise AssertionError(f"not a Serf message: {message!r}")


def _conflict_fields(member: ConflictMember) -> Fields:
    fields: Fields = {
        b"Addr": member.address.ip or None,
        b"Name": member.name,
        b"Port": member.address.port,
        b"Status": member.status,
        b"Tags": dict(sorted(member.tags.items())),
        **dict(zip(_VERSION_KEYS, member.versions[:6].ljust(6, b"\0"), strict=True)),
    }
    return dict(sorted(fields.items()))


def _slot_fields(slot: EventSlot) -> Fields:
    events = [{b"Name": name, b"Payload": payload or None} for name, payload in slot.events]
    return {b"Events": events, b"LTime": slot.ltime}


# ---- filters and coordinates


def encode_filter(condition: Filter) -> bytes:
    """Encode an element of Query.filters."""
    if isinstance(condition, NodeFilter):
        return b"\x00" + pack(list(condition.names))
    return b"\x01" + pack({b"Expr": condition.expr, b"Tag": condition.tag})


def decode_filter(data: bytes) -> Filter:
    """Decode an element of Query.filters. Raises WireError."""
    if not data:
        raise WireError("empty", "an empty filter")
    if data[0] == 0:
        cursor, names = Cursor(data[1:]), list[str]()
        count = run_slices(cursor.length(limits.FILTER_NAMES_MAX))
        run_slices(cursor.for_each(count, lambda raw: names.append(text_of(unpack_small(raw)))))
        return NodeFilter(names)
    if data[0] == 1:
        fields = as_fields(unpack(data[1:]), (b"Tag", b"Expr"))
        return TagFilter(text(fields, b"Tag"), text(fields, b"Expr"))
    raise WireError("unsupported", f"filter type {data[0]}")


def encode_coordinate(coordinate: Coordinate) -> bytes:
    """The payload of an ack: a version byte and the coordinate."""
    fields = {
        b"Adjustment": float(coordinate.adjustment),
        b"Error": float(coordinate.error),
        b"Height": float(coordinate.height),
        b"Vec": list(map(float, coordinate.vec)),
    }
    return COORDINATE_VERSION + pack(fields)


def decode_coordinate(payload: bytes) -> Coordinate | None:
    """The coordinate in the payload of an ack; None if it is invalid or has an unknown version."""
    if not payload.startswith(COORDINATE_VERSION):
        return None
    try:
        fields = as_fields(unpack(payload[1:]), (b"Vec", b"Error", b"Adjustment", b"Height"))
        vec = list_of(fields.get(b"Vec"), real_of)
        if len(vec) != COORDINATE_DIMENSIONS:
            return None
        return Coordinate(vec, real(fields, b"Error"), real(fields, b"Adjustment"), real(fields, b"Height"))
    except WireError:
        return None


# ---- the state in a push/pull


def read_state(cursor: Cursor, on_error: Callable[[WireError], None]) -> Slices[SerfPushPull]:
    """Decode Serf's part of a push/pull, which starts with its type byte and can be 20 MiB. Raises WireError.

    Invalid event slots and overlong names, which Serf accepts, are left out and reported to `on_error`.
    """
    if (yield from cursor.take(1))[0] != STATE:
        raise WireError("state", "the user state is not in Serf's format")
    ltimes: dict[str, int] = {}
    left: list[str] = []

    def add_ltime(raw: bytes) -> None:
        try:
            name, ltime = _ltime_cache[raw]
            ltimes[name] = ltime
        except LimitExceeded as error:
            on_error(error)

    def add_left(raw: bytes) -> None:
        try:
            left.append(_name_of(unpack_small(raw)))
        except LimitExceeded as error:
            on_error(error)

    def read_entries(add: Callable[[bytes], None], pairs: bool) -> Slices[None]:
        count = yield from cursor.length(limits.NODES_MAX, pairs=pairs)
        yield from cursor.for_each(count, add, limits.ENTRY_SIZE, pairs=pairs)

    fields = yield from cursor.structure(
        {
            b"LTime": cursor.value,
            b"StatusLTimes": partial(read_entries, add_ltime, pairs=True),
            b"LeftMembers": partial(read_entries, add_left, pairs=False),
            b"EventLTime": cursor.value,
            b"Events": partial(_read_slots, cursor, on_error),
            b"QueryLTime": cursor.value,
        }
    )
    ltime, event_ltime, query_ltime = (u64(fields, key) for key in (b"LTime", b"EventLTime", b"QueryLTime"))
    return SerfPushPull(ltime, ltimes, left, event_ltime, fields.get(b"Events", []), query_ltime)


def _decode_ltime(pair: bytes) -> tuple[str, int]:
    """Decode a member's name and the Lamport time that follows it."""
    fields = as_fields(unpack_small(b"\x92" + pair), (b"Name", b"LTime"))  # 0x92 starts an array of two
    return read_name(fields, b"Name"), u64(fields, b"LTime")


_ltime_cache = DecodeCache(_decode_ltime, limits.MEMBER_CACHE_MAX // 2)


def _read_slots(cursor: Cursor, on_error: Callable[[WireError], None]) -> Slices[list[EventSlot | None]]:
    """Decode the event buffer. Invalid slots are left out, and the first one is reported to `on_error`."""
    encoded: list[bytes] = []
    yield from cursor.for_each((yield from cursor.length(limits.EVENT_SLOTS_MAX)), encoded.append)
    slots: list[EventSlot | None] = []
    event_count = work = 0
    for index, raw in enumerate(encoded):
        if raw == _NIL:
            slots.append(None)
            continue
        events: list[tuple[str, bytes]] = []
        try:
            if len(raw) > limits.EVENT_SLOT_MAX or event_count > limits.EVENTS_MAX:
                raise LimitExceeded("slot", f"an event slot of {len(raw)} bytes after {event_count} events")
            slots.append((yield from _read_slot(Cursor(raw), events)))
        except WireError as error:
            if len(slots) == index:
                on_error(error)
        event_count += len(events)
        cursor.overhead += limits.ENTRY_SIZE * (1 + len(events))
        work += len(raw) + limits.ENTRY_SIZE * (1 + len(events))
        if work > PIECE:
            work = 0
            yield
    return slots


def _read_slot(cursor: Cursor, events: list[tuple[str, bytes]]) -> Slices[EventSlot]:
    """Decode one slot. Its events are appended to `events`, so that the caller can count them after an error."""

    def add(raw: bytes) -> None:
        event = as_fields(unpack_small(raw), (b"Name", b"Payload"))
        events.append((text(event, b"Name"), octets(event, b"Payload")))

    def read_events() -> Slices[None]:
        yield from cursor.for_each((yield from cursor.length(limits.SLOT_EVENTS_MAX)), add)

    fields = yield from cursor.structure({b"LTime": cursor.value, b"Events": read_events})
    return EventSlot(u64(fields, b"LTime"), events)
