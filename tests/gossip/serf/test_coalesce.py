"""Coalescing: what is delivered, when, and in which order."""

import pytest

from moot.gossip.messages.serf import UserEvent
from moot.gossip.serf.events import (
    PERIOD,
    QUIESCENCE,
    WAITING_MAX,
    Coalescer,
    MemberChange,
    MemberEvent,
    MemberEvents,
    MemberLeaving,
    UserEventReceived,
)
from moot.gossip.serf.members import MemberStatus, SerfMember
from tests.support.serf import member_event, query_event
from tests.support.swim import member

JOIN, LEAVE, FAILED = MemberChange.JOIN, MemberChange.LEAVE, MemberChange.FAILED
UPDATE, REAP = MemberChange.UPDATE, MemberChange.REAP


def user(name: str, ltime: int, payload: bytes = b"", coalesce: bool = True) -> UserEventReceived:
    return UserEventReceived(UserEvent(ltime, name, payload, coalesce))


def members(events: list[object]) -> list[tuple[str, list[str]]]:
    """The kind and the names of each event."""
    batches = [event for event in events if isinstance(event, MemberEvents)]
    return [(batch.change.value, [member.name for member in batch.members]) for batch in batches]


def test_events_are_delivered_after_a_quiet_time_or_a_period() -> None:
    coalescer = Coalescer()
    assert [*coalescer.flush(1e9), *coalescer.close()] == []
    assert coalescer.add(10.0, member_event(JOIN, "a")) == ()
    coalescer.add(10.5, member_event(JOIN, "b"))
    assert coalescer.due == 10.5 + QUIESCENCE
    assert coalescer.flush(11.4) == []
    assert members(coalescer.flush(11.5)) == [("member-join", ["a", "b"])]
    for tenths in range(30):
        coalescer.add(20 + tenths / 10, member_event(JOIN, f"m{tenths}"))
    assert coalescer.due == 20.0 + PERIOD


def test_each_kind_of_change_is_one_event_in_the_order_of_the_changes() -> None:
    coalescer = Coalescer()
    for change, name in ((FAILED, "a"), (JOIN, "b"), (FAILED, "c"), (LEAVE, "d"), (JOIN, "e")):
        coalescer.add(0.0, member_event(change, name))
    assert members(coalescer.flush(1.0)) == [
        ("member-failed", ["a", "c"]),
        ("member-join", ["b", "e"]),
        ("member-leave", ["d"]),
    ]
    # a member that changes again is listed where it changed last
    for change, name in ((JOIN, "a"), (REAP, "d"), (JOIN, "c"), (FAILED, "e"), (UPDATE, "a")):
        coalescer.add(2.0, member_event(change, name))
    assert members(coalescer.flush(3.0)) == [
        ("member-join", ["c", "a"]),
        ("member-failed", ["e"]),
        ("member-reap", ["d"]),
    ]
    assert "d" not in coalescer._reported


@pytest.mark.parametrize(("status", "change"), [(MemberStatus.FAILED, FAILED), (MemberStatus.LEAVING, LEAVE)])
def test_a_reaped_member_has_left_unless_it_had_failed(status: MemberStatus, change: MemberChange) -> None:
    coalescer = Coalescer()
    coalescer.add(0.0, MemberEvent(REAP, SerfMember(member("a"), status)))
    assert members(coalescer.close()) == [(change.value, ["a"]), ("member-reap", ["a"])]


def test_only_the_newest_user_events_of_each_name_are_delivered() -> None:
    coalescer = Coalescer()
    old, x, y, cache = user("deploy", 5), user("deploy", 7, b"x"), user("deploy", 7, b"y"), user("cache", 1)
    for event in (old, x, cache, user("deploy", 6), y):
        assert coalescer.add(0.0, event) == ()
    assert coalescer.flush(1.0) == [x, y, cache]
    coalescer.add(2.0, old)
    assert coalescer.flush(3.0) == [old]


def test_other_events_are_delivered_immediately() -> None:
    leaving = MemberLeaving(SerfMember(member("a"), MemberStatus.LEAVING))
    for event in (user("deploy", 5, coalesce=False), query_event(1), leaving):
        assert Coalescer().add(0.5, event) == (event,)


def test_members_and_user_events_are_due_independently() -> None:
    coalescer = Coalescer()
    coalescer.add(0.0, user("deploy", 5))
    coalescer.add(0.9, member_event(JOIN, "a"))
    assert coalescer.due == 1.0
    assert coalescer.flush(0.9) == []
    assert coalescer.flush(1.0) == [user("deploy", 5)]
    assert coalescer.due == 1.9
    coalescer.add(1.5, user("deploy", 6))
    assert [type(event) for event in coalescer.flush(9.0)] == [MemberEvents, UserEventReceived]
    coalescer.add(9.0, user("deploy", 7))
    coalescer.add(9.0, member_event(JOIN, "b"))
    assert [type(event) for event in coalescer.close()] == [MemberEvents, UserEventReceived]
    assert coalescer.due is None


def test_too_many_waiting_events_are_delivered_immediately() -> None:
    coalescer = Coalescer()
    for number in range(WAITING_MAX):
        assert coalescer.add(0.0, member_event(JOIN, f"m{number}")) == ()
        assert coalescer.add(0.0, user(f"e{number // 2}", 1)) == ()
    (event,) = coalescer.add(0.0, member_event(JOIN, "one more"))
    assert isinstance(event, MemberEvents)
    assert len(event.members) == WAITING_MAX + 1
    assert len(coalescer.add(0.0, user("one more", 1))) == WAITING_MAX + 1
    for ltime in range(1, 2 * WAITING_MAX):  # newer events replace older ones
        assert coalescer.add(1.0, user("deploy", ltime)) == ()
