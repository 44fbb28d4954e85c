"""A host that has not answered receives nothing but pings."""

from dataclasses import replace

from moot.gossip.record import Address
from moot.gossip.swim.effects import Timer
from moot.gossip.swim.member_state import NAME_MAX
from moot.gossip.swim.messages import Ack, Dead, IndirectPing, Ping, PushPull, User
from moot.gossip.wire.codec import size_of
from tests.support.swim import CALM, Desk, alive, member

OPEN = replace(CALM, validate_addresses=True)
THIRD_PARTY = Address(bytes((10, 0, 0, 9)), 80)
MADE_UP = [alive(f"m{number}", at=THIRD_PARTY) for number in range(20)]


def pings(desk: Desk, to: Address) -> list[Ping]:
    """What that address received, which must be pings alone."""
    received = [packet.messages for packet in desk.out.packets if packet.to == to]
    assert all(len(messages) == 1 for messages in received)
    return [message for (message,) in received if isinstance(message, Ping)]


def test_members_made_up_at_one_address_receive_few_bytes() -> None:
    desk = Desk(config=OPEN)
    desk.hear(*MADE_UP)
    desk.run(20)
    sent = sum(size_of(message) for packet in desk.out.packets for message in packet.messages)
    assert {packet.to for packet in desk.out.packets} == {THIRD_PARTY}
    assert sent < 2 * sum(size_of(claim) for claim in MADE_UP)


def test_gossip_and_answers_follow_when_the_member_has_answered() -> None:
    desk = Desk(config=OPEN)
    desk.hear(alive("b", at=THIRD_PARTY))
    desk.swim.send_user(0.0, member("b", at=THIRD_PARTY), User("answer"))
    (ping,) = pings(desk, THIRD_PARTY)
    desk.hear(Ack(ping.seq + 1), source=THIRD_PARTY)
    assert len(desk.out.packets) == 1
    desk.hear(Ack(ping.seq), source=THIRD_PARTY)
    answer, gossip = desk.out.packets[1:]
    assert answer.messages == (User("answer"),)
    assert alive("b", at=THIRD_PARTY) in gossip.messages
    desk.swim.send_user(0.0, member("b", at=THIRD_PARTY), User("second"))
    assert desk.out.packets[-1].messages == (User("second"),)


def test_the_ack_of_a_probe_counts_unless_others_know_its_number() -> None:
    for asked_others in (False, True):
        desk = Desk(config=replace(OPEN, gossip_nodes=0))
        desk.hear(alive("b", at=THIRD_PARTY))
        desk.run(desk.swim.prober.tick_due)
        (ping,) = pings(desk, THIRD_PARTY)
        desk.run(0.6 if asked_others else 0.1)
        desk.hear(Ack(ping.seq), source=THIRD_PARTY)
        desk.swim.send_user(desk.out.now, member("b", at=THIRD_PARTY), User("answer"))
        assert (desk.out.packets[-1].messages == (User("answer"),)) is not asked_others


def test_only_members_that_have_answered_are_asked_to_ping_others() -> None:
    desk = Desk(config=OPEN)
    desk.hear(*MADE_UP)
    desk.run(10)
    assert desk.out.sent(IndirectPing) == []


def test_push_pulls_go_only_to_hosts_that_have_answered() -> None:
    for answers in (False, True):
        desk = Desk(config=OPEN)
        desk.hear(alive("b", at=THIRD_PARTY))
        desk.run(0.1)
        (ping,) = pings(desk, THIRD_PARTY)
        if answers:
            desk.hear(Ack(ping.seq), source=THIRD_PARTY)
        desk.swim.on_timer(desk.out.now, Timer.PUSH_PULL, 0)
        assert [type(stream.first) for stream in desk.out.streams] == [PushPull] * answers


def test_strangers_announce_no_members_with_long_names() -> None:
    desk = Desk(config=OPEN)
    desk.hear(alive("x" * NAME_MAX), alive("x" * (NAME_MAX + 1)))
    assert [len(each.name) for each in desk.swim.members] == [2, NAME_MAX]


def test_a_ping_in_the_name_of_a_made_up_member_gets_only_a_short_ack() -> None:
    desk = Desk(config=OPEN)
    desk.hear(alive("b", at=THIRD_PARTY), Dead(1, "b", "c"))
    desk.hear(Ping(7, "me", None, "b"), source=THIRD_PARTY)
    assert list(desk.out.packets[-1].messages) == [Ack(7)]
