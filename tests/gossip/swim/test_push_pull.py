"""Push/pulls: merging, joins, periodic ones, and extra ones after many members have joined."""

from collections.abc import Collection

import pytest
from msgspec.structs import replace

from moot.gossip.address import MAPPED_IPV4, Address
from moot.gossip.config import LAN
from moot.gossip.errors import CommandError
from moot.gossip.join_failure import FailureKind, JoinFailure, Refusal
from moot.gossip.messages.member import Member, SwimStatus
from moot.gossip.messages.swim import Ack, Alive, Dead, ErrorReply, Ping, PushPull, Suspect
from moot.gossip.swim.delegate import Delegate
from moot.gossip.swim.effects import Timer
from moot.gossip.swim.events import JoinDone, MemberSuspected, MergeRefused, Origin, PushPullFailed
from moot.gossip.swim.push_pull import JOIN_STREAMS_MAX, MERGE_MAX, MERGE_PAUSE, REGOSSIP_MAX, versions_conflict
from moot.gossip.swim.state import Contact
from tests.support.swim import ME, PEER, REFUSED, SwimDriver, address, member

BAD = Refusal(FailureKind.OTHER, "member 'bad' is bad")
TOO_NEW = member("new", versions=bytes((3, 5, 3, 2, 5, 5)))
"""Does not understand protocol 2, which the other members speak."""
MANY = [member(f"n{number}") for number in range(2 * MERGE_MAX + 2)]


class Guarded(Delegate):
    """Refuses the member named `bad`."""

    def guard_merge(self, members: Collection[Member], /) -> Refusal | None:
        return None if all(self.allows_alive(0.0, each) for each in members) else BAD

    def allows_alive(self, now: float, member: Member, /) -> bool:
        return member.name != "bad"


@pytest.mark.parametrize("join", [True, False])
def test_the_reply_has_the_table_from_before_the_merge(join: bool) -> None:
    node = SwimDriver()
    reply = node.request(
        PushPull(join, [member("b"), member("c", 3, SwimStatus.LEFT), member("d", 1, SwimStatus.DEAD)])
    )
    assert isinstance(reply, PushPull)
    assert (reply.join, list(reply.members)) == (join, [ME])
    assert list(node.swim.members) == [ME, member("b")]
    assert node.swim.counters.push_pulls == 1


@pytest.mark.parametrize(
    ("listed", "status", "gossip"),
    [
        (SwimStatus.ALIVE, SwimStatus.ALIVE, Alive(member("b", 5))),
        (SwimStatus.SUSPECT, SwimStatus.SUSPECT, Suspect(5, "b", "me")),
        (SwimStatus.DEAD, SwimStatus.SUSPECT, Suspect(5, "b", "me")),
        (SwimStatus.LEFT, SwimStatus.LEFT, Dead(5, "b", "b")),
    ],
)
def test_a_remote_record_is_applied_and_gossiped_but_a_dead_member_is_only_suspected(
    listed: SwimStatus, status: SwimStatus, gossip: Alive | Suspect | Dead
) -> None:
    node = SwimDriver("b", "c")
    node.request(PushPull(False, [member("b", 5, listed)]))
    node.run(0.0)
    assert node.member("b") == member("b", 5, status)
    assert (member("c").address, gossip) in node.sent(object)


def test_a_peer_that_also_lists_a_member_as_suspect_confirms_the_suspicion() -> None:
    node = SwimDriver(*"bcd")
    node.receive(Suspect(1, "b", "c"))
    node.request(PushPull(False, [member("b", 1, SwimStatus.SUSPECT)]))
    node.run(0.0)
    assert {message for _, message in node.sent(Suspect)} == {Suspect(1, "b", "me")}


def test_a_table_that_fits_into_one_batch_is_merged_in_its_order() -> None:
    node = SwimDriver()
    node.request(PushPull(False, [*[member("b")] * (MERGE_MAX - 1), member("b", 1, SwimStatus.LEFT)]))
    assert node.status("b") is SwimStatus.LEFT
    assert not any(timer.kind is Timer.MERGE for timer in node.timers)


