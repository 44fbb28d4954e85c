"""Loads the recorded vectors, and compares messages with them by Go's field names."""

import json
from pathlib import Path
from typing import Any

from moot.gossip.record import Address
from moot.gossip.serf import messages as serf
from moot.gossip.swim import messages as swim
from moot.gossip.swim.members import Member
from moot.gossip.wire.serf_codec import decode_filter

FOLDER = Path(__file__).parent.parent / "vectors"
NO_SOURCE = Address(b"", 0)
FRAMING = {"type", "inner", "inner_type", "UserStateLen", "UserMsgLen", "states", "user_state_hex"}
"""Fields of the vectors that describe the framing, which has its own tests."""


def load(name: str) -> dict[str, Any]:
    """One file of vectors, such as "lzw"."""
    content: dict[str, Any] = json.loads((FOLDER / f"{name}.json").read_text())
    return content


def vectors(name: str) -> dict[str, dict[str, Any]]:
    """The vectors of a file by their names."""
    return {vector["name"]: vector for vector in load(name)["vectors"]}


def _node(member: Member, name_key: str) -> dict[str, object]:
    return {
        name_key: member.name,
        "Addr": member.address.ip,
        "Port": member.address.port,
        "Meta": member.meta,
        "Incarnation": member.incarnation,
        "Vsn": member.versions,
    }


def _source(message: swim.Ping | swim.IndirectPing) -> dict[str, object]:
    source = message.source or NO_SOURCE
    return {"SourceAddr": source.ip, "SourcePort": source.port, "SourceNode": message.source_node}


def describe(message: object) -> dict[str, object]:
    """A memberlist message by Go's field names; byte strings are bytes, nil and empty are the same."""
    match message:
        case swim.Ping():
            return {"SeqNo": message.seq, "Node": message.node, **_source(message)}
        case swim.IndirectPing():
            target = {"Target": message.target.ip, "Port": message.target.port}
            return {"SeqNo": message.seq, "Node": message.node, "Nack": message.nack, **target, **_source(message)}
        case swim.Ack():
            return {"SeqNo": message.seq, "Payload": message.payload}
        case swim.Nack():
            return {"SeqNo": message.seq}
        case swim.Suspect() | swim.Dead():
            return {"Incarnation": message.incarnation, "Node": message.node, "From": message.source}
        case swim.Alive():
            return _node(message.member, "Node")
        case swim.ErrorReply():
            return {"Error": message.text}
        case swim.PushPull():
            return {
                "Join": message.join,
                "Nodes": len(message.members),
                "states": [{**_node(member, "Name"), "State": int(member.status)} for member in message.members],
            }
        case swim.User():
            return describe_serf(message.body)
    raise AssertionError(message)


def describe_serf(message: object) -> dict[str, object]:
    """The same for a Serf message."""
    match message:
        case serf.LeaveIntent():
            return {"LTime": message.ltime, "Node": message.node, "Prune": message.prune}
        case serf.JoinIntent():
            return {"LTime": message.ltime, "Node": message.node}
        case serf.UserEvent():
            head = {"LTime": message.ltime, "Name": message.name}
            return {**head, "Payload": message.payload, "CC": message.coalesce}
        case serf.Query():
            return _describe_query(message)
        case serf.QueryResponse():
            head = {"LTime": message.ltime, "ID": message.id, "From": message.sender}
            return {**head, "Flags": message.flags, "Payload": message.payload}
        case serf.Relay():
            ip, port = message.destination
            return {"DestAddr": {"IP": ip, "Port": port, "Zone": ""}, "DestName": message.destination_name}
        case serf.ConflictResponse():
            return _describe_conflict(message)
        case serf.KeyRequest():
            return {"Key": message.key}
        case serf.KeyResponse():
            head = {"Result": message.result, "Message": message.text}
            return {**head, "Keys": message.keys, "PrimaryKey": message.primary}
        case serf.SerfPushPull():
            return _describe_state(message)
    raise AssertionError(message)


def _describe_query(message: serf.Query) -> dict[str, object]:
    return {
        "LTime": message.ltime,
        "ID": message.id,
        "Addr": message.source.ip,
        "Port": message.source.port,
        "SourceNode": message.source_node,
        "Filters": message.filters,
        "Flags": message.flags,
        "RelayFactor": message.relay_factor,
        "Timeout": message.timeout_ns,
        "Timeout_ns": message.timeout_ns,
        "Name": message.name,
        "Payload": message.payload,
    }


def _describe_conflict(message: serf.ConflictResponse) -> dict[str, object]:
    member = message.member
    if member is None:
        return {"member": None}
    names = ("ProtocolMin", "ProtocolMax", "ProtocolCur", "DelegateMin", "DelegateMax", "DelegateCur")
    return {
        "Name": member.name,
        "Addr": member.address.ip,
        "Port": member.address.port,
        "Tags": dict(member.tags),
        "Status": member.status,
        **dict(zip(names, member.versions, strict=True)),
    }


def _describe_state(message: serf.SerfPushPull) -> dict[str, object]:
    return {
        "LTime": message.ltime,
        "EventLTime": message.event_ltime,
        "QueryLTime": message.query_ltime,
        "StatusLTimes": dict(message.status_ltimes),
        "LeftMembers": message.left_members,
        "Events": [
            slot and {"LTime": slot.ltime, "Events": [{"Name": name, "Payload": load} for name, load in slot.events]}
            for slot in message.events
        ],
    }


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
        return len(recorded) == len(found) and all(map(_same, recorded, found))
    return bool(expected == found)
