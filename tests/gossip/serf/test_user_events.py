"""User events, the buffers that detect duplicates, and the broadcast queues."""

import pytest

from moot.gossip.admission import PREVIEW
from moot.gossip.config import SerfConfig
from moot.gossip.errors import CommandError
from moot.gossip.messages.serf import (
    ConflictResponse,
    EventSlot,
    JoinIntent,
    KeyRequest,
    KeyResponse,
    Query,
    SerfPushPull,
    Unknown,
    UserEvent,
)
from moot.gossip.messages.swim import Alive, PushPull, User
from moot.gossip.serf.events import QueueBacklog, UserEventReceived
from moot.gossip.serf.lamport import JUMP_MAX, LTIME_MAX, LamportClock, RecentMessages
from moot.gossip.serf.user_events import BUDGET_BYTES, EVENTS_MAX, SLOT_BUDGET_BYTES, SLOT_EVENTS_MAX, WAITING_MAX
from moot.gossip.swim.effects import Timer
from moot.gossip.wire.codec import size_of
from moot.gossip.wire.serf_codec import encode_serf
from tests.support.serf import ORIGIN, SerfDriver, answer_join, push_pull
from tests.support.swim import ME, address, member


def events(node: SerfDriver) -> list[tuple[int, str, bytes]]:
    """The events delivered since the last call."""
    received = [delivery.event for delivery in node.take(UserEventReceived)]
    return [(event.ltime, event.name, event.payload) for event in received]


# clocks and buffers


def test_a_clock_witnesses_newer_times_that_a_regular_pool_can_have_reached() -> None:
    clock = LamportClock()
    for ltime, after in ((0, 1), (1, 2), (7, 8), (6, 8), (LTIME_MAX, 8), (2**63 + JUMP_MAX + 1, 8)):
        clock.witness(ltime)
        assert clock.time == after
    clock.witness(2**63 + JUMP_MAX)
    assert clock.time == 2**63 + JUMP_MAX + 1
    other = LamportClock()
    other.witness(2**63 + JUMP_MAX)
    clock.increment()
    assert clock.time == other.time + 1
    assert other.is_plausible(clock.time)


def test_a_clock_catches_up_with_any_time_and_stops_at_the_end() -> None:
    clock, huge = LamportClock(), 2**63 + 2 * JUMP_MAX
    for ltime, after in ((huge, huge), (5, huge), (LTIME_MAX + 1, LTIME_MAX)):
        clock.catch_up(ltime)
        assert clock.time == after
    clock.increment()
    clock.witness(LTIME_MAX)
    assert clock.time == LTIME_MAX


def test_a_full_buffer_drops_its_oldest_slots_and_accepts_nothing_older() -> None:
    recent: RecentMessages[int] = RecentMessages(512, 100, 9, 100)
    assert not recent.add(10, 0, 101)
    assert [recent.add(ltime, 0, 40) for ltime in (10, 11, 12, 10)] == [True, True, True, False]
    assert not recent.add(9, 0, 40)
    assert [slot.ltime for slot in recent] == [11, 12]
    recent.ignore_before(5)
    assert recent.minimum == 11
    recent = RecentMessages(512, 100, 9, 100)
    assert [recent.add(ltime, 0, 50) for ltime in (10, 11, 9)] == [True, True, False]
    assert [slot.ltime for slot in recent] == [10, 11]


def test_a_full_slot_keeps_its_keys_and_accepts_no_more() -> None:
    recent: RecentMessages[int] = RecentMessages(512, 1000, 3, 100)
    assert [recent.add(10, key, 10) for key in range(5)] == [True, True, True, False, False]
    assert [recent.add(12, key, 40) for key in range(4)] == [True, True, False, False]
    assert recent.add(12, 4, 20)
    assert not recent.add(13, 0, 101)
    assert [(slot.ltime, [*slot.keys], slot.cost) for slot in recent] == [(10, [0, 1, 2], 30), (12, [0, 1, 4], 100)]


# receiving


def test_an_event_is_delivered_once_and_gossiped_as_the_bytes_received(node: SerfDriver) -> None:
    user = User(UserEvent(5, "a", b"x", True), b"original bytes")
    node.receive(user, user)
    assert [delivery.event for delivery in node.take(UserEventReceived)] == [UserEvent(5, "a", b"x", True)]
    assert node.serf.get_broadcasts(0.0, 2, 1400) == [user]
    assert node.clock("event") == 6
    for ltime, payload in ((5, b"y"), (6, b"x"), (LTIME_MAX, b"")):
        node.event(ltime, "a", payload)
    assert events(node) == [(5, "a", b"y"), (6, "a", b"x")]