def test_a_large_table_is_merged_in_batches_with_departures_first_and_new_members_last() -> None:
    known = MANY[:MERGE_MAX]
    node = SwimDriver("gone", *(each.name for each in known))
    updated = [replace(each, incarnation=2) for each in known]
    node.request(PushPull(False, [*updated, member("new"), member("gone", 1, SwimStatus.LEFT)]))
    assert (node.status("gone"), node.status("new")) == (SwimStatus.LEFT, None)
    node.run(MERGE_PAUSE, Timer.MERGE)
    assert node.status("new") is SwimStatus.ALIVE


def test_a_second_large_table_does_not_displace_the_rest_of_the_first() -> None:
    node = SwimDriver()
    first, second = MANY[: MERGE_MAX + 1], MANY[MERGE_MAX + 1 :]
    node.request(PushPull(False, first))
    node.request(PushPull(False, second))
    node.run(MERGE_PAUSE, Timer.MERGE)
    assert set(first) <= set(node.swim.members)


@pytest.mark.parametrize(("peers", "is_gossiped"), [("", False), ("b", True)])
def test_a_large_table_is_gossiped_only_by_a_member_that_already_has_peers(peers: str, is_gossiped: bool) -> None:
    node, table = SwimDriver(*peers), MANY[: REGOSSIP_MAX + 1]
    node.request(PushPull(True, table))
    node.run(0.0)
    assert any(message.member in table for _, message in node.sent(Alive)) is is_gossiped


@pytest.mark.parametrize(
    ("we_join", "size", "delay"), [(True, REGOSSIP_MAX + 1, 4), (True, REGOSSIP_MAX, 0), (False, REGOSSIP_MAX + 1, 0)]
)
def test_only_joining_a_large_pool_delays_the_probes(we_join: bool, size: int, delay: float) -> None:
    node, table = SwimDriver(), PushPull(True, MANY[:size])
    if we_join:
        node.swim.join(0.0, [PEER])
        node.reply(node.streams[0], table)
    else:
        node.request(table)
    node.run(delay, Timer.PROBE)
    assert node.sent(Ping) == []
    node.run(LAN.probe_interval)
    assert node.sent(Ping)


def test_requests_and_replies_with_incompatible_versions_are_not_merged() -> None:
    node, table = SwimDriver("b"), PushPull(False, [member("c"), TOO_NEW])
    reason = "member 'c' speaks protocol 2, which is not within [3, 5]"
    assert node.request(table) == ErrorReply(reason)
    node.swim.push_pulls.begin(1)
    node.reply(node.streams[0], table)
    assert list(node.swim.members) == [ME, member("b")]
    peers = (PEER, member("b").address)
    assert node.take(MergeRefused) == [MergeRefused(peer, reason, FailureKind.VERSIONS) for peer in peers]


@pytest.mark.parametrize(
    ("remote", "failure"),
    [
        (member("b"), None),
        (member("b", versions=bytes((1, 5, 2, 2, 5, 4))), None),
        (replace(TOO_NEW, status=SwimStatus.SUSPECT), None),
        (member("b", versions=bytes((1, 5, 2, 2, 4, 5))), FailureKind.VERSIONS),
        (member("b", status=SwimStatus.DEAD, versions=bytes((1, 5, 0, 2, 5, 5))), FailureKind.VERSIONS),
        (member("b", status=SwimStatus.LEFT, versions=bytes((1, 5, 6, 2, 5, 5))), FailureKind.VERSIONS),
        (member("b", status=SwimStatus.LEFT, versions=bytes((1, 5, 2, 0, 0, 0))), FailureKind.NO_SERF),
    ],
)
def test_even_dead_members_need_versions_that_all_alive_ones_understand(
    remote: Member, failure: FailureKind | None
) -> None:
    refusal = versions_conflict([member("a"), remote], [ME])
    assert (refusal.kind if refusal else None) is failure


