"""A host that has not answered receives only pings."""

import pytest

from moot.gossip.address import MAPPED_IPV4, Address
from moot.gossip.messages.swim import Ack, Alive, Dead, Ping, PushPull, User
from moot.gossip.swim.effects import Timer
from moot.gossip.swim.member_state import OLD_CLAIMS_PER_SECOND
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
    assert answer.to == gossip.to == THIRD_PARTY
    node.swim.send_user(0.0, B, User("second"))
    assert node.packets[-1].messages == (User("second"),)
    node.run(0.5, Timer.VALIDATION)
    assert node.streams == []


def test_a_host_that_has_answered_causes_no_wakeup() -> None:
    node = SwimDriver(validate_addresses=True)
    node.swim.send_user(0.0, B, User("answer"))
    (timer,) = (timer for timer in node.timers if timer.kind is Timer.VALIDATION)
    node.receive(Ack(node.sent(Ping)[0][1].seq))
    assert not node.swim.is_pending(timer.kind, timer.token)


def test_a_host_whose_ack_is_lost_is_validated_over_tcp() -> None:
    node = SwimDriver(validate_addresses=True, probe_interval=1e6)
    node.receive(Alive(B))
    node.swim.send_user(0.0, B, User("answer"))
    node.run(node.swim.config.probe_timeout)
    (stream,) = node.opened(Ping)
    assert isinstance(stream.first, Ping)
    assert (stream.timeout, node.sent(User)) == (node.swim.config.probe_interval, [])
    node.reply(stream, Ack(stream.first.seq))
    assert node.sent(User) == [(THIRD_PARTY, User("answer"))]


def test_a_silent_host_is_pinged_every_five_seconds_while_gossip_waits_for_it() -> None:
    node = SwimDriver("b", validate_addresses=True, probe_interval=1e6)
    node.run(4.9)
    assert len(node.sent(Ping)) == 1
    node.run(0.4)
    assert len(node.sent(Ping)) == 2


@pytest.mark.parametrize("answered", "bc")
def test_a_silent_host_does_not_hold_up_the_gossip_to_another(answered: str) -> None:
    node = SwimDriver("b", "c", validate_addresses=True)
    node.swim.gossip.validation.mark_valid(0.0, member(answered).address)
    node.packets.clear()
    node.run(0.0)
    assert {to for to, _ in node.sent(Alive)} == {member(answered).address}


def test_each_message_waits_for_the_answer_of_its_own_host() -> None:
    node = SwimDriver(validate_addresses=True)
    for name in "bc":
        node.swim.send_user(0.0, member(name), User(name))
    first, second = node.sent(Ping)
    for to, ping in (first, second):
        node.packets.clear()
        node.receive(Ack(ping.seq))
        assert node.sent(User) == [(to, User(ping.node))]


def test_an_attacker_cannot_guess_the_sequence_number() -> None:
    node = SwimDriver(validate_addresses=True)
    node.swim.send_user(0.0, B, User("answer"))
    node.receive(Ack(0), Ack(1), Ack(2))
    assert node.sent(User) == []


def test_a_mapped_ipv4_address_is_the_same_host_as_its_plain_form() -> None:
    node, mapped = SwimDriver(validate_addresses=True), member("c", at=Address(MAPPED_IPV4 + THIRD_PARTY.ip, 81))
    for peer in (mapped, B):
        node.swim.send_user(0.0, peer, User("answer"))
    ((_, ping),) = node.sent(Ping)
    node.receive(Ack(ping.seq))
    assert [to for to, _ in node.sent(User)] == [mapped.address, THIRD_PARTY]


def test_only_the_latest_256_messages_wait_for_an_answer() -> None:
    node = SwimDriver(validate_addresses=True)
    for peer in (B, member("c")):
        node.packets.clear()
        for number in range(257):
            node.swim.send_user(0.0, peer, User(number))
        node.receive(Ack(node.sent(Ping)[0][1].seq))
        assert [user.body for _, user in node.sent(User)] == list(range(1, 257))


def test_a_tcp_ack_of_a_probe_validates_the_host() -> None:
    node = SwimDriver(validate_addresses=True, gossip_nodes=0)
    node.receive(Alive(B))
    ping = node.next_probe()
    node.run(0.6)
    node.reply(node.streams[0], Ack(ping.seq))
    assert (THIRD_PARTY, Alive(B)) in node.sent(Alive)