def test_events_older_than_the_buffer_are_dropped(node: SerfDriver) -> None:
    for ltime in (1000, 488, 489, 1001, 489):
        node.event(ltime)
    assert [ltime for ltime, _, _ in events(node)] == [1000, 489, 1001]
    assert [slot.ltime for slot in node.state().events if slot] == [1000, 1001]


@pytest.mark.slow
def test_events_that_a_push_pull_could_not_contain_are_dropped(node: SerfDriver) -> None:
    node.event(5, payload=bytes(SLOT_BUDGET_BYTES))
    assert node.gossip() == []
    for number in range(SLOT_EVENTS_MAX + 1):
        node.event(6, str(number))
    assert len(events(node)) == SLOT_EVENTS_MAX
    for number in range(3000):
        node.event(7 + number // 100, "flood", number.to_bytes(4, "big") * 2304)
    sizes = [sum(len(payload) for _, payload in slot.events) for slot in node.state().events if slot]
    assert sum(sizes) <= BUDGET_BYTES
    assert max(sizes) <= SLOT_BUDGET_BYTES


@pytest.mark.parametrize("way", ["sent", "gossiped", "merged"])
def test_a_push_pull_contains_an_event_that_is_newer_than_the_previous_push_pull(node: SerfDriver, way: str) -> None:
    node.sync(push_pull(), [member("b")])
    assert node.state().events == []
    if way == "sent":
        node.serf.user_events.send(0.0, "deploy")
    elif way == "gossiped":
        node.event(1)
    else:
        node.sync(push_pull(events=[EventSlot(1, (("deploy", b""),))], event_ltime=2))
    assert node.state().events == [EventSlot(1, (("deploy", b""),))]


def test_an_event_may_arrive_on_a_stream(node: SerfDriver) -> None:
    node.request(User(UserEvent(5, "a"), b"raw"))
    assert events(node) == [(5, "a", b"")]


def test_unknown_messages_are_counted_and_not_gossiped(node: SerfDriver) -> None:
    node.receive_serf(Unknown(77))
    assert node.serf.counters.unknown_messages[77] == 1
    others = [b"bytes", push_pull(), ConflictResponse(None), KeyRequest(), KeyResponse(True)]
    node.receive(*(User(body, b"") for body in others))
    assert node.serf.counters.refused["user-message"] == len(others)
    assert node.gossip() == []


def test_events_of_exactly_the_limit_can_be_sent(node: SerfDriver) -> None:
    overhead = len(encode_serf(UserEvent(1, "deploy", bytes(400)))) - 400
    node.serf.user_events.send(0.0, "deploy", bytes(512 - overhead))
    for size, error in ((513 - overhead, "after encoding"), (506, "after encoding"), (507, "before encoding")):
        with pytest.raises(CommandError, match=f"exceeds configured limit of 512 bytes {error}"):
            node.serf.user_events.send(0.0, "deploy", bytes(size))
    assert len(events(node)) == len(node.gossip()) == 1


def test_a_sent_event_has_the_time_of_the_event_clock(node: SerfDriver) -> None:
    node.sync(push_pull(event_ltime=7))
    node.serf.user_events.send(0.0, "deploy", b"v2", coalesce=True)
    assert (node.gossip(), node.clock("event")) == ([UserEvent(7, "deploy", b"v2", True)], 8)


def test_an_unsent_event_expires_when_peers_would_reject_it_as_too_old() -> None:
    node = SerfDriver("b", config=SerfConfig(event_buffer=2))
    node.serf.user_events.send(0.0, "deploy")
    for ltime, expired in ((2, 0), (3, 1)):
        node.event(ltime)
        assert node.serf.user_events.backlog.expired == expired


@pytest.mark.parametrize(("is_preview", "expired"), [(False, 0), (True, 1)])
def test_a_push_pull_delivers_an_unsent_event_unless_it_is_a_preview(is_preview: bool, expired: int) -> None:
    node = SerfDriver()
    peer = member("b", at=address(2))
    node.receive(Alive(peer))
    node.serf.user_events.send(0.0, "deploy")
    node.serf.on_stream(0.0, peer.address, 99, PREVIEW if is_preview else PushPull(False, [peer], push_pull()))
    node.event(1000)
    assert node.serf.user_events.backlog.expired == expired


def test_events_that_were_gossiped_do_not_expire() -> None:
    node = SerfDriver("b")
    for name in ("first", "second"):
        node.serf.user_events.send(0.0, name)
    node.run(0.1, Timer.GOSSIP)
    node.event(1000)
    assert node.serf.user_events.backlog.expired == 0


# push/pulls and joins


def state_with(*names: str) -> SerfPushPull:
    """The state of a peer that has these events, one for each Lamport time."""
    slots = [EventSlot(ltime, ((name, b""),)) for ltime, name in enumerate(names, 1)]
    return push_pull(event_ltime=len(names) + 1, events=slots)


def merge(node: SerfDriver, way: str, state: SerfPushPull) -> list[str]:
    """A push/pull of this kind. Returns the names of the events that it delivers."""
    if way == "join":
        node.serf.join(node.now, [address(2)])
        answer_join(node, state, index=len(node.streams) - 1)
    else:
        node.sync(state, [member("b")], join=way == "join by a peer")
    return [name for _, name, _ in events(node)]


WAYS = ("join", "join by a peer", "periodic push/pull")


@pytest.mark.parametrize("first", WAYS)
@pytest.mark.parametrize("second", WAYS)
def test_a_new_member_ignores_only_the_events_from_before_its_first_push_pull(first: str, second: str) -> None:
    node = SerfDriver()
    assert merge(node, first, state_with("old", "older")) == []
    assert node.state().events == []
    assert merge(node, second, state_with("old", "older", "missed")) == ["missed"]
    assert merge(node, second, state_with("old", "older", "missed")) == []


@pytest.mark.parametrize("way", WAYS)
def test_a_member_whose_pool_had_no_events_ignores_no_later_ones(node: SerfDriver, way: str) -> None:
    merge(node, way, state_with())
    assert merge(node, way, state_with("missed")) == ["missed"]


def test_a_member_is_new_until_it_has_merged_the_state_of_another(node: SerfDriver) -> None:
    node.serf.restore(1, 0, 0)
    node.serf.rejoin(0.0, {"me": address(1)}, {})
    node.serf.join(0.0, [address(1), address(2)])
    node.reply(node.streams[0], PushPull(True, [ME], push_pull()))
    node.fail(node.streams[1])
    assert merge(node, "join", state_with("old")) == []


def test_the_first_reply_with_events_decides_which_ones_are_old(node: SerfDriver) -> None:
    node.event(9, "newest")
    node.serf.join(0.0, [address(2), address(3)])
    answer_join(node, state_with("old"))
    answer_join(node, state_with("old", "missed"), index=1)
    assert [name for _, name, _ in events(node)] == ["newest", "missed"]


@pytest.mark.parametrize("ltime", [4, 6, 5 + 512])
def test_a_push_pull_delivers_an_event_that_differs_only_in_its_time(ltime: int) -> None:
    node = SerfDriver(config=SerfConfig(replay=True))
    node.event(5)
    node.sync(push_pull(events=[EventSlot(ltime, (("deploy", b""),))], event_ltime=max(5, ltime) + 1))
    assert events(node) == [(5, "deploy", b""), (ltime, "deploy", b"")]


@pytest.mark.parametrize("way", WAYS)
def test_with_replay_past_events_are_delivered(way: str) -> None:
    assert merge(SerfDriver(config=SerfConfig(replay=True)), way, state_with("old")) == ["old"]
    node = SerfDriver()
    node.serf.join(0.0, [address(2)], replay=True)
    answer_join(node, state_with("old"))
    assert events(node) == [(1, "old", b"")]


def test_a_restarted_member_receives_the_events_that_it_missed() -> None:
    for event_clock, known in ((1, {}), (0, {"b": address(2)})):
        node = SerfDriver()
        node.serf.restore(1, event_clock, 0)
        node.serf.rejoin(0.0, known, {"me": address(1)})
        assert merge(node, "periodic push/pull", state_with("first", "missed")) == ["first", "missed"][event_clock:]


def test_a_join_ignores_past_events_even_after_the_reply_of_another_new_member(node: SerfDriver) -> None:
    node.serf.join(0.0, [address(1), address(2), address(3)])
    node.reply(node.streams[0], PushPull(True, [member("me")], push_pull()))
    answer_join(node, push_pull(), index=1)
    answer_join(node, state_with("old"), index=2)
    assert events(node) == []


def test_gossiped_events_wait_for_the_reply_to_a_join(node: SerfDriver) -> None:
    node.serf.join(0.0, [address(2)])
    node.receive_serf(UserEvent(11, "old"), UserEvent(12, "new"))
    assert events(node) == []
    answer_join(node, push_pull(event_ltime=12))
    node.receive_serf(UserEvent(13, "newer"))
    assert [name for _, name, _ in events(node)] == ["new", "newer"]
    node = SerfDriver()
    node.serf.join(0.0, [address(2)])
    node.receive_serf(*(UserEvent(1, f"e{number}") for number in range(WAITING_MAX + 1)))
    assert len(events(node)) == 1
    node.fail(node.streams[0])
    assert len(events(node)) == WAITING_MAX


def test_gossiped_events_wait_only_for_the_first_reply_to_any_join(node: SerfDriver) -> None:
    for last in (2, 3, 4):
        node.serf.join(0.0, [address(last)])
    node.event(5)
    node.fail(node.streams[0])
    assert events(node) == []
    answer_join(node, push_pull(), index=1)
    assert events(node) == [(5, "deploy", b"")]


def test_with_replay_gossiped_events_do_not_wait(node: SerfDriver) -> None:
    node.serf.join(0.0, [address(2)], replay=True)
    node.event(5)
    assert events(node) == [(5, "deploy", b"")]


def test_known_events_count_towards_the_limit_of_a_push_pull(node: SerfDriver) -> None:
    node.event(1, "known")
    known = EventSlot(1, [("known", b"")] * (EVENTS_MAX - 1))
    new = [("a", b""), ("b", b"")]
    node.sync(push_pull(events=[known, EventSlot(2, new), EventSlot(3, new)]))
    assert events(node) == [(1, "known", b""), (2, "a", b"")]


@pytest.mark.slow
def test_a_push_pull_delivers_a_limited_number_of_events() -> None:
    node = SerfDriver(config=SerfConfig(replay=True))
    slots = [EventSlot(ltime, [("", b"%d" % number) for number in range(900)]) for ltime in range(1, 101)]
    node.sync(push_pull(events=[None, *slots], event_ltime=101))
    assert len(events(node)) <= EVENTS_MAX
    node.event(101)
    assert len(events(node)) == 1


# broadcast queues


def test_intents_are_gossiped_before_queries_and_those_before_events(node: SerfDriver) -> None:
    node.event(3)
    node.serf.user_events.send(0.0, "own")
    node.receive_serf(Query(3, 1, ORIGIN, "origin", [], 0, 0, 10**9, "load"))
    node.join_intent("b", 3)
    messages = node.serf.get_broadcasts(0.0, 2, 1400)
    assert [type(user.body).__name__ for user in messages] == ["JoinIntent", "Query", "UserEvent", "UserEvent"]
    size = sum(2 + size_of(user) for user in messages)
    assert len(node.serf.get_broadcasts(0.0, 2, size - 1)) == 3


@pytest.mark.parametrize(
    "message", [JoinIntent(3, "b"), Query(3, 1, ORIGIN, "origin", [], 0, 0, 10**9, "load")], ids=["intent", "query"]
)
def test_a_backlog_of_events_neither_delays_nor_displaces_other_messages(message: JoinIntent | Query) -> None:
    node = SerfDriver(config=SerfConfig(queue_depth_max=3))
    node.receive_serf(message)
    for ltime in range(1, 20):
        node.event(ltime, payload=bytes(100))
    assert node.gossip()[0] == message


def test_long_queues_are_reported(node: SerfDriver) -> None:
    for number in range(127):
        node.event(1 + number)
    node.run(31, Timer.QUEUE_CHECK)
    assert node.take(QueueBacklog) == []
    node.event(200)
    node.run(31, Timer.QUEUE_CHECK)
    assert node.take(QueueBacklog) == [QueueBacklog("event", 128, 0)]


def test_a_queue_is_truncated_at_each_check_and_when_it_reaches_twice_its_limit() -> None:
    assert SerfConfig().queue_depth_max == 4096
    node = SerfDriver(config=SerfConfig(queue_depth_max=3, queue_depth_warning=1, queue_check_interval=7))
    for ltime, depth in enumerate((1, 2, 3, 4, 5, 3, 4, 5)):
        node.event(ltime)
        assert node.serf.stats().event_queue == depth
    assert node.take(QueueBacklog) == [QueueBacklog("event", 6, 3)]
    node.run(7.0, Timer.QUEUE_CHECK)
    assert (node.take(QueueBacklog), node.serf.stats().event_queue) == ([QueueBacklog("event", 5, 2)], 3)


def test_a_message_that_fits_into_no_packet_is_processed_but_not_queued(node: SerfDriver) -> None:
    node.receive(User(UserEvent(5, "long"), bytes(1396)), User(UserEvent(6, "fits"), bytes(1395)))
    assert [name for _, name, _ in events(node)] == ["long", "fits"]
    assert node.serf.stats().event_queue == 1