def test_a_guard_refuses_a_whole_join_but_otherwise_single_members() -> None:
    node = SwimDriver("bad", delegate=Guarded)
    members = [member("b"), member("bad"), replace(ME, address=address(30))]
    assert node.request(PushPull(True, members)) == ErrorReply("member 'bad' is bad")
    ticket = node.swim.join(0.0, [PEER])
    node.reply(node.streams[0], PushPull(False, members))  # the reply denies that this is a join
    assert node.take(JoinDone) == [JoinDone(ticket, ((PEER, BAD),))]
    assert list(node.swim.members) == [ME]
    assert node.swim.counters.guard_refusals == 3  # the alive message, and both joins
    node.request(PushPull(False, members))
    assert list(node.swim.members) == [ME, member("b")]
    node.swim.push_pulls.begin(1)
    node.reply(node.streams[-1], PushPull(True, [member("c"), member("bad")]))
    assert list(node.swim.members) == [ME, member("b"), member("c")]


@pytest.mark.parametrize(("name", "gets_gossip"), [("b", True), ("bad", False)])
def test_a_peer_gets_the_queued_gossip_only_if_its_table_was_merged(name: str, gets_gossip: bool) -> None:
    node, peer = SwimDriver(delegate=Guarded, validate_addresses=True), address(20)
    node.swim.join(0.0, [peer])
    node.reply(node.streams[0], PushPull(True, [member(name, at=peer)]))
    node.run(LAN.gossip_interval)
    assert any(packet.to == peer for packet in node.packets) is gets_gossip
    assert ((peer, Alive(ME)) in node.sent(Alive)) is gets_gossip


@pytest.mark.parametrize(
    ("listed", "conflicts"),
    [
        (replace(ME, address=address(30)), {PEER: address(30)}),
        (replace(ME, address=address(30), status=SwimStatus.SUSPECT), {PEER: address(30)}),
        (replace(ME, address=address(30), status=SwimStatus.DEAD), {}),
        (replace(ME, address=address(30), status=SwimStatus.LEFT), {}),
        (replace(ME, incarnation=7), {}),
        (replace(ME, address=Address(MAPPED_IPV4 + ME.address.ip, 7946)), {}),
    ],
    ids=[
        "alive elsewhere",
        "suspect elsewhere",
        "dead elsewhere",
        "left elsewhere",
        "same address",
        "same address as IPv6",
    ],
)
def test_a_join_reports_a_live_member_with_the_same_name(listed: Member, conflicts: dict[Address, Address]) -> None:
    node = SwimDriver()
    ticket = node.swim.join(0.0, [PEER])
    node.reply(node.streams[0], PushPull(True, [member("b"), listed]))
    assert node.take(JoinDone) == [JoinDone(ticket, ((PEER, None),), conflicts)]


def test_a_join_reports_the_result_of_each_address_in_order() -> None:
    node = SwimDriver()
    addresses = [address(20), address(21), address(22), address(20)]
    ticket = node.swim.join(0.0, addresses)
    first, second, third, again = node.streams
    node.reply(third, PushPull(True, [member("c", at=address(22))]))
    node.fail(first)
    node.reply(again, ErrorReply("no"))
    assert node.take(JoinDone) == []
    node.reply(second, Ack(1))
    unexpected = JoinFailure(FailureKind.UNEXPECTED_REPLY, "the peer answered with something other than its state")
    errors = (REFUSED, unexpected, None, JoinFailure(FailureKind.OTHER, "remote error: no"))
    assert node.take(JoinDone) == [JoinDone(ticket, tuple(zip(addresses, errors, strict=True)))]
    assert node.status("c") is SwimStatus.ALIVE


def test_a_join_limits_its_parallel_streams() -> None:
    node = SwimDriver(join_parallel_max=2)
    node.swim.join(0.0, [address(number) for number in range(20, 25)])
    assert len(node.streams) == 2
    for number in range(5):
        node.fail(node.streams[number])
    (finished,) = node.take(JoinDone)
    assert len(finished.results) == 5


