"""The view and its streams, fed with events by hand."""

import dataclasses
import gc
import json
import pickle
import threading
import weakref
from typing import Any

import anyio
import pytest

import moot
from moot.gossip.address import Address
from moot.gossip.library.lifetime import Lifetime
from moot.gossip.library.streams import UNREAD_MAX
from moot.gossip.library.view import View
from moot.gossip.messages import serf
from moot.gossip.messages.member import Member, SwimStatus
from moot.gossip.serf import events
from moot.gossip.serf.events import MemberChange
from moot.gossip.serf.members import MemberStatus, SerfMember, encode_tags
from tests.gossip.library.members import both_libraries
from tests.support.processes import TIMEOUT

ADDRESS = Address.parse("10.0.0.1", 7946)


@pytest.fixture
def view() -> View:
    return View(Lifetime("local"))


def entry(name: str, status: str = "alive", **tags: str) -> SerfMember:
    return SerfMember(Member(name, ADDRESS, 1, SwimStatus.ALIVE, encode_tags(tags)), MemberStatus(status))


def changed(change: str, name: str, status: str = "alive", **tags: str) -> events.MemberEvent:
    return events.MemberEvent(MemberChange[change], entry(name, status, **tags))


def user_event(number: int) -> events.UserEventReceived:
    return events.UserEventReceived(serf.UserEvent(number, "tick"))


def query(name: str, seconds: int) -> events.QueryReceived:
    return events.QueryReceived(serf.Query(1, 1, ADDRESS, "asker", (), 0, 0, seconds * 10**9, name), 0.0)


def watch(view: View) -> moot.BlockingStream[moot.MemberEvent]:
    return moot.BlockingStream(view.changes, view.watch())


def user_events(view: View) -> moot.BlockingStream[moot.UserEvent | moot.EventsLost]:
    return moot.BlockingStream(view.user_events, view.user_events.subscribe())


def test_members_are_plain_values_that_print_well(view: View) -> None:
    view.record(changed("JOIN", "a", role="web"))
    (member,) = view.members()
    assert member.status == "alive"
    assert f"{member.status} {member.address} {member.tags}" == "alive 10.0.0.1:7946 {'role': 'web'}"
    assert repr(member) == "Member(name='a', host='10.0.0.1', port=7946, status=Status.ALIVE, tags={'role': 'web'})"
    assert {pickle.loads(pickle.dumps(member))} == {member}
    assert json.loads(json.dumps(dataclasses.asdict(member)))["tags"] == {"role": "web"}
    assert dataclasses.replace(member, host="::1").address == "[::1]:7946"
    untyped: Any = member
    with pytest.raises(TypeError, match="read-only"):
        untyped.tags["role"] = "db"
    with pytest.raises(AttributeError):
        untyped.name = "b"


def test_a_watch_yields_the_listed_members_and_then_every_change(view: View) -> None:
    view.record(changed("JOIN", "b"))
    view.record(changed("FAILED", "a", "failed"))
    stream = watch(view)
    for event in (
        changed("UPDATE", "b", role="web"),
        changed("UPDATE", "b", role="web"),  # changes nothing that a program can see
        events.MemberLeaving(entry("b", "leaving")),
        events.MemberLeaving(entry("b")),
        changed("JOIN", "c", "leaving"),
        changed("LEAVE", "a", "left"),
        changed("REAP", "a", "left"),
    ):
        view.record(event)
    view.end()
    assert [f"{event.change} {event.member.name}" for event in stream] == [
        *("failed a", "joined b"),
        *("updated b", "leaving b", "joined b", "leaving c", "left a", "removed a"),
    ]
    assert [member.name for member in view.members()] == ["b", "c"]


@pytest.mark.slow
def test_a_watch_that_starts_amid_changes_misses_and_repeats_none(view: View) -> None:
    count = 3 * UNREAD_MAX
    view.record(changed("JOIN", "a", version="0"))

    def publish() -> None:
        for version in range(1, count):
            view.record(changed("UPDATE", "a", version=str(version)))

    streams = [watch(view)]
    publisher = threading.Thread(target=publish)
    publisher.start()
    while publisher.is_alive() and len(streams) < 20:
        streams.append(watch(view))
        publisher.join(0.001)
    publisher.join()
    view.end()
    for stream in streams:
        versions = [int(event.member.tags["version"]) for event in stream]
        assert versions == list(range(versions[0], count))


def test_a_slow_reader_learns_of_lost_events_even_if_none_follows(view: View) -> None:
    stream = user_events(view)
    for number in range(UNREAD_MAX + 3):
        view.record(user_event(number))
    assert [stream.next(0), stream.next(0)] == [moot.EventsLost(3), moot.UserEvent("tick", b"", 3)]
    view.end()
    assert len(list(stream)) == UNREAD_MAX - 1


def test_only_the_first_stream_gets_earlier_events(view: View) -> None:
    view.record(user_event(1))
    first, second = user_events(view), user_events(view)
    view.record(user_event(2))
    view.end()
    assert (len(list(first)), len(list(second))) == (2, 1)


def test_expired_and_surplus_queries_are_skipped(view: View) -> None:
    for event in [query("surplus", 600), query("expired", -1), *[query("open", 600)] * (UNREAD_MAX - 1)]:
        view.record(event)
    view.end()
    assert {query.name for query in moot.BlockingStream(view.queries, view.queries.subscribe())} == {"open"}


def test_expired_queries_are_skipped_wherever_they_are_in_the_backlog(view: View) -> None:
    expired = [query("expired", -1)] * 3
    for event in [*expired, query("first", 600), *expired, query("second", 600), *expired]:
        view.record(event)
    view.end()
    stream = moot.BlockingStream(view.queries, view.queries.subscribe())
    assert [query.name for query in stream] == ["first", "second"]


def test_a_dropped_stream_stops_collecting(view: View) -> None:
    backlog = weakref.ref(view.watch())
    gc.collect()
    assert backlog() is None


def test_a_blocking_read_times_out_and_ends_when_the_stream_is_closed(view: View) -> None:
    stream = watch(view)
    with pytest.raises(TimeoutError):
        stream.next(0.01)
    threading.Timer(0.05, stream.close).start()
    with pytest.raises(StopIteration):
        stream.next(TIMEOUT)


@both_libraries
def test_a_cancelled_read_loses_nothing(view: View, library: str) -> None:
    async def main() -> None:
        stream = moot.AsyncStream(view.changes, view.watch())
        with anyio.move_on_after(0.01):
            await anext(stream)
        view.record(changed("JOIN", "a"))
        with anyio.CancelScope() as scope:
            scope.cancel()
            await anext(stream)
        threading.Timer(0.05, view.end).start()
        assert [event.member.name async for event in stream] == ["a"]

    anyio.run(main, backend=library)
