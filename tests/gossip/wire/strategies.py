"""Hypothesis strategies for all valid messages."""

from hypothesis import strategies as st
from msgspec.structs import replace

from moot.gossip.address import Address
from moot.gossip.messages import serf, swim
from moot.gossip.messages.member import VERSIONS, Member, SwimStatus
from moot.gossip.wire.serf_codec import encode_serf


def _text(data: bytes) -> str:
    return data.decode("utf-8", "surrogateescape")


# lengths around the borders of msgpack's families, and bytes that are not UTF-8
sizes = st.one_of(st.integers(0, 40), st.sampled_from([31, 32, 127, 128, 255, 256, 300]))
blobs = st.one_of(st.binary(max_size=40), sizes.map(lambda size: b"\xff" * size))
texts = st.one_of(st.text(max_size=20).map(lambda text: _text(text.encode("utf-8", "replace"))), blobs.map(_text))
names = texts.filter(bool)
u8s = st.integers(0, 0xFF)
u16s = st.one_of(st.integers(0, 0xFFFF), st.sampled_from([0, 127, 128, 255, 256, 7946]))
u32s = st.one_of(st.integers(0, 0xFFFFFFFF), st.sampled_from([0, 127, 128, 65535, 65536]))
u64s = st.one_of(st.integers(0, (1 << 64) - 1), st.sampled_from([0, 1, 1 << 32]))
ips = st.one_of(st.binary(min_size=4, max_size=4), st.binary(min_size=16, max_size=16))
addresses = st.builds(Address, ips, u16s)
sources = st.none() | st.builds(Address, ips, st.integers(1, 0xFFFF))

members = st.builds(
    Member,
    names,
    addresses,
    u32s,
    st.sampled_from(SwimStatus),
    st.one_of(blobs, st.just(b"m" * 512)),
    st.one_of(st.just(VERSIONS), st.binary(max_size=8)),
)
pings = st.builds(swim.Ping, u32s, texts, sources, texts)
acks = st.builds(swim.Ack, u32s, st.one_of(blobs, st.just(b"p" * 16_000)))
messages_of_swim: st.SearchStrategy[swim.PacketMessage] = st.one_of(
    pings.filter(lambda ping: len(ping.node) > 2),  # packets carry no pings that are shorter than their acks
    st.builds(swim.IndirectPing, u32s, addresses, texts, st.booleans(), sources, texts).filter(
        lambda ping: ping.source or not ping.nack
    ),
    st.builds(swim.Ack, u32s, blobs),
    st.builds(swim.Nack, u32s),
    st.builds(swim.Suspect, u32s, texts, texts),
    st.builds(swim.Dead, u32s, texts, texts),
    members.map(lambda member: swim.Alive(replace(member, status=SwimStatus.ALIVE))),
)
slots = st.builds(serf.EventSlot, u64s, st.lists(st.tuples(texts, blobs), max_size=3))
states = st.builds(
    serf.SerfPushPull,
    u64s,
    st.dictionaries(texts, u64s, max_size=5),
    st.lists(texts, max_size=4),
    u64s,
    st.lists(st.none() | slots.filter(lambda slot: slot.ltime or slot.events), max_size=5),
    u64s,
)
tags = st.dictionaries(texts, texts, max_size=3)
i64s = st.integers(-(1 << 63), (1 << 63) - 1)
queries = st.builds(
    serf.Query, u64s, u32s, addresses, texts, st.lists(blobs, max_size=3), u32s, u8s, i64s, texts, blobs
)
conflict_members = st.builds(
    serf.ConflictMember, names, addresses, tags, st.integers(0, 4), st.binary(min_size=6, max_size=6)
)
user_bodies: st.SearchStrategy[serf.SerfMessage] = st.one_of(
    st.builds(serf.LeaveIntent, u64s, texts, st.booleans()),
    st.builds(serf.JoinIntent, u64s, texts),
    st.builds(serf.UserEvent, u64s, texts, blobs, st.booleans()),
    queries,
    st.builds(serf.QueryResponse, u64s, u32s, texts, u32s, blobs),
    st.builds(serf.ConflictResponse, st.none() | conflict_members),
    st.builds(serf.KeyRequest, blobs),
    st.builds(serf.KeyResponse, st.booleans(), texts, st.lists(texts, max_size=3), texts),
    st.builds(serf.Relay, addresses, texts, blobs.filter(bool)),
)
messages_of_serf = user_bodies | states
users = user_bodies.map(lambda body: swim.User(body, encode_serf(body)))
packet_messages: st.SearchStrategy[swim.PacketMessage] = st.one_of(messages_of_swim, users)
push_pulls = st.builds(swim.PushPull, st.booleans(), st.lists(members, max_size=4), st.none() | states)
stream_messages: st.SearchStrategy[swim.StreamMessage] = st.one_of(
    pings, acks, users, push_pulls, st.builds(swim.ErrorReply, texts)
)
