"""Invariants of Swim under any messages, timers and commands in any order."""

import pytest
from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, invariant, precondition, rule
from msgspec.structs import replace

from moot.gossip.address import Address
from moot.gossip.errors import CommandError
from moot.gossip.messages.member import VERSIONS, Member, SwimStatus
from moot.gossip.messages.swim import (
    Ack,
    Alive,
    Dead,
    ErrorReply,
    IndirectPing,
    Nack,
    PacketMessage,
    Ping,
    PushPull,
    StreamMessage,
    Suspect,
)
from moot.gossip.swim.events import JoinDone, MemberGone, MemberJoined, Ticket
from tests.support.swim import BroadcastFinished, SwimDriver

pytestmark = pytest.mark.slow
NAMES = ("me", "b", "c", "d", "")
names = st.sampled_from(NAMES)
incarnations = st.one_of(st.integers(0, 6), st.sampled_from([0xFFFF_FFFE, 0xFFFF_FFFF]))
addresses = st.builds(
    Address,
    st.sampled_from([bytes((127, 0, 0, last)) for last in (1, 2, 3, 4)] + [bytes(16), b""]),
    st.sampled_from([0, 7946]),
)
versions = st.sampled_from([VERSIONS, VERSIONS, b"", bytes(6), bytes((1, 2, 9, 1, 1, 1)), b"\x01"])
members = st.builds(
    Member, names, addresses, incarnations, st.sampled_from(SwimStatus), st.sampled_from([b"", b"x"]), versions
)
state_messages = st.one_of(
    st.builds(lambda member: Alive(replace(member, status=SwimStatus.ALIVE)), members),
    st.builds(Suspect, incarnations, names, names),
    st.builds(Dead, incarnations, names, names),
)
seqs = st.integers(0, 12)
packet_messages: st.SearchStrategy[PacketMessage] = st.one_of(
    state_messages,
    st.builds(Ping, seqs, names, st.none() | addresses, names),
    st.builds(IndirectPing, seqs, addresses, names, st.booleans(), st.none() | addresses, names),
    st.builds(Ack, seqs, st.binary(max_size=3)),
    st.builds(Nack, seqs),
)
stream_messages: st.SearchStrategy[StreamMessage] = st.one_of(
    st.builds(PushPull, st.booleans(), st.lists(members, max_size=4)),
    st.builds(Ping, seqs, names),
    st.builds(Ack, seqs),
    st.builds(ErrorReply, st.text(max_size=5)),
)


class SwimMachine(RuleBasedStateMachine):
    """One Swim with hostile peers."""

    def __init__(self) -> None:
        super().__init__()
        self.node = SwimDriver()
        self.left = False
        self.joins: set[Ticket] = set()
        self.broadcasts: set[Ticket] = set()
        self.before: dict[str, Member] = {}
        self.live: set[str] = set()

    @initialize(more=st.lists(st.sampled_from(NAMES[1:4]), unique=True))
    def some_members(self, more: list[str]) -> None:
        for at, name in enumerate(more):
            self.node.receive(Alive(Member(name, Address(bytes((127, 0, 0, 2 + at)), 7946), 1, SwimStatus.ALIVE)))

    @rule(messages=st.lists(packet_messages, max_size=4), source=addresses)
    def receive(self, messages: list[PacketMessage], source: Address) -> None:
        self.node.receive(*messages, source=source)

    @rule(message=stream_messages)
    def request(self, message: StreamMessage) -> None:
        self.node.request(message)

    @precondition(lambda self: self.node.streams)
    @rule(pick=st.integers(0, 30), reply=st.none() | stream_messages)
    def end_a_stream(self, pick: int, reply: StreamMessage | None) -> None:
        streams = self.node.streams
        stream = streams.pop(pick % len(streams))
        if reply is None:
            self.node.fail(stream)
        else:
            self.node.reply(stream, reply)

    @rule(pick=st.integers(0, 30))
    def fire_any_timer(self, pick: int) -> None:
        self.node.fire(self.node.timers[pick % len(self.node.timers)])

    @rule(seconds=st.floats(0, 40))
    def time_passes(self, seconds: float) -> None:
        self.node.run(seconds)

    @rule(to=st.lists(addresses, min_size=1, max_size=3))
    def join(self, to: list[Address]) -> None:
        self.joins.add(self.node.swim.join(self.node.now, to))

    @precondition(lambda self: not self.left)
    @rule(meta=st.binary(max_size=3))
    def set_meta(self, meta: bytes) -> None:
        if self.node.swim.me.incarnation < 0xFFFF_FFFF:
            self.broadcasts.add(self.node.set_meta(meta))
        else:
            with pytest.raises(CommandError):
                self.node.set_meta(meta)

    @rule()
    def leave(self) -> None:
        self.left = True
        self.broadcasts.add(self.node.leave())

    @invariant()
    def totals_agree_with_the_tables(self) -> None:
        self.node.swim.check_invariants()

    @invariant()
    def the_local_member_is_alive_until_it_leaves(self) -> None:
        assert self.node.swim.me.status is (SwimStatus.LEFT if self.left else SwimStatus.ALIVE)

    @invariant()
    def incarnation_never_falls_while_the_address_stays(self) -> None:
        now = {member.name: member for member in self.node.swim.members}
        for name, member in now.items():
            old = self.before.get(name)
            assert old is None or old.address != member.address or member.incarnation >= old.incarnation
        self.before = now

    @invariant()
    def joined_and_gone_alternate(self) -> None:
        for event in self.node.events:
            if isinstance(event, MemberJoined):
                assert event.member.name not in self.live
                self.live.add(event.member.name)
            elif isinstance(event, MemberGone):
                assert event.member.name in self.live or event.member.status is SwimStatus.LEFT  # after DEAD
                self.live.discard(event.member.name)
        for finished in self.node.take(JoinDone):
            self.joins.remove(finished.ticket)
        for broadcast in self.node.take(BroadcastFinished):
            self.broadcasts.remove(broadcast.ticket)
        self.node.events.clear()
        alive = {m.name for m in self.node.swim.members if m.status <= SwimStatus.SUSPECT}
        assert self.live == alive

    @invariant()
    def everything_sent_fits_the_wire(self) -> None:
        for packet in self.node.packets:
            for message in packet.messages:
                if isinstance(message, Suspect | Dead):
                    assert 0 <= message.incarnation <= 0xFFFF_FFFF
                elif isinstance(message, Alive):
                    assert 0 < message.member.incarnation <= 0xFFFF_FFFF
        self.node.packets.clear()

    def teardown(self) -> None:
        """Every command ends once its streams have ended and time has passed."""
        while self.node.streams:
            self.node.fail(self.node.streams.pop(0))
        self.node.run(10.0)
        self.joined_and_gone_alternate()
        assert not self.joins
        assert not self.broadcasts


TestSwimMachine = SwimMachine.TestCase
TestSwimMachine.settings = settings(max_examples=150, stateful_step_count=40, deadline=None)