@pytest.mark.parametrize(("case", "packets"), [("new", 1), ("encrypted", 0), ("assumed valid", 0), ("no gossip", 0)])
def test_only_the_first_answer_of_a_new_host_triggers_gossip(case: str, packets: int) -> None:
    node = SwimDriver(validate_addresses=case != "encrypted")
    if case == "assumed valid":
        node.swim.gossip.validation.assume_valid(frozenset({THIRD_PARTY.ip}))
    if case == "no gossip":
        node.swim.gossip.withdraw(0.0, "me")
    for _ in range(2):
        node.swim.gossip.validation.mark_valid(0.0, THIRD_PARTY)
    assert len(node.packets) == packets


def test_gossip_that_found_no_peer_resumes_when_a_host_answers() -> None:
    node = SwimDriver(validate_addresses=True)
    node.run(2.0)
    node.receive(alive("b", at=THIRD_PARTY, versions=b""))  # this message is not gossiped, so it starts no round
    node.receive(Ack(node.next_probe().seq))
    node.run(0.9)
    assert node.sent(Alive) == [(THIRD_PARTY, Alive(node.swim.me))] * 4


@pytest.mark.slow
def test_a_flood_of_hosts_displaces_those_with_the_oldest_ping_or_answer() -> None:
    node = SwimDriver(validate_addresses=True)
    validation = node.swim.gossip.validation
    hosts = [member("b", at=Address(number.to_bytes(4), 80)) for number in range(1, 66_000)]
    for host in hosts[:1000]:
        validation.check(0.0, host)
    recent, forgotten = [Ack(ping.seq) for _, ping in node.sent(Ping)[:2]]
    node.receive(recent)
    for host in hosts[1000:]:
        validation.check(0.0, host)
    node.packets.clear()
    node.receive(forgotten)
    assert [validation.check(0.0, host) for host in hosts[:2]] == [True, False]
    assert [to for to, _ in node.sent(Ping)] == [hosts[1].address]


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


@pytest.mark.parametrize(("has_answered", "expected"), [(True, OLD_CLAIMS_PER_SECOND), (False, 0)])
def test_only_a_host_that_has_answered_is_sent_the_old_leave_of_its_member(has_answered: bool, expected: int) -> None:
    node = SwimDriver(validate_addresses=True, gossip_nodes=0)
    if has_answered:
        node.swim.gossip.validation.mark_valid(0.0, B.address)
    leave = Dead(5, "b", "b")
    node.receive(Alive(B), leave)
    node.receive(*[Alive(B)] * (OLD_CLAIMS_PER_SECOND + 1))
    same_host = alive("c", at=Address(THIRD_PARTY.ip, 81))  # shares the limit
    node.receive(same_host, Dead(1, "c", "c"), same_host)
    assert node.sent(Dead) == [(B.address, leave)] * expected


@pytest.mark.parametrize(("has_answered", "expected"), [(True, OLD_CLAIMS_PER_SECOND), (False, 0)])
def test_only_a_host_that_has_answered_is_sent_its_members_old_record(has_answered: bool, expected: int) -> None:
    node = SwimDriver(validate_addresses=True, gossip_nodes=0)
    if has_answered:
        node.swim.gossip.validation.mark_valid(0.0, B.address)
    node.receive(Alive(B), *[alive("b", at=B.address, meta=b"new")] * (OLD_CLAIMS_PER_SECOND + 1))
    assert node.sent(Alive).count((B.address, Alive(B))) == expected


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


def test_names_of_more_than_256_bytes_are_ignored() -> None:
    longest = "ä" * 128
    node = SwimDriver(longest, longest + "x", validate_addresses=True)
    assert [known.name for known in node.swim.members] == ["me", longest]


def test_a_ping_in_the_name_of_a_forged_member_gets_only_a_short_ack() -> None:
    node = SwimDriver(validate_addresses=True)
    node.receive(Alive(B), Dead(1, "b", "c"))
    node.receive(Ping(7, "me", None, "b"), source=THIRD_PARTY)
    assert node.packets[-1].messages == (Ack(7),)
