"""Invariants of Serf under any messages, timers and commands in any order."""

from collections import Counter
from contextlib import suppress
from functools import partial

import pytest
from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, invariant, precondition, rule

from moot.gossip.config import LAN
from moot.gossip.errors import CommandError
from moot.gossip.messages.member import Member, SwimStatus
from moot.gossip.messages.serf import (
    EventSlot,
    JoinIntent,
    KeyOperation,
    LeaveIntent,
    NodeFilter,
    Query,
    QueryParams,
    QueryResponse,
    SerfPushPull,
    UserEvent,
)
from moot.gossip.messages.swim import Ack, Alive, Dead, Ping, Suspect
from moot.gossip.serf.context import SerfState
from moot.gossip.serf.events import (
    CommandDone,
    KeysDone,
    MemberChange,
    MemberEvent,
    QueryAcked,
    QueryAnswered,
    QueryDone,
    QueryReceived,
    UserEventReceived,
)
from moot.gossip.serf.lamport import JUMP_MAX, LTIME_MAX
from moot.gossip.serf.members import MemberStatus
from moot.gossip.swim.effects import Timer
from moot.gossip.wire.serf_codec import encode_filter
from tests.support.serf import SERF_TIMERS, SerfDriver
from tests.support.swim import address

pytestmark = pytest.mark.slow
NAMES = ("a", "b", "c", "me")
names = st.sampled_from(NAMES)
ltimes = st.one_of(
    st.integers(0, 12),
    st.integers(0, 12),
    st.sampled_from((600, 2**32, 2**63 - 1, 2**63 + JUMP_MAX, 2**63 + JUMP_MAX + 1, LTIME_MAX - 1, LTIME_MAX)),
)
incarnations = st.integers(0, 6)
query_names = st.sampled_from(("load", "_serf_ping", "_serf_conflict", "_serf_list-keys", "_serf_unknown"))
payloads = st.sampled_from((b"", b"x"))


def record(name: str, inc: int, status: SwimStatus = SwimStatus.ALIVE) -> Member:
    """`me` has its real address, so that messages about it are not name conflicts."""
    return Member(name, address(1 if name == "me" else 2 + NAMES.index(name)), inc, status)


records = st.builds(record, names, incarnations, st.sampled_from(SwimStatus))
swim_messages = st.one_of(
    st.builds(Alive, st.builds(record, names, incarnations)),
    st.builds(Suspect, incarnations, names, names),
    st.builds(Dead, incarnations, names, names),
)
slots = st.tuples(st.none() | st.builds(EventSlot, ltimes, st.just((("deploy", b"x"),))))
states = st.builds(
    SerfPushPull, ltimes, st.dictionaries(names, ltimes), st.lists(names, max_size=3), ltimes, slots, ltimes
)
queries = st.builds(
    partial(Query, source=address(2), source_node="a", payload=b"b"),
    ltime=ltimes,
    id=st.integers(0, 2),
    filters=st.sampled_from([(encode_filter(NodeFilter((name,))),) for name in ("me", "b")]),
    flags=st.integers(0, 3),
    relay_factor=st.integers(0, 3),
    timeout_ns=st.sampled_from((-(10**9), 0, 5 * 10**9, 2**62)),
    name=query_names,
)


