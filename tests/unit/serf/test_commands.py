"""Join, leave, force-leave, tags and statistics."""

from collections.abc import Callable

import pytest

from moot.gossip.errors import CommandError, ConfigError
from moot.gossip.record import Ticket
from moot.gossip.serf.context import SerfState
from moot.gossip.serf.events import CommandDone, JoinDone, MemberChange
from moot.gossip.serf.lamport import LTIME_MAX
from moot.gossip.serf.members import MemberStatus
from moot.gossip.serf.messages import JoinIntent, LeaveIntent, Question, UserEvent
from moot.gossip.swim.effects import Timer
from moot.gossip.swim.messages import Dead
from tests.support.serf import SerfDesk, answer_join, push_pull
from tests.support.swim import address

ALIVE, LEAVING, LEFT, FAILED = MemberStatus.ALIVE, MemberStatus.LEAVING, MemberStatus.LEFT, MemberStatus.FAILED


def done(desk: SerfDesk) -> list[tuple[Ticket, str | None]]:
    return [(event.ticket, event.error) for event in desk.out.took(CommandDone)]


# join


def test_a_join_ends_with_a_result_for_each_address_and_one_join_intent() -> None:
    desk = SerfDesk()
    ticket = desk.serf.join(0.0, [address(2), address(3), address(4)])
    assert [stream.to for stream in desk.out.streams] == [address(2), address(3), address(4)]
    desk.serf.on_stream_failed(0.0, desk.out.streams[1].ticket, "refused")
    answer_join(desk, push_pull(ltime=20))
    assert desk.out.took(JoinDone) == []
    answer_join(desk, push_pull(), index=2)
    assert desk.out.took(JoinDone) == [
        JoinDone(ticket, ((address(2), None), (address(3), "refused"), (address(4), None)))
    ]
    assert desk.gossip() == [JoinIntent(20, "me")]
    assert (desk.ltime("me"), desk.clock()) == (20, 21)


def test_a_failed_or_empty_join_sends_no_join_intent() -> None:
    desk = SerfDesk()
    ticket = desk.serf.join(0.0, [])
    assert desk.out.took(JoinDone) == [JoinDone(ticket, ())]
    ticket = desk.serf.join(0.0, [address(2)])
    desk.serf.on_stream_failed(0.0, desk.out.streams[0].ticket, "refused")
    assert desk.out.took(JoinDone) == [JoinDone(ticket, ((address(2), "refused"),))]
    assert desk.gossip() == []


# leave


def test_a_leave_without_peers_ends_after_the_propagation_delay() -> None:
    desk = SerfDesk()
    ticket = desk.serf.leave(0.0)
    assert desk.life() is SerfState.LEAVING
    with pytest.raises(CommandError, match=r"^Leave already in progress$"):
        desk.serf.leave(0.0)
    desk.run(0.9)
    assert done(desk) == []
    desk.run(0.2)
    assert done(desk) == [(ticket, None)]
    assert (desk.life(), desk.status("me")) == (SerfState.LEFT, LEFT)
    assert desk.changed(MemberChange.LEAVE, "me")
    again = desk.serf.leave(desk.now)
    assert done(desk) == [(again, None)]


def test_a_leave_gossips_the_intent_first_and_then_leaves_swim() -> None:
    desk = SerfDesk()
    desk.alive("b")
    desk.run(0.5)
    desk.out.packets.clear()
    ticket = desk.serf.leave(desk.now)
    assert desk.status("me") is LEAVING
    desk.run(6)
    messages = [getattr(message, "body", message) for packet in desk.out.packets for message in packet.messages]
    assert messages.index(LeaveIntent(1, "me")) < messages.index(Dead(1, "me", "me"))
    assert done(desk) == [(ticket, None)]


def test_a_leave_continues_when_broadcasts_time_out() -> None:
    desk = SerfDesk()
    desk.alive("b")
    ticket = desk.serf.leave(0.0)
    for seconds, status in ((4.9, LEAVING), (0.2, LEFT), (6.1, LEFT)):
        desk.only_timers(Timer.SERF_DELAY, Timer.BROADCAST_TIMEOUT)  # so there is no gossip round
        assert done(desk) == []
        desk.run(seconds)
        assert desk.status("me") is status
    assert done(desk) == [(ticket, None)]


def test_a_member_that_leaves_refutes_and_joins_no_more() -> None:
    desk = SerfDesk()
    desk.alive("b")
    desk.serf.join(0.0, [address(2)])
    desk.serf.leave(0.0)
    answer_join(desk, push_pull())
    assert len(desk.out.took(JoinDone)) == 1
    desk.leave_intent("me", 50)
    desk.in_status("c", FAILED)
    desk.out.streams.clear()
    desk.only_serf_timers()
    desk.run(100)
    assert not any(isinstance(body, JoinIntent) for body in desk.gossip())
    assert desk.out.streams == []
    with pytest.raises(CommandError, match="after Leave or Shutdown"):
        desk.serf.join(desk.now, [address(2)])
    with pytest.raises(CommandError, match="after Leave or Shutdown"):
        desk.serf.set_tags(desk.now, {})


