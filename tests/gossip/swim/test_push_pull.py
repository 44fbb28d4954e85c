"""Push/pulls: merging, joins, periodic ones, and extra ones after many members have joined."""

from collections.abc import Collection

import pytest
from msgspec.structs import replace

from moot.gossip.address import Address
from moot.gossip.config import LAN
from moot.gossip.errors import CommandError
from moot.gossip.join_failure import FailureKind, JoinFailure, Refusal
from moot.gossip.messages.member import Member, SwimStatus
from moot.gossip.messages.swim import Ack, Dead, ErrorReply, PushPull, Suspect
from moot.gossip.swim.delegate import Delegate
from moot.gossip.swim.events import JoinDone, MemberSuspected, MergeRefused, Origin, PushPullFailed
from moot.gossip.swim.push_pull import JOIN_STREAMS_MAX, versions_conflict
from moot.gossip.swim.state import Contact
from tests.support.swim import ME, PEER, REFUSED, SwimDriver, address, member

BAD = Refusal(FailureKind.OTHER, "member 'bad' is bad")


class Guarded(Delegate):
    """Refuses the member named `bad`."""

    def guard_merge(self, members: Collection[Member], /) -> Refusal | None:
        return None if all(self.allows_alive(0.0, each) for each in members) else BAD

    def allows_alive(self, now: float, member: Member, /) -> bool:
        return member.name != "bad"


def test_the_reply_has_the_table_from_before_the_merge() -> None:
    node = SwimDriver()
    reply = node.request(
        PushPull(True, [member("b"), member("c", 3, SwimStatus.LEFT), member("d", 1, SwimStatus.DEAD)])
    )
    assert isinstance(reply, PushPull)
    assert (reply.join, list(reply.members)) == (True, [ME])
    assert list(node.swim.members) == [ME, member("b")]


def test_tables_with_incompatible_versions_are_not_merged() -> None:
    node = SwimDriver()
    reply = node.request(PushPull(False, [member("b", versions=bytes((3, 5, 3, 2, 5, 5)))]))
    assert isinstance(reply, ErrorReply)
    assert node.status("b") is None
    (refused,) = node.take(MergeRefused)
    assert "protocol" in refused.reason
    assert refused.peer.port


@pytest.mark.parametrize(
    ("remote", "fits"),
    [
        ([member("b")], True),
        ([member("b", versions=bytes((1, 5, 2, 2, 5, 4)))], True),
        ([member("b", versions=bytes((1, 5, 2, 2, 4, 5)))], False),
        ([member("b", status=SwimStatus.DEAD, versions=bytes((1, 5, 0, 2, 5, 5)))], False),
        ([member("b", status=SwimStatus.LEFT, versions=bytes((1, 5, 6, 2, 5, 5)))], False),
    ],
)
def test_even_dead_members_need_versions_that_all_understand(remote: list[Member], fits: bool) -> None:
    assert (versions_conflict(remote, [member("me")]) is None) is fits


def test_a_guard_refuses_a_whole_join_but_otherwise_single_members() -> None:
    node = SwimDriver("bad", delegate=Guarded)
    members = [member("b"), member("bad")]
    assert node.request(PushPull(True, members)) == ErrorReply("member 'bad' is bad")
    ticket = node.swim.join(0.0, [PEER])
    node.reply(node.streams[0], PushPull(False, members))  # the reply denies that this is a join
    assert node.take(JoinDone) == [JoinDone(ticket, ((PEER, BAD),))]
    assert list(node.swim.members) == [ME]
    node.request(PushPull(False, members))
    assert list(node.swim.members) == [ME, member("b")]


@pytest.mark.parametrize(("name", "gets_gossip"), [("b", True), ("bad", False)])
def test_a_peer_gets_the_queued_gossip_only_if_its_table_was_merged(name: str, gets_gossip: bool) -> None:
    node, peer = SwimDriver(delegate=Guarded, validate_addresses=True), address(20)
    node.swim.join(0.0, [peer])
    node.reply(node.streams[0], PushPull(True, [member(name, at=peer)]))
    node.run(LAN.gossip_interval)
    assert any(packet.to == peer for packet in node.packets) is gets_gossip


@pytest.mark.parametrize(
    ("listed", "conflicts"),
    [
        (replace(ME, address=address(30)), {PEER: address(30)}),
        (replace(ME, address=address(30), status=SwimStatus.DEAD), {}),
        (replace(ME, incarnation=7), {}),
    ],
    ids=["alive elsewhere", "dead elsewhere", "same address"],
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


@pytest.mark.parametrize("remote", ["bcd", "b"])
def test_extra_push_pulls_continue_until_both_sides_have_the_same_members(remote: str) -> None:
    node = after_joins("b", "c")
    (first,) = node.streams
    assert first.first == PushPull(False, node.swim.members.snapshot())
    node.reply(first, PushPull(False, [ME, *map(member, remote)]))
    node.run(2.0)
    node.reply(node.streams[1], PushPull(False, list(node.swim.members)))
    node.run(60.0)
    assert len(node.streams) == 2


def test_a_single_join_causes_no_extra_push_pull_in_a_large_pool() -> None:
    node = after_joins(*map(str, range(20)))
    node.reply(node.streams.pop(), PushPull(False, list(node.swim.members)))
    node.alive("one-more")
    node.run(60.0)
    assert node.streams == []


@pytest.mark.parametrize(("joined", "introductions"), [(4, 0), (5, 5)])
def test_newcomers_are_introduced_only_if_they_are_an_eighth_of_a_large_pool(joined: int, introductions: int) -> None:
    peers = [str(number) for number in range(39)]
    node = SwimDriver(*peers)
    node.swim.push_pulls.introduce(node.now, peers[:joined])
    assert len(node.opened(PushPull)) == introductions


def test_extra_push_pulls_are_rate_limited() -> None:
    assert after_joins("b", extra_push_pulls_max=0).streams == []
    node, minutes = after_joins("b", extra_push_pulls_max=3), 5
    for second in range(60 * minutes):
        while node.streams:
            node.reply(node.streams.pop(), PushPull(False, [member(f"forged-{second}")]))
        node.run(1.0)
    assert 2 * minutes < node.swim.counters.push_pulls <= 3 * (minutes + 1)


def test_stale_addresses_of_a_join_cost_about_one_timeout_in_all() -> None:
    node = SwimDriver()
    node.swim.join(0.0, [address(2, port) for port in range(1, 1001)])
    assert len(node.streams) == node.swim.config.join_parallel_max
    node.run(1.5)
    assert len(node.streams) == JOIN_STREAMS_MAX
    node.run(8.0)
    node.fail(*node.streams[:10])
    assert len(node.streams) == JOIN_STREAMS_MAX + 10
