"""Which broadcasts get a late copy, when it is sent, and to which members."""

import pytest

from moot.gossip.config import LAN
from moot.gossip.messages.swim import Alive, Dead, Suspect, User
from moot.gossip.swim.effects import Timer
from moot.gossip.swim.gossip import BroadcastQueue
from moot.gossip.swim.late_copies import COPIES_MAX, REMINDERS
from tests.support.swim import ME, SwimDriver, address, alive, member


def copies(node: SwimDriver, seconds: float) -> list[object]:
    """The messages that are sent within this time if only the timers of late copies run."""
    node.packets.clear()
    node.run(seconds, Timer.LATE_COPY)
    return [message for _, message in node.sent(object)]


def broadcast(node: SwimDriver, *messages: User) -> None:
    """Gossip messages as the layer above does."""
    queue: BroadcastQueue[User] = BroadcastQueue(4, lambda: len(node.swim.members))
    for message in messages:
        node.swim.gossip.enqueue(node.now, queue, message, None, None)


def test_each_copy_is_sent_six_gossip_intervals_after_its_broadcast() -> None:
    node = SwimDriver("b")
    assert copies(node, 1.0) == []
    broadcast(node, User(b"first"), User(b"second"))
    assert sum(timer.kind is Timer.LATE_COPY for timer in node.timers) == 1
    assert copies(node, 1.19) == [Alive(ME), alive("b")]
    assert copies(node, 0.02) == [User(b"first"), User(b"second")]


def test_a_replaced_copy_does_not_hold_up_the_others() -> None:
    node = SwimDriver("b")
    assert copies(node, 1.0) == []
    node.set_meta(b"new")
    assert copies(node, 0.3) == [alive("b")]


def test_the_successor_and_one_other_peer_get_a_late_copy_of_the_latest_message(idle: SwimDriver) -> None:
    idle.alive("b", inc=2)
    idle.alive("b", inc=3)
    idle.run(1.0)
    idle.packets.clear()
    idle.run(10.0)
    successor = idle.swim.members.after("me", 1)
    assert successor is not None
    first, second = idle.sent(object)
    assert first == (successor.address, alive("b", 3))
    assert (second[0] != successor.address, second[1]) == (True, alive("b", 3))
    assert not any(timer.kind is Timer.LATE_COPY for timer in idle.timers)


def test_a_user_message_does_not_replace_the_late_copy_about_a_member(idle: SwimDriver) -> None:
    queue: BroadcastQueue[User] = BroadcastQueue(4, lambda: 6)
    intent = User("intent", b"raw")
    idle.alive("b", inc=2)
    idle.swim.gossip.enqueue(idle.now, queue, intent, "b", None)
    idle.run(2.0, Timer.LATE_COPY)
    assert [packet.messages for packet in idle.packets] == [(alive("b", 2), intent)] * 2


def test_late_copies_wait_until_a_backlog_is_over(idle: SwimDriver) -> None:
    rounds_before = idle.swim.counters.gossip_rounds
    idle.alive(*(f"n{number}" for number in range(200)))
    idle.run(3.0)
    assert len(idle.packets) == (idle.swim.counters.gossip_rounds - rounds_before) * LAN.gossip_nodes
    idle.run(60.0)
    assert not any(timer.kind is Timer.LATE_COPY for timer in idle.timers)


def test_a_flood_displaces_the_oldest_copies_and_is_sent_at_one_packet_per_interval() -> None:
    node, flood = SwimDriver("b"), [User("flood", bytes(20))] * COPIES_MAX
    broadcast(node, *flood)
    first = copies(node, 1.7)
    assert len(node.packets) == 3  # after 1.2, 1.4 and 1.6 s
    assert first + copies(node, 10.0) == flood


def test_only_live_members_get_copies() -> None:
    node = SwimDriver("b", "dead", "left")
    node.receive(Dead(1, "dead", "x"), Dead(1, "left", "left"))
    node.run(2.0, Timer.LATE_COPY)
    assert [packet.to for packet in node.packets] == [member("b").address]


@pytest.mark.parametrize("refutes", [True, False])
def test_a_suspect_that_has_not_refuted_is_sent_the_suspicion(idle: SwimDriver, refutes: bool) -> None:
    idle.receive(Suspect(1, "b", "c"), *[alive("b", 2)] * refutes)
    idle.run(2.0, Timer.LATE_COPY)
    assert idle.sent(Suspect)[2:] == [(member("b").address, Suspect(1, "b", "c"))] * (not refutes)


def test_a_host_that_has_never_answered_gets_neither_a_copy_nor_its_suspicion() -> None:
    node = SwimDriver("b", validate_addresses=True)
    node.receive(Suspect(1, "b", "x"))
    assert copies(node, 2.0) == []


def test_a_suspect_that_is_already_forgotten_is_not_sent_its_suspicion() -> None:
    node = SwimDriver("b")
    node.receive(Suspect(1, "b", "x"), Dead(1, "b", "x" * 1400))  # too long to be gossiped in place of the suspicion
    node.swim.members.drop("b")
    assert copies(node, 2.0) == []


def test_a_member_of_a_large_pool_sends_only_its_share_of_suspicions_to_the_suspects() -> None:
    node = SwimDriver()
    suspicions = {address(2, port): Suspect(5, f"n{port}", "x") for port in range(1, 5 * REMINDERS)}
    for at, suspicion in suspicions.items():
        node.receive(alive(suspicion.node, at=at), suspicion)
    node.run(3.0, Timer.LATE_COPY)
    reminders = sum(packet.messages == (suspicions[packet.to],) for packet in node.packets)
    assert 0 < reminders < 3 * REMINDERS  # REMINDERS on average
