"""Datagrams for a running member. Each part of the input is one datagram."""

from collections.abc import Iterator
from itertools import cycle

from msgspec.structs import replace

from moot.gossip.messages.serf import Coordinate, KeyRequest, KeyResponse, QueryResponse, Relay
from moot.gossip.messages.swim import Ack, Dead, Nack, PacketMessage, Ping, Suspect, User
from moot.gossip.serf.received_queries import KEY_QUERIES
from moot.gossip.wire import codec, packet
from moot.gossip.wire.serf_codec import encode_coordinate, encode_serf
from tests.fuzz import engine, inputs, mutations
from tests.fuzz.engine import NAME, PEERS, SETUPS, Engine
from tests.gossip.golden.wire_vectors import vectors
from tests.support.swim import PEER, alive
from tests.support.vectors import load

MUTATIONS = (mutations.replace_packed_value, mutations.replace_packed_text, mutations.splice_parts)


def check(data: bytes) -> None:
    setup, datagrams = inputs.split(data, SETUPS)
    member = Engine(setup)
    probed, _ = member.sent(Ping)[-1]
    for datagram, source in zip(datagrams, cycle((probed, PEER))):
        member.run(0.05)
        member.receive_datagram(_wrap(datagram, member) if setup.wraps else datagram, source)
    member.check_health()


def _wrap(content: bytes, member: Engine) -> bytes:
    if member.wire.compress:
        content = packet.compressed(content)
    if member.keyring is not None:
        content = member.keyring.encrypt(content, member.wire.label)
    return packet.label_header(member.wire.label) + content


def seeds() -> list[bytes]:
    found = [inputs.join(engine.RAW_LABELLED, *(bytes.fromhex(item["hex"]) for item in vectors("labels").values()))]
    for capture in load("captured_udp")["scenarios"]:
        setup = engine.RAW_ENCRYPTED if capture["keys_hex"] else engine.RAW_PLAIN
        found += _in_groups(setup, [bytes.fromhex(item["hex"]) for item in capture["packets"]])
    for setup in (engine.WRAPPED_PLAIN, engine.WRAPPED_ENCRYPTED):
        found += _in_groups(setup, list(_recorded_messages()))
        found += _in_groups(setup, [codec.encode(message) for message in _messages_for(Engine(SETUPS[setup]))])
    return [*found, inputs.join(engine.WRAPPED_COMPRESSED, codec.encode(alive("new")))]


def _in_groups(setup: int, datagrams: list[bytes]) -> list[bytes]:
    return [inputs.join(setup, *datagrams[start : start + 6]) for start in range(0, len(datagrams), 6)]


def _recorded_messages() -> Iterator[bytes]:
    for vector in vectors("memberlist_messages").values():
        yield bytes.fromhex(vector["hex"])
    for vector in vectors("serf_messages").values():
        yield bytes((codec.USER,)) + bytes.fromhex(vector["hex"])
    for step in load("state_trace")["steps"]:
        yield from map(bytes.fromhex, step["send_udp_hex"])
    for step in load("serf_trace")["steps"]:
        yield from (bytes.fromhex(sent["udp_hex"]) for sent in step.get("send", ()) if "udp_hex" in sent)


def _messages_for(member: Engine) -> Iterator[PacketMessage]:
    """Messages that depend on the member's random numbers and names, which a fuzzer would not guess."""
    _, probe = member.sent(Ping)[-1]
    yield from (Ack(probe.seq, encode_coordinate(Coordinate([0.01] * 8, 0.5, 0.0, 0.001))), Nack(probe.seq))
    for query in (member.query, member.key_query):
        for sender in PEERS:
            yield User(QueryResponse(query.ltime, query.id, sender, payload=encode_serf(KeyResponse(True, ""))))
    for name in (NAME, "node-a", "failed", "left"):
        yield from (Suspect(1, name, "node-b"), Dead(2, name, "node-b"), alive(name, 3))
    yield User(Relay(PEERS["node-a"], "node-a", encode_serf(QueryResponse(1, 1, "node-b"))))
    request = encode_serf(KeyRequest(bytes(16)))
    for ltime, name in enumerate(KEY_QUERIES.values(), start=10):
        yield User(replace(member.query, ltime=ltime, name=name, payload=request, source=PEERS["node-a"]))