class SerfMachine(RuleBasedStateMachine):
    """Intents, member states, push/pulls, events, answers, commands and timers in any order."""

    def __init__(self) -> None:
        super().__init__()
        self.node = SerfDriver()
        self.serf = self.node.serf
        self.ltimes: dict[str, int] = {}
        self.clocks = (1, 1, 1)
        self.sent: list[Query] = []
        self.received: list[Query] = []
        self.open_tickets: set[int] = set()
        self.seen: set[object] = set()

    def assert_once(self, *key: object) -> None:
        assert key not in self.seen
        self.seen.add(key)

    @rule(message=swim_messages)
    def receive_member_state(self, message: Alive | Suspect | Dead) -> None:
        self.node.receive(message)

    @rule(name=st.sampled_from(NAMES[:-1]), incarnation=st.integers(1, 6))
    def receive_old_news(self, name: str, incarnation: int) -> None:
        """A member dies, Swim forgets it, and a peer reports it as alive. Single steps would seldom get that far."""
        news = Alive(record(name, incarnation))
        self.node.receive(news, Dead(6, name, "observer"))
        self.serf.swim.prober._reap(self.node.now + LAN.gossip_to_the_dead_time + 1)
        self.node.receive(news)

    @rule(name=names)
    def answer_pings(self, name: str) -> None:
        for _, ping in self.node.sent(Ping):
            if ping.node == name:
                self.node.receive(Ack(ping.seq))

    @rule(intent=st.builds(JoinIntent, ltimes, names) | st.builds(LeaveIntent, ltimes, names, st.booleans()))
    def receive_intent(self, intent: JoinIntent | LeaveIntent) -> None:
        self.node.receive_serf(intent)

    @rule(message=queries | st.builds(UserEvent, ltimes, st.just("deploy"), payloads))
    def receive_query_or_event(self, message: Query | UserEvent) -> None:
        self.node.receive_serf(message)

    @rule(state=states, members=st.lists(records, max_size=3, unique_by=lambda row: row.name), join=st.booleans())
    def receive_push_pull(self, state: SerfPushPull, members: list[Member], join: bool) -> None:
        self.node.sync(state, members, join=join)

    @rule(answers=st.booleans())
    def end_a_ping(self, answers: bool) -> None:
        """End the oldest TCP ping, such as the check of a pruned member."""
        for stream in self.node.opened(Ping)[:1]:
            self.node.streams.remove(stream)
            if answers:
                self.node.reply(stream, Ack(1))
            else:
                self.node.fail(stream)

    @rule(ack=st.booleans(), relay_factor=st.integers(0, 2), timeout=st.sampled_from((0.0, 1.0, 30.0)))
    def send_query(self, ack: bool, relay_factor: int, timeout: float) -> None:
        params = QueryParams("load", ack=ack, relay_factor=relay_factor, timeout=timeout)
        ticket, query = self.serf.sent_queries.send(self.node.now, params)
        self.open_tickets.add(ticket)
        self.sent.append(query)

    @rule(pick=st.integers(0, 5), sender=names, flags=st.integers(0, 1), off=st.sampled_from((0, 0, 0, 1)))
    def receive_response(self, pick: int, sender: str, flags: int, off: int) -> None:
        if self.sent:
            query = self.sent[pick % len(self.sent)]
            self.node.receive_serf(QueryResponse(query.ltime + off, query.id, sender, flags, b"x"))

    @rule(pick=st.integers(0, 5))
    def respond(self, pick: int) -> None:
        if self.received:
            query = self.received[pick % len(self.received)]
            with suppress(CommandError):
                self.serf.received_queries.respond(self.node.now, query, b"fine")
                self.assert_once("response", query.ltime, query.id)

    @rule(operation=st.sampled_from(KeyOperation))
    def send_key_operation(self, operation: KeyOperation) -> None:
        self.open_tickets.add(self.serf.sent_queries.key_operation(self.node.now, operation, bytes(16)))

    @rule(seconds=st.sampled_from((0.3, 7.0, 140.0)))
    def serf_time_passes(self, seconds: float) -> None:
        """Only Serf's timers fire; Swim's own are covered by its own machine."""
        swim_timers = [timer for timer in self.node.timers if timer.kind < Timer.REAP]
        self.node.run(seconds, *SERF_TIMERS)
        self.node.timers += swim_timers

    @rule(pick=st.integers(0, 30))
    def any_timer_fires(self, pick: int) -> None:
        timers = self.node.timers
        timer = timers.pop(pick % len(timers))
        self.serf.on_timer(self.node.now, timer.kind, timer.token)

    @rule(name=names, prune=st.booleans())
    def force_leave(self, name: str, prune: bool) -> None:
        self.serf.force_leave(self.node.now, name, prune)

    @rule()
    def gossip(self) -> None:
        self.node.gossip()

    @precondition(lambda self: self.node.now > 100)
    @rule()
    def leave(self) -> None:
        try:
            self.serf.leave(self.node.now)
        except CommandError:
            assert self.serf.state is SerfState.LEAVING

    @invariant()
    def lamport_times_of_a_listed_member_never_fall(self) -> None:
        reaped = {e.member.name for e in self.node.take(MemberEvent) if e.change is MemberChange.REAP}
        now = {member.name: member.ltime for member in self.serf.members()}
        for name, before in self.ltimes.items():
            assert name in reaped or now[name] >= before
        self.ltimes = now

    @invariant()
    def clocks_never_fall_and_stay_ahead_of_all_members(self) -> None:
        now = self.serf.clocks
        assert all(old <= new <= LTIME_MAX for old, new in zip(self.clocks, now, strict=True))
        assert all(member.ltime < self.node.clock() for member in self.serf.members())
        self.clocks = now

    @invariant()
    def counts_and_lists_agree_with_the_members(self) -> None:
        self.serf.check_invariants()
        counted = Counter(member.status for member in self.serf.members())
        stats = self.serf.stats()
        assert (stats.failed, stats.left) == (counted[MemberStatus.FAILED], counted[MemberStatus.LEFT])
        table = self.serf.table
        assert dict(table.ltimes()) == {member.name: member.ltime for member in self.serf.members()}

    @invariant()
    def listed_members_are_live_exactly_if_swim_agrees(self) -> None:
        """The exception is a hidden member, which must then be pinged."""
        for member in self.serf.members():
            row = self.serf.swim.members.get(member.name)
            is_live = row is not None and row.is_live
            if member.status in (MemberStatus.ALIVE, MemberStatus.LEAVING):
                assert is_live, member
            else:
                assert not is_live or member.name in self.serf.membership.hidden._queue, member

    @invariant()
    def live_members_are_listed_or_pruned_or_pinged(self) -> None:
        membership = self.serf.membership
        for row in self.serf.swim.members:
            if row.is_live and self.serf.member(row.name) is None:
                assert row.name in membership.pruned or row.name in membership.hidden._queue

    @invariant()
    def the_local_member_is_alive_until_it_leaves(self) -> None:
        me = self.node.member("me")
        if self.serf.state is SerfState.ALIVE:
            assert me.status is MemberStatus.ALIVE
        if self.serf.state is SerfState.LEFT:
            assert me.status is MemberStatus.LEFT

    @invariant()
    def nothing_is_reported_twice_or_after_the_end_of_its_query(self) -> None:
        for effect in self.node.log:
            match effect:
                case UserEventReceived(event=event):
                    self.assert_once("event", event.ltime, event.name, event.payload)
                case CommandDone():
                    self.assert_once("command", effect.ticket)
                case QueryReceived(query=query):
                    self.assert_once("query", query.ltime, query.id)
                    assert not query.name.startswith("_serf_")
                    self.received.append(query)
                case QueryAcked() | QueryAnswered():
                    self.assert_once(type(effect), effect.ticket, effect.sender)
                    assert effect.ticket in self.open_tickets
                case QueryDone() | KeysDone():
                    self.open_tickets.remove(effect.ticket)
        self.node.log.clear()


TestSerf = SerfMachine.TestCase
TestSerf.settings = settings(max_examples=120, stateful_step_count=40, deadline=None)
