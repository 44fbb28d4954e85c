"""A host that has not answered receives only pings."""

import pytest

from moot.gossip.address import Address
from moot.gossip.messages.swim import Ack, Alive, Dead, Ping, PushPull, User
from moot.gossip.swim.effects import Timer
from moot.gossip.swim.member_state import OLD_LEAVES_PER_SECOND, UNENCRYPTED_NAME_MAX
from moot.gossip.swim.validation import STREAM_PINGS_MAX
from moot.gossip.wire.codec import size_of
from tests.support.swim import PEER, SwimDriver, address, alive, member

THIRD_PARTY = Address(bytes((10, 0, 0, 9)), 80)
B = member("b", at=THIRD_PARTY)


def test_forged_members_receive_few_bytes_and_no_indirect_pings() -> None:
    node = SwimDriver(validate_addresses=True)
    forged = [alive(f"m{number}", at=THIRD_PARTY) for number in range(20)]
    node.receive(*forged)
    node.run(20)
    assert {(to, type(message)) for to, message in node.sent(object)} == {(THIRD_PARTY, Ping)}
    assert sum(size_of(ping) for _, ping in node.sent(Ping)) < 2 * sum(map(size_of, forged))


@pytest.mark.parametrize("source", [THIRD_PARTY, PEER], ids=["from its address", "through NAT"])
def test_gossip_and_answers_follow_when_the_member_has_answered(source: Address) -> None:
    node = SwimDriver(validate_addresses=True)
    node.receive(alive("b", at=THIRD_PARTY))
    node.swim.send_user(0.0, B, User("answer"))
    ((_, ping),) = node.sent(Ping)
    node.receive(Ack(ping.seq + 1), source=THIRD_PARTY)
    assert len(node.packets) == 1
    node.receive(Ack(ping.seq), source=source)
    answer, gossip = node.packets[1:]
    assert answer.messages == (User("answer"),)
    assert alive("b", at=THIRD_PARTY) in gossip.messages
    node.swim.send_user(0.0, B, User("second"))
    assert node.packets[-1].messages == (User("second"),)


def test_a_host_whose_ack_is_lost_is_validated_over_tcp() -> None:
    node = SwimDriver(validate_addresses=True, probe_interval=1e6)
    node.receive(Alive(B))
    node.swim.send_user(0.0, B, User("answer"))
    node.run(node.swim.config.probe_timeout)
    (stream,) = node.opened(Ping)
    assert isinstance(stream.first, Ping)
    assert node.sent(User) == []
    node.reply(stream, Ack(stream.first.seq))
    assert node.sent(User) == [(THIRD_PARTY, User("answer"))]


def test_forged_hosts_cause_few_connections() -> None:
    node = SwimDriver(validate_addresses=True, probe_interval=1e6)
    for number in range(200):
        node.swim.send_user(0.0, member("b", at=Address(bytes((10, 1, 0, number)), 80)), User("answer"))
    node.run(3.0)
    assert len(node.opened(Ping)) == STREAM_PINGS_MAX


def test_pings_to_forged_members_open_few_connections_and_all_end() -> None:
    node = SwimDriver(validate_addresses=True)
    results: list[bool] = []
    for number in range(100):
        node.swim.pings.begin(0.0, member(f"m{number}", at=THIRD_PARTY), lambda _, answered: results.append(answered))
    node.run(5.0)
    assert len(node.opened(Ping)) == STREAM_PINGS_MAX
    node.fail(*node.streams)
    assert results == [False] * 100


@pytest.mark.parametrize(("old", "new"), [(address(1, 1), THIRD_PARTY), (THIRD_PARTY, address(1, 1))])
def test_forged_address_changes_open_few_connections(old: Address, new: Address) -> None:
    node = SwimDriver(validate_addresses=True)
    node.receive(*(alive(f"m{number}", at=at) for at in (old, new) for number in range(100)))
    assert [stream.to for stream in node.streams].count(THIRD_PARTY) == STREAM_PINGS_MAX


@pytest.mark.parametrize(("has_answered", "expected"), [(True, OLD_LEAVES_PER_SECOND), (False, 0)])
def test_only_a_host_that_has_answered_is_sent_the_old_leave_of_its_member(has_answered: bool, expected: int) -> None:
    node = SwimDriver(validate_addresses=True, gossip_nodes=0)
    if has_answered:
        node.swim.gossip.validation.mark_valid(0.0, B.address)
    leave = Dead(5, "b", "b")
    node.receive(Alive(B), leave)
    node.receive(*[Alive(B)] * 50)
    assert node.sent(Dead) == [(B.address, leave)] * expected


@pytest.mark.parametrize(("after", "valid"), [(0.1, True), (0.6, False)])
def test_the_ack_of_a_probe_counts_until_indirect_pings_reveal_its_number(after: float, valid: bool) -> None:
    node = SwimDriver(validate_addresses=True, gossip_nodes=0)
    node.receive(Alive(B))
    ping = node.next_probe()
    node.run(after)
    node.receive(Ack(ping.seq), source=THIRD_PARTY)
    node.swim.send_user(node.now, B, User("answer"))
    node.run(60.0, Timer.PUSH_PULL)
    assert bool(node.sent(User)) is bool(node.opened(PushPull)) is valid


def test_long_names_are_ignored() -> None:
    node = SwimDriver(validate_addresses=True)
    node.receive(alive("x" * UNENCRYPTED_NAME_MAX), alive("x" * (UNENCRYPTED_NAME_MAX + 1)))
    assert [len(known.name) for known in node.swim.members] == [2, UNENCRYPTED_NAME_MAX]


def test_a_ping_in_the_name_of_a_forged_member_gets_only_a_short_ack() -> None:
    node = SwimDriver(validate_addresses=True)
    node.receive(Alive(B), Dead(1, "b", "c"))
    node.receive(Ping(7, "me", None, "b"), source=THIRD_PARTY)
    assert node.packets[-1].messages == (Ack(7),)