@pytest.mark.parametrize(("stream_timeout", "join_timeout"), [(1.0, 10.0), (30.0, 30.0)])
def test_only_a_join_waits_for_at_least_ten_seconds(stream_timeout: float, join_timeout: float) -> None:
    node = SwimDriver("b", stream_timeout=stream_timeout)
    node.swim.join(0.0, [PEER])
    node.swim.push_pulls.begin(1)
    join, other = node.streams
    assert join.first == PushPull(True, node.swim.members.snapshot())
    assert (join.timeout, other.timeout) == (join_timeout, stream_timeout)


def test_a_join_without_addresses_is_refused() -> None:
    with pytest.raises(CommandError):
        SwimDriver().swim.join(0.0, [])


def test_a_periodic_push_pull_goes_to_an_alive_member_and_its_result_is_recorded() -> None:
    node = SwimDriver("b", "gone", probe_interval=1000.0, push_pull_interval=10.0)
    node.receive(Dead(1, "gone", "x"))
    node.run(30.0)
    first, second = node.streams
    assert (first.to, first.first) == (member("b").address, PushPull(False, node.swim.members.snapshot()))
    node.reply(first, PushPull(False, []))
    assert node.contacts.get("b", "stream") == Contact(30.0, True, 30.0, None)
    node.fail(second)
    assert node.take(PushPullFailed) == [PushPullFailed(first.to, "refused")]


def test_a_suspect_gets_no_push_pull() -> None:
    node = SwimDriver("b")
    node.receive(Suspect(1, "b", "x"))
    node.swim.push_pulls.begin(1)
    assert node.streams == []


def test_push_pulls_are_half_as_frequent_with_over_32_members_in_any_status() -> None:
    node = SwimDriver(*map(str, range(32)))
    node.receive(Dead(1, "0", "x"))
    node.run(60.0, Timer.PUSH_PULL)
    assert len(node.streams) == 1
    node.run(120.0)
    assert len(node.streams) == 3


def test_events_from_a_reply_have_the_peer_as_their_origin() -> None:
    node = SwimDriver("b", "c")
    node.swim.join(0.0, [address(20)])
    node.reply(node.streams[0], PushPull(True, [member("b", status=SwimStatus.SUSPECT)]))
    node.swim.member_states.apply_suspect(0.0, Suspect(1, "c", "me"))  # as a failed probe does
    assert [event.origin for event in node.take(MemberSuspected)] == [Origin(address(20), "stream"), None]


def after_joins(*peers: str, extra_push_pulls_max: int = 6) -> SwimDriver:
    """A member without probes and periodic push/pulls, one second after these peers have joined."""
    node = SwimDriver(*peers, extra_push_pulls_max=extra_push_pulls_max, probe_interval=1e6, push_pull_interval=1e6)
    node.run(LAN.gossip_interval)
    assert node.streams == []  # gossip comes first
    node.run(1.0 - node.now)
    return node


@pytest.mark.parametrize(
    "others",
    [[member("c"), member("d")], [], [member("d", 1, SwimStatus.LEFT), member("e", 1, SwimStatus.DEAD)]],
    ids=["we lack one", "the peer lacks one", "the peer has departed ones instead"],
)
def test_extra_push_pulls_continue_until_both_sides_have_the_same_live_members(others: list[Member]) -> None:
    node = after_joins("b", "c")
    (first,) = node.streams
    assert first.first == PushPull(False, node.swim.members.snapshot())
    node.reply(first, PushPull(False, [ME, member("b"), *others]))
    node.run(2.0)
    node.receive(Suspect(1, "c", "x"))
    node.reply(node.streams[1], PushPull(False, list(node.swim.members)))
    node.run(60.0)
    assert len(node.streams) == 2