def test_a_member_has_left_even_if_no_intent_can_be_newer_than_its_last() -> None:
    desk = SerfDesk()
    desk.serf.join(0.0, [address(2)])
    answer_join(desk, push_pull(ltime=LTIME_MAX))
    assert desk.ltime("me") == LTIME_MAX
    desk.serf.leave(0.0)
    desk.run(10.0)
    assert ("member-leave", "me") in desk.changes()


# force-leave


@pytest.mark.parametrize(("before", "after"), [(FAILED, LEFT), (LEFT, LEFT), (LEAVING, LEAVING), (ALIVE, LEAVING)])
def test_force_leave_is_a_leave_intent(before: MemberStatus, after: MemberStatus) -> None:
    desk = SerfDesk()
    desk.alive("other")
    desk.in_status("b", before)
    clock = desk.clock()
    ticket = desk.serf.force_leave(desk.now, "b")
    assert (desk.status("b"), desk.ltime("b"), desk.clock()) == (after, clock, clock + 1)
    assert LeaveIntent(clock, "b") in desk.gossip()
    desk.run(3)
    assert done(desk) == [(ticket, None)]


def test_force_leave_of_the_only_other_member_is_gossiped_so_that_it_can_refute() -> None:
    desk = SerfDesk()
    desk.alive("b")
    for ltime in (1, 2):  # the second time it is leaving already
        desk.serf.force_leave(desk.now, "b")
        assert desk.status("b") is LEAVING
        assert LeaveIntent(ltime, "b") in desk.gossip()


def test_force_leave_without_peers_ends_at_once() -> None:
    desk = SerfDesk()
    desk.in_status("b", FAILED)
    ticket = desk.serf.force_leave(desk.now, "b")
    assert done(desk) == [(ticket, None)]
    assert desk.status("b") is LEFT


def test_the_local_member_refutes_its_own_force_leave() -> None:
    desk = SerfDesk()
    desk.alive("b")
    desk.serf.force_leave(0.0, "me", prune=True)
    desk.gossip_all()
    desk.run(0.3)
    assert (desk.life(), desk.status("me"), desk.ltime("me")) == (SerfState.ALIVE, ALIVE, 2)


def test_force_leave_reports_that_it_could_not_be_gossiped() -> None:
    desk = SerfDesk()
    desk.alive("b")
    ticket = desk.serf.force_leave(0.0, "unknown")
    desk.only_timers(Timer.SERF_DELAY)
    desk.run(4.9)
    assert done(desk) == []
    desk.run(0.2)
    assert done(desk) == [(ticket, "timed out broadcasting node removal")]


# tags


def test_new_tags_apply_at_once_and_are_broadcast() -> None:
    desk = SerfDesk(tags={"role": "web"})
    desk.alive("b")
    desk.out.events.clear()
    ticket = desk.serf.set_tags(0.0, {"role": "db"})
    assert desk.serf.tags == desk.held("me").tags == {"role": "db"}
    assert desk.changed(MemberChange.UPDATE, "me")
    desk.run(3)
    assert done(desk) == [(ticket, None)]
    ticket = desk.serf.set_tags(desk.now, {"role": "web"})
    desk.only_timers(Timer.BROADCAST_TIMEOUT)
    desk.run(6)
    assert done(desk) == [(ticket, "timed out broadcasting the change of tags")]
    with pytest.raises(ConfigError, match="Encoded length of tags exceeds limit of 512 bytes"):
        desk.serf.set_tags(desk.now, {"role": "x" * 600})
    assert desk.serf.tags == {"role": "web"}


@pytest.mark.parametrize("where", ["event", "query", "filter", "force-leave", "tag"])
def test_text_that_cannot_be_encoded_is_refused(where: str) -> None:
    desk, lone = SerfDesk(), "a\ud800"
    desk.gossip()
    commands: dict[str, Callable[[], object]] = {
        "event": lambda: desk.serf.user_events.send(0.0, lone),
        "query": lambda: desk.serf.sent_queries.send(0.0, Question(name=lone)),
        "filter": lambda: desk.serf.sent_queries.send(0.0, Question(name="x", nodes=[lone])),
        "force-leave": lambda: desk.serf.force_leave(0.0, lone),
        "tag": lambda: desk.serf.set_tags(0.0, {"a": lone}),
    }
    with pytest.raises((CommandError, ConfigError), match="contains a lone surrogate"):
        commands[where]()
    assert desk.gossip() == []
    desk.serf.user_events.send(0.0, "a\udcff")  # bytes that are no UTF-8 are allowed
    assert [type(body) for body in desk.gossip()] == [UserEvent]


def test_statistics_have_the_names_of_serf() -> None:
    desk = SerfDesk()
    desk.in_status("b", FAILED)
    desk.in_status("c", LEFT)
    desk.gossip_all()
    assert desk.serf.stats() == {
        "members": "3",
        "failed": "1",
        "left": "1",
        "health_score": "0",
        "member_time": "6",
        "event_time": "1",
        "query_time": "1",
        "intent_queue": "0",
        "event_queue": "0",
        "query_queue": "0",
        "encrypted": "false",
        "coordinate_resets": "0",
    }
