"""Which broadcasts get a late copy, when it is sent, and to which members."""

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


def test_a_flood_displaces_the_oldest_copies() -> None:
    node, flood = SwimDriver("b"), [User(b"flood")] * COPIES_MAX
    broadcast(node, *flood)
    assert copies(node, 10.0) == flood


def test_a_withdrawn_message_gets_no_copy() -> None:
    node = SwimDriver("b")
    node.swim.gossip.withdraw(0.0, "me")
    assert copies(node, 2.0) == [alive("b")]


def test_only_live_members_get_copies() -> None:
    node = SwimDriver("b", "dead")
    node.receive(Dead(1, "dead", "x"))
    node.run(2.0, Timer.LATE_COPY)
    assert [packet.to for packet in node.packets] == [member("b").address]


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