def test_the_delay_between_extra_push_pulls_doubles_and_starts_over_after_a_failure() -> None:
    node = after_joins("b", extra_push_pulls_max=60)
    for average in (0.8, 1.6, 3.2, 6.4, 12.8, 12.8):
        node.reply(node.streams.pop(), PushPull(False, [member("b")]))
        node.run(average / 2)
        assert node.streams == []
        node.run(average)
    node.fail(node.streams.pop())
    node.alive("c")
    node.run(0.6)
    assert len(node.streams) == 1


@pytest.mark.parametrize(("live", "push_pulls"), [(8, 1), (9, 0)])
def test_an_extra_push_pull_starts_only_if_an_eighth_of_the_live_members_are_new(live: int, push_pulls: int) -> None:
    node = after_joins("gone", *map(str, range(live - 2)))
    node.receive(Dead(1, "gone", "x"))
    node.reply(node.streams.pop(), PushPull(False, list(node.swim.members)))
    node.alive("new")
    node.run(60.0)
    assert len(node.streams) == push_pulls


def test_a_leaving_member_starts_no_extra_push_pull() -> None:
    node = SwimDriver("b", config=LAN)
    node.leave()
    node.run(1.0, Timer.EXTRA_PUSH_PULL)
    assert node.streams == []


@pytest.mark.parametrize(
    ("live", "dead", "joined", "introductions"),
    [(40, 0, 4, 0), (40, 1, 5, 5), (32, 0, 5, 0), (11, 22, 9, 1), (70, 0, 33, 32)],
    ids=["too few", "an eighth", "small pool", "only to live members", "to at most 32"],
)
def test_newcomers_are_introduced_only_if_they_are_an_eighth_of_a_large_pool(
    live: int, dead: int, joined: int, introductions: int
) -> None:
    peers = [str(number) for number in range(dead + live - 1)]
    node = SwimDriver(*peers)
    node.receive(*(Dead(1, name, "0") for name in peers[:dead]))  # "0" has left, and the others are dead
    node.receive(Suspect(1, peers[dead], "x"))
    node.swim.push_pulls.introduce(node.now, peers[-joined:])
    assert len(node.opened(PushPull)) == introductions


def test_extra_push_pulls_are_rate_limited() -> None:
    assert after_joins("b", extra_push_pulls_max=0).streams == []
    node, minutes = after_joins("b", extra_push_pulls_max=3), 5
    for second in range(60 * minutes):
        while node.streams:
            node.reply(node.streams.pop(), PushPull(False, [member(f"forged-{second}")]))
        node.run(1.0)
    assert 2 * minutes < node.swim.counters.push_pulls <= 3 * (minutes + 1)


def test_an_extra_push_pull_that_finds_no_peer_does_not_count_towards_the_limit() -> None:
    node = SwimDriver("b", extra_push_pulls_max=1)
    node.receive(Dead(1, "b", "b"))
    node.run(1.0, Timer.EXTRA_PUSH_PULL)
    node.alive("c")
    node.run(1.0)
    assert [stream.to for stream in node.streams] == [member("c").address]


def test_stale_addresses_of_a_join_cost_about_one_timeout_in_all() -> None:
    node = SwimDriver()
    node.swim.join(0.0, [address(2, port) for port in range(1, 1001)])
    assert len(node.streams) == node.swim.config.join_parallel_max
    node.run(0.25)
    assert len(node.streams) == 2 * node.swim.config.join_parallel_max
    node.run(1.25)
    assert len(node.streams) == JOIN_STREAMS_MAX
    node.run(8.0)
    node.fail(*node.streams[:10])
    assert len(node.streams) == JOIN_STREAMS_MAX + 10


def test_a_join_keeps_a_configured_number_of_streams_above_the_usual_limit() -> None:
    node = SwimDriver(join_parallel_max=JOIN_STREAMS_MAX + 1)
    node.swim.join(0.0, [PEER] * 1000)
    node.run(1.0)
    assert len(node.streams) == JOIN_STREAMS_MAX + 1
