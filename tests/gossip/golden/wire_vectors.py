"""Loads the recorded vectors, and compares messages with them by Go's field names."""

import inspect
from typing import Any

from moot.gossip.address import Address
from moot.gossip.messages import serf, swim
from moot.gossip.messages.member import Member
from moot.gossip.wire.serf_codec import decode_filter
from tests.support.vectors import load

NO_SOURCE = Address(b"", 0)
FRAMING = {"type", "inner", "inner_type", "UserStateLen", "UserMsgLen", "states", "user_state_hex"}
"""Fields of the vectors that describe the framing, which has its own tests."""


def vectors(name: str) -> dict[str, dict[str, Any]]:
    """The vectors of a file by their names."""
    return {vector["name"]: vector for vector in load(name)["vectors"]}


GO_NAMES = {
    "seq": "SeqNo",
    "ltime": "LTime",
    "event_ltime": "EventLTime",
    "query_ltime": "QueryLTime",
    "status_ltimes": "StatusLTimes",
    "id": "ID",
    "source": "From",
    "sender": "From",
    "coalesce": "CC",
    "versions": "Vsn",
    "text": "Message",
    "primary": "PrimaryKey",
    "destination_name": "DestName",
}
"""Other fields have the same name in Go, in camel case."""
VERSION_NAMES = ("ProtocolMin", "ProtocolMax", "ProtocolCur", "DelegateMin", "DelegateMax", "DelegateCur")


def describe(message: object) -> dict[str, object]:
    """A message or a part of one by Go's field names."""
    if isinstance(message, swim.User):
        return describe(message.body)
    names = inspect.get_annotations(type(message))
    fields = {GO_NAMES.get(name, name.title().replace("_", "")): getattr(message, name) for name in names}
    return fields | _reshaped(message)


def _reshaped(message: object) -> dict[str, object]:
    """The fields that have another structure in Go."""
    match message:
        case swim.Ping():
            return dict(zip(("SourceAddr", "SourcePort"), message.source or NO_SOURCE, strict=True))
        case swim.IndirectPing():
            ip, port = message.source or NO_SOURCE
            return {"SourceAddr": ip, "SourcePort": port, "Target": message.target.ip, "Port": message.target.port}
        case Member():
            return {"Addr": message.address.ip, "Port": message.address.port, "State": int(message.status)}
        case swim.Alive():
            return {"Node": message.member.name, **describe(message.member)}
        case swim.ErrorReply():
            return {"Error": message.text}
        case swim.PushPull():
            return {"Nodes": len(message.members)}
        case serf.Query(source=(ip, port)):
            return {"Addr": ip, "Port": port, "Timeout": message.timeout_ns, "Timeout_ns": message.timeout_ns}
        case serf.Relay(destination=(ip, port)):
            return {"DestAddr": {"IP": ip, "Port": port, "Zone": ""}}
        case serf.ConflictResponse():
            return describe(message.member) if message.member else {"member": None}
        case serf.ConflictMember(address=(ip, port)):
            return {"Addr": ip, "Port": port, **dict(zip(VERSION_NAMES, message.versions, strict=True))}
        case serf.SerfPushPull():
            return {"Events": [slot and describe(slot) for slot in message.events]}
        case serf.EventSlot():
            return {"Events": [{"Name": name, "Payload": payload} for name, payload in message.events]}
    return {}


def assert_same(recorded: dict[str, Any], found: dict[str, object]) -> None:
    """Check that every recorded field was decoded to the same value."""
    for key, value in recorded.items():
        name = key.removesuffix("_hex")
        if key in FRAMING:
            continue
        assert name in found, f"{name} is not described"
        expected = _unhexed(value) if key.endswith("_hex") else value
        assert _same(expected, found[name]), f"{name}: recorded {value!r}, found {found[name]!r}"


def _unhexed(value: Any) -> object:  # noqa: ANN401 - JSON of any shape
    return [bytes.fromhex(item) for item in value] if isinstance(value, list) else bytes.fromhex(value)


def _filter(recorded: dict[str, Any]) -> serf.Filter:
    value = recorded["value"]
    return serf.TagFilter(value["Tag"], value["Expr"]) if recorded["filter_type"] else serf.NodeFilter(value)


def _same(expected: Any, found: object) -> bool:  # noqa: ANN401 - JSON of any shape
    if isinstance(expected, dict) and set(expected) == {"hex"}:
        return found == bytes.fromhex(expected["hex"])
    if isinstance(expected, dict) and set(expected) == {"slots", "non_nil"}:
        assert isinstance(found, list)
        used = [slot for slot in found if slot is not None]
        return len(found) == expected["slots"] and _same(expected["non_nil"], used)
    if isinstance(expected, dict) and isinstance(found, dict):
        plain = {key.removesuffix("_hex"): _unhexed(item) for key, item in expected.items() if key.endswith("_hex")}
        plain |= {key: item for key, item in expected.items() if not key.endswith("_hex")}
        return plain.keys() == found.keys() and all(_same(plain[key], found[key]) for key in plain)
    if isinstance(expected, dict) and isinstance(found, bytes):
        return _filter(expected) == decode_filter(found)
    if isinstance(found, bytes):
        return found == (expected.encode() if isinstance(expected, str) else bytes(expected or b""))
    if isinstance(found, list | tuple):
        recorded = expected or []
        return len(recorded) == len(found) and all(map(_same, recorded, found, strict=False))
    return bool(expected == found)
