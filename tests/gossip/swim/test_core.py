"""The start of a member, its commands, and what the layer above learns about a message."""

import pytest

from moot.gossip.messages.member import SwimStatus
from moot.gossip.messages.swim import Ack, Alive, IndirectPing, Ping, PushPull, Suspect, User
from moot.gossip.swim.delegate import Delegate
from moot.gossip.swim.effects import Timer
from moot.gossip.swim.events import MemberSuspected, MemberUpdated, Origin
from tests.support.swim import PEER, BroadcastFinished, SwimDriver, member


class Inbox(Delegate):
    """Reports each user message as an event."""

    def on_user(self, now: float, user: User, /) -> None:
        self._effects.notify(user)  # type: ignore[arg-type]  # the test driver records anything


def test_the_start_schedules_gossip_probes_and_push_pulls() -> None:
    assert {timer.kind for timer in SwimDriver().timers} >= {Timer.GOSSIP, Timer.PROBE, Timer.PUSH_PULL}


@pytest.mark.parametrize("meta", [b"old", bytes(512)], ids=["unchanged", "longest"])
def test_setting_meta_raises_the_incarnation_but_only_a_change_is_an_event(meta: bytes) -> None:
    before, after = member("me", 6, meta=b"old"), member("me", 7, meta=meta)
    node = SwimDriver("b", me=member("me", 5))
    node.set_meta(b"old")
    node.events.clear()
    node.set_meta(meta)
    node.run(0.0)
    assert (member("b").address, Alive(after)) in node.sent(Alive)
    assert node.take(MemberUpdated) == ([MemberUpdated(after, before)] if meta != b"old" else [])


def test_a_second_leave_ends_at_once() -> None:
    node = SwimDriver("b")
    node.leave()
    ticket = node.leave()
    node.run(0.0)
    assert node.take(BroadcastFinished) == [BroadcastFinished(ticket, False)]


@pytest.mark.parametrize("ping", [Ping(7, "me"), IndirectPing(7, PEER, "b", True)])
def test_gossip_that_is_piggybacked_on_a_ping_is_applied(ping: Ping | IndirectPing) -> None:
    node = SwimDriver("b")
    node.receive(ping, Suspect(1, "b", "x"))
    assert node.status("b") is SwimStatus.SUSPECT


def test_only_user_messages_on_a_stream_reach_the_delegate() -> None:
    node = SwimDriver(delegate=Inbox)
    node.events.clear()
    assert [node.request(message) for message in (Ack(7), User("hello"))] == [None, None]
    assert node.events == [User("hello")]


def test_a_sender_is_the_origin_only_while_its_message_is_handled() -> None:
    node = SwimDriver("b", "c")
    node.receive(Suspect(1, "b", "x"))
    assert node.swim.origin is None
    node.request(PushPull(False, [member("c", status=SwimStatus.SUSPECT)]))
    assert node.swim.origin is None
    assert [event.origin for event in node.take(MemberSuspected)] == [Origin(PEER, "packet"), Origin(PEER, "stream")]


def test_the_failure_of_a_stream_has_no_origin() -> None:
    node = SwimDriver()
    origins: list[Origin | None] = []
    node.swim.ping_by_stream(member("b"), 7, 1.0, lambda *result: origins.append(node.swim.origin))
    node.fail(*node.streams)
    assert origins == [None]
