"""Events for readers that may be slow, and reports of errors that peers can cause."""

from collections import Counter

import trio
from trio.testing import MockClock

from moot.gossip.address import Address
from moot.gossip.counters import Counters
from moot.gossip.messages.serf import UserEvent
from moot.gossip.messages.swim import Ack, Ping, PushPull, User
from moot.gossip.net.event_feed import (
    REPORT_INTERVAL,
    REPORTS_MAX,
    ErrorReports,
    EventFeed,
    EventsLost,
    NodeEvent,
    PeerUnreadable,
    SnapshotNote,
)
from moot.gossip.net.streams import count_messages

EVENTS = [SnapshotNote(str(number)) for number in range(6)]


async def test_a_slow_reader_learns_how_many_events_it_lost() -> None:
    counters = Counters()
    feed = EventFeed(counters)
    with feed.subscribe(2) as slow, feed.subscribe() as quick:
        for event in EVENTS[:5]:
            feed.publish(event)
        assert [await anext(slow), await anext(slow)] == EVENTS[:2]
        feed.publish(EVENTS[5])
        feed.close()
        assert [event async for event in slow] == [EventsLost(3), EVENTS[5]]
        assert [event async for event in quick] == EVENTS
    assert counters.events_lost == 3
    with feed.subscribe() as late:
        assert [event async for event in late] == []


async def test_a_loss_is_reported_even_if_no_event_follows() -> None:
    feed = EventFeed(Counters())
    with feed.subscribe(2) as reading, feed.subscribe(2) as late:
        for event in EVENTS[:5]:
            feed.publish(event)
        assert [await anext(reading) for _ in range(3)] == [*EVENTS[:2], EventsLost(3)]
        feed.close()
        assert [event async for event in late] == [*EVENTS[:2], EventsLost(3)]


async def test_a_reader_that_stops_early_does_no_harm() -> None:
    feed = EventFeed(Counters())
    with feed.subscribe() as events:
        feed.publish(EVENTS[0])
    feed.publish(EVENTS[1])
    assert [event async for event in events] == EVENTS[:1]


async def test_each_error_is_reported_once_a_minute_and_only_a_few_in_all(autojump_clock: MockClock) -> None:
    events: list[NodeEvent] = []
    reports = ErrorReports(events.append)
    peers = [PeerUnreadable(Address.parse("127.0.0.7", port)) for port in range(1, 100)]
    for peer in (peers[0], peers[0], *peers):
        reports.add(peer, peer.peer)
    assert events == peers[:REPORTS_MAX]
    await trio.sleep(REPORT_INTERVAL)
    reports.add(peers[0], peers[0].peer)
    assert len(events) == REPORTS_MAX + 1


def test_messages_are_counted_by_type_and_those_of_serf_by_their_own() -> None:
    counts: Counter[str] = Counter()
    count_messages(counts, [Ping(1, "a"), Ping(2, "b"), Ack(1), User(UserEvent(1, "deploy")), User(b"opaque")])
    count_messages(counts, [PushPull(True, [])])
    assert counts == {"ping": 2, "ack": 1, "user_event": 1, "bytes": 1, "push_pull": 1}
