"""Pruned members: when they are removed, and how they return if they are running."""

from dataclasses import replace
from types import SimpleNamespace
from typing import cast
from unittest.mock import ANY

import pytest

from moot.gossip.address import Address
from moot.gossip.config import LAN, SerfConfig
from moot.gossip.messages.member import SwimStatus
from moot.gossip.messages.serf import JoinIntent, LeaveIntent
from moot.gossip.messages.swim import Ack, PacketMessage, Ping, Suspect, User
from moot.gossip.serf import membership
from moot.gossip.serf.lamport import LTIME_MAX
from moot.gossip.serf.members import MemberStatus, encode_tags
from moot.gossip.serf.membership import PRUNED_MAX, Pruned
from moot.gossip.serf.returns import ATTEMPTS, Returns
from moot.gossip.swim.effects import Timer
from moot.gossip.swim.pings import PINGS_MAX, RETRYING_MAX, RETRYING_PER_NAME_MAX, UNVALIDATED_PER_SECOND, Pings
from moot.gossip.swim.state import Contacts
from tests.support.serf import SERF_TIMERS, SerfDriver, push_pull
from tests.support.swim import Opened, address, alive, member

ALIVE, LEAVING, LEFT, FAILED = MemberStatus.ALIVE, MemberStatus.LEAVING, MemberStatus.LEFT, MemberStatus.FAILED
DELAY = 6.0
"""Seconds in which a leaving member can refute: the broadcast timeout and the propagation delay."""


def pings(node: SerfDriver) -> list[Opened]:
    """The TCP pings that check whether `b` is running."""
    return [stream for stream in node.streams if stream.first == Ping(ANY, "b")]


def after_prune(prune_memory: float = 24 * 3600.0) -> SerfDriver:
    """`b` failed with incarnation 3, was pruned with Lamport time 9, and Swim has forgotten it, too."""
    node = SerfDriver(config=SerfConfig(prune_memory=prune_memory))
    node.alive("b", inc=3)
    node.dies("b")
    node.sync(push_pull(ltime=50))  # the clock is ahead of all intents about `b`
    node.leave_intent("b", 9, prune=True)
    node.serf.swim.members.drop("b")
    node.gossip_all()
    node.events.clear()
    assert node.status("b") is None
    return node


# removal


@pytest.mark.parametrize("status", [FAILED, LEFT])
def test_members_that_failed_or_left_are_removed_immediately(node: SerfDriver, status: MemberStatus) -> None:
    node.in_status("b", status)
    assert "b" not in node.serf.membership.pruned
    version = node.serf.table.version
    node.leave_intent("b", 9, prune=True)
    assert node.serf.table.version >= version + 2  # the intent and the removal
    assert node.changes() == [("member-leave", "b")] * (status is FAILED) + [("member-reap", "b")]
    assert "b" in node.serf.membership.pruned


def test_a_prune_does_not_overrule_intents_that_its_sender_has_missed(node: SerfDriver) -> None:
    node.in_status("b", LEFT)
    node.alive("peer")
    node.gossip_all()
    node.serf.force_leave(node.now, "b", prune=True)
    assert node.gossip() == [LeaveIntent(6, "b", True)]


def test_a_leaving_member_is_removed_when_it_has_had_time_to_refute(node: SerfDriver) -> None:
    for name in ("b", "c"):
        node.in_status(name, LEAVING)
        node.leave_intent(name, 9, prune=True)
        node.leave_intent(name, 10, prune=True)
    node.leaves("c")
    node.run(DELAY - 0.1, *SERF_TIMERS)
    assert (node.status("b"), node.status("c")) == (LEAVING, LEFT)
    node.run(0.2)
    assert node.changes()[-2:] == [("member-reap", "b"), ("member-reap", "c")]


@pytest.mark.parametrize("back", ["refutes", "restarts"])
def test_a_prune_is_cancelled_when_the_member_returns(back: str) -> None:
    node = SerfDriver("b")
    node.leave_intent("b", 9, prune=True)
    if back == "refutes":
        node.join_intent("b", 10)
    else:
        node.leaves("b")
        node.join_intent("b", 10)
        node.alive("b", inc=2)
        node.answers("b")
    node.leave_intent("b", 11)
    node.run(DELAY + 1, *SERF_TIMERS)
    assert node.status("b") is LEAVING


def test_a_member_that_is_reaped_before_its_prune_is_due_is_removed_once() -> None:
    node = SerfDriver("b", config=SerfConfig(tombstone_timeout=1, reap_interval=2))
    node.leave_intent("b", 9, prune=True)
    node.leaves("b")
    node.run(DELAY + 1, *SERF_TIMERS)
    assert node.changes() == [("member-leave", "b"), ("member-reap", "b")]


def test_contacts_are_kept_until_neither_serf_nor_swim_lists_the_member() -> None:
    node = SerfDriver("pruned", "failed", contacts=Contacts())
    node.leave_intent("pruned", 9, prune=True)
    node.run(DELAY + 1)
    node.fail(*node.opened(Ping))  # the probes end after the prune
    assert node.serf.inspect("pruned").stream_contact is not None
    node.run(60.0)
    pruned, failed = map(node.serf.inspect, ("pruned", "failed"))
    assert pruned.record is failed.record is None
    assert (pruned.packet_contact, pruned.stream_contact) == (None, None)
    assert None not in (failed.packet_contact, failed.stream_contact)


def test_the_local_member_is_never_removed(node: SerfDriver) -> None:
    node.serf.leave(0.0)
    node.leave_intent("me", 90, prune=True)
    node.run(DELAY + 1)
    assert node.status("me") is LEFT


def test_the_number_of_entries_is_limited_and_the_oldest_are_dropped() -> None:
    pruned = SerfDriver().serf.membership.pruned
    for number in range(PRUNED_MAX + 1):
        pruned.add(f"n{number}", Pruned(1, 0.0))
    assert len(pruned) == PRUNED_MAX
    assert "n0" not in pruned
    pruned.add("n2", Pruned(2, 0.0))  # replacing an entry needs no room
    assert "n1" in pruned


# return


def test_old_messages_do_not_bring_a_pruned_member_back() -> None:
    node = after_prune()
    node.sync(push_pull({"b": 4}), [member("b", 3)], join=True)
    node.receive(alive("b", 2))
    node.sync(push_pull({"b": 4}), [member("b", 3, SwimStatus.LEFT)])
    assert node.status("b") is None
    assert node.serf.swim.members.get("b") is None
    assert node.serf.counters.guard_refusals == 2


def test_a_member_that_returns_while_its_prune_spreads_is_not_leaving() -> None:
    node = after_prune()
    node.leave_intent("b", 9, prune=True)
    assert node.gossip() == []
    node.leave_intent("b", 12, prune=True)
    assert node.gossip() == [LeaveIntent(12, "b", True)]
    node.gossip_all()
    node.join_intent("b", 11)  # older than the last prune
    node.receive(alive("b", 4))
    node.run(1.0)
    node.reply(pings(node)[-1], Ack(1))
    node.leave_intent("b", 12, prune=True)
    assert (node.status("b"), node.ltime("b")) == (ALIVE, 12)
    assert node.gossip() == []


@pytest.mark.parametrize("prune", [False, True])
def test_a_late_message_with_a_higher_incarnation_does_not_undo_a_removal(node: SerfDriver, prune: bool) -> None:
    node.in_status("b", FAILED)
    node.leave_intent("b", 7)
    node.join_intent("b", 8)  # a return that has ended before the removal
    node.leave_intent("b", 9, prune=prune)
    node.receive(alive("b", 5))
    node.run(1.0)
    node.fail(pings(node)[-1])
    assert node.status("b") is (None if prune else LEFT)
    node.receive(alive("b", 6))
    node.answers("b")
    assert node.ltime("b") == 9


def test_a_member_that_has_left_returns_with_the_latest_incarnation_when_it_answers(node: SerfDriver) -> None:
    node.in_status("b", LEFT)
    node.receive(alive("b", 5), alive("b", 7), alive("b", 7, meta=b"no newer"), alive("b", 6))
    node.answers("b")
    assert (node.status("b"), node.serf.swim.members["b"]) == (ALIVE, member("b", 7))


@pytest.mark.parametrize("incarnation", [1, 4])
def test_an_earlier_return_does_not_count_after_the_next_prune(incarnation: int) -> None:
    node = after_prune()
    node.receive(alive("b", 4))
    node.answers("b")
    node.dies("b")
    node.leave_intent("b", 20, prune=True)
    node.serf.swim.members.drop("b")
    node.receive(alive("b", incarnation))
    assert node.status("b") is None
    node.answers("b")
    assert node.member("b").record == member("b", incarnation)


@pytest.mark.parametrize("order", [1, -1])
def test_a_member_returns_with_the_time_of_its_join_intent(order: int) -> None:
    node = after_prune()
    messages: list[PacketMessage] = [User(JoinIntent(10, "b")), alive("b", 4)]
    node.receive(*messages[::order])
    assert node.status("b") is None
    node.answers("b")
    assert (node.status("b"), node.ltime("b")) == (ALIVE, 10)


def test_a_member_is_pinged_on_one_stream_at_a_time_and_returns_when_it_answers() -> None:
    node = after_prune()
    for count, reply in enumerate((None, Ping(1, "b"), Ack(1)), 1):
        node.receive(alive("b", 3), alive("b", 3))
        node.run(3.0)
        node.receive(alive("b", 3))
        assert (node.status("b"), pinged(node)) == (None, [member("b").address] * count)
        if reply is None:
            node.fail(pings(node)[-1])
        else:
            node.reply(pings(node)[-1], reply)
    assert (node.status("b"), node.ltime("b")) == (ALIVE, 9)


HERE, FORGED, OTHER = address(2), address(3), address(4)


def pinged(node: SerfDriver) -> list[Address]:
    return [ping.to for ping in pings(node)]


@pytest.mark.parametrize("transport", ["udp", "tcp"])
def test_forged_alive_messages_do_not_keep_the_real_address_from_being_pinged(transport: str) -> None:
    node = after_prune()
    node.receive(alive("b", 9, at=FORGED), alive("b", 1, at=HERE), alive("b", 9, at=FORGED))
    node.run(1.0)
    assert sorted(pinged(node), key=str) == [HERE, FORGED]
    if transport == "udp":
        node.answers("b", HERE)
    else:
        node.reply(pings(node)[pinged(node).index(HERE)], Ack(1))
    assert node.member("b").address == HERE


@pytest.mark.slow
def test_a_member_returns_while_forged_messages_use_up_all_pings() -> None:
    node = after_prune()
    node.receive(*(alive("b", 9, at=address(3, 1 + number)) for number in range(PINGS_MAX)))
    node.receive(alive("b", 1, at=HERE))
    node.answers("b", HERE)
    assert node.member("b").address == HERE


def test_forged_addresses_of_one_member_get_few_pings_and_leave_room_for_others() -> None:
    node = SerfDriver(swim_config=replace(LAN, validate_addresses=True))
    for name in "bc":
        node.in_status(name, LEFT)
        node.serf.swim.members.drop(name)
    node.receive(*(alive("b", port, at=address(3, port)) for port in range(1, 300)), alive("c"))
    node.run(1.0, *SERF_TIMERS)
    assert len([ping for _, ping in node.sent(Ping) if ping.node == "b"]) <= 2 * UNVALIDATED_PER_SECOND
    assert len(pings(node)) == RETRYING_PER_NAME_MAX == len(node.opened(Ping)) - 1


def test_a_late_answer_from_another_address_does_not_move_a_member_that_has_returned() -> None:
    node = after_prune()
    node.receive(alive("b", 2, at=HERE), alive("b", 1, at=OTHER))
    node.answers("b", HERE)
    node.dies("b")
    node.answers("b", OTHER)
    assert (node.status("b"), node.member("b").address) == (FAILED, HERE)
    node.packets.clear()
    node.run(0.1)
    assert node.sent(Ping) == []


def test_the_other_addresses_of_a_member_that_has_returned_are_not_pinged_again() -> None:
    node = after_prune()
    node.receive(alive("b", 2, at=HERE), alive("b", 1, at=OTHER))
    node.answers("b", HERE)
    node.run(1.0, *SERF_TIMERS)
    node.fail(*pings(node))
    node.run(60.0, *SERF_TIMERS)
    assert (node.status("b"), pinged(node)) == (ALIVE, [OTHER])


def test_a_forged_ack_brings_no_member_back() -> None:
    node = after_prune()
    node.receive(alive("b", 4))
    node.run(0.1)
    node.receive(*map(Ack, range(100)), source=member("b").address)
    assert node.status("b") is None


@pytest.mark.parametrize("intent_at", [1, 2])
def test_a_join_intent_does_not_vouch_for_an_old_address(node: SerfDriver, intent_at: int) -> None:
    node.in_status("b", LEFT)
    node.serf.swim.members.drop("b")
    messages: list[PacketMessage] = [alive("b", 1, at=OTHER), alive("b", 2, at=HERE)]
    messages.insert(intent_at, User(JoinIntent(20, "b")))
    node.receive(*messages)
    node.answers("b", HERE)
    assert (node.status("b"), node.member("b").address) == (ALIVE, HERE)


def refuse_pings(node: SerfDriver, seconds: int) -> int:
    """Let time pass in which `b` does not answer. Returns how often it was pinged."""
    count = 0
    for _ in range(seconds // 5):
        node.run(5.0, *SERF_TIMERS)
        count += len(pings(node))
        node.fail(*pings(node))
        node.streams.clear()
    return count


def test_a_member_that_does_not_answer_is_pinged_a_few_times_after_its_last_alive_message() -> None:
    node = after_prune()
    for seconds, count in ((20, 2), (200, ATTEMPTS)):
        node.receive(alive("b", 4))
        assert refuse_pings(node, seconds) == count
    node.receive(alive("b", 1))  # the unconfirmed incarnation is forgotten by now
    node.answers("b")
    assert node.member("b").record == member("b", 1)


def test_each_silent_address_is_pinged_again_at_the_next_reap() -> None:
    node = after_prune()
    node.receive(alive("b", 9, at=FORGED), alive("b", 1, at=HERE))
    assert [refuse_pings(node, 10), refuse_pings(node, 10)] == [2, 2]


def test_a_limited_number_of_returns_are_awaited_and_the_oldest_is_dropped() -> None:
    endless_pings = cast("Pings", SimpleNamespace(begin=lambda *_: None))
    returns = Returns(endless_pings, removed_at=lambda _: 9, on_return=lambda *_: None)
    names = [f"n{number}" for number in range(PINGS_MAX + 1)]
    for name in names:
        returns.check(0.0, member(name, at=HERE))
    assert set(names) - returns.awaited() == {"n0"}


def test_an_answer_from_before_a_newer_leave_does_not_count() -> None:
    node = after_prune()
    node.receive(alive("b", 4))
    node.run(1.0)
    node.leave_intent("b", 20)
    node.reply(pings(node)[-1], Ack(1))
    assert node.status("b") is None
    node.answers("b")
    assert node.status("b") is ALIVE


def test_a_member_that_answers_over_udp_costs_no_connection() -> None:
    node = after_prune()
    node.receive(alive("b", 4))
    node.answers("b")
    node.run(1.0, *SERF_TIMERS)
    assert pings(node) == []


@pytest.mark.parametrize(("memory", "after"), [(120.0, 136.0), (0.0, 15.0)])
def test_old_messages_are_accepted_when_the_prune_has_expired(memory: float, after: float) -> None:
    node = after_prune(prune_memory=memory)
    node.run(after)
    node.receive(alive("b", 3))
    assert node.status("b") is ALIVE


# peers that missed the prune


@pytest.mark.parametrize(("at_peer", "repeated"), [(4, 9), (9, 10), (20, 21), (LTIME_MAX, 9)])
def test_a_peer_that_lists_a_pruned_member_as_dead_gets_a_prune_that_it_accepts(at_peer: int, repeated: int) -> None:
    node = after_prune()
    for _ in range(3):
        node.sync(push_pull({"b": at_peer}), [member("b", 3, SwimStatus.DEAD)])
    assert node.gossip() == [LeaveIntent(repeated, "b", True)]


def test_several_prunes_are_repeated_and_expire_together() -> None:
    node = after_prune(prune_memory=10.0)
    node.in_status("c", FAILED)
    node.leave_intent("c", 9, prune=True)
    node.gossip_all()
    node.sync(push_pull({"b": 4, "c": 4}))
    assert set(node.gossip()) == {LeaveIntent(9, "b", True), LeaveIntent(9, "c", True)}
    node.run(15.0, Timer.REAP)
    assert not any(node.serf.inspect(name).is_pruned for name in "bc")


def test_a_prune_is_not_repeated_while_the_member_is_being_pinged() -> None:
    node = after_prune()
    node.receive(alive("b", 4))
    node.sync(push_pull({"b": 20}), [member("b", 3, SwimStatus.DEAD)])
    assert node.gossip() == []
    refuse_pings(node, 5)
    node.sync(push_pull({"b": 20}), [member("b", 3, SwimStatus.DEAD)])
    assert node.gossip() == [LeaveIntent(21, "b", True)]


def test_a_prune_is_not_repeated_while_a_new_address_of_the_member_is_checked(node: SerfDriver) -> None:
    node.in_status("b", FAILED)
    node.leave_intent("b", 9, prune=True)
    node.gossip_all()
    node.receive(alive("b", 2, at=OTHER))
    node.sync(push_pull({"b": 20}))
    assert node.gossip() == []


@pytest.mark.parametrize(
    ("at_peer", "reported"),
    [(SwimStatus.ALIVE, 5), (SwimStatus.SUSPECT, 5), (SwimStatus.DEAD, 20), (SwimStatus.LEFT, 20)],
)
def test_a_leave_takes_a_later_time_only_from_a_peer_that_lists_the_member_as_dead(
    node: SerfDriver, at_peer: SwimStatus, reported: int
) -> None:
    """Serf's agents take the reported time plus one for a leave intent, even about a member that is alive."""
    node.in_status("b", LEFT)
    node.join_intent("b", 20)
    node.sync(push_pull({"b": 20}, ltime=50), [member("b", 2, at_peer)])
    assert (node.state().left_members, node.state().status_ltimes["b"]) == (["b"], reported)


def test_a_prune_is_not_repeated_if_the_member_may_have_restarted_through_the_peer(node: SerfDriver) -> None:
    node.in_status("b", FAILED)
    node.leave_intent("b", 9, prune=True)
    node.gossip_all()
    node.sync(push_pull({"b": 0}), [member("b")])
    assert node.gossip() == []


PRUNED_AT = 1
"""The Lamport time of a new member's first prune."""


def after_unnoticed_prune() -> SerfDriver:
    """`b` was pruned although it is running, because it received no leave intent."""
    node = SerfDriver("b")
    node.serf.force_leave(0.0, "b", prune=True)
    node.gossip_all()  # and all packets are lost
    node.run(DELAY + 0.1, *SERF_TIMERS)
    assert node.status("b") is None
    assert node.serf.swim.members.get("b") is not None
    node.events.clear()
    return node


def test_a_running_member_is_pinged_at_the_next_reap_and_listed_when_it_answers() -> None:
    node = after_unnoticed_prune()
    node.run(SerfConfig().reap_interval - node.now, Timer.REAP)
    assert node.status("b") is None
    node.answers("b")
    assert (node.status("b"), node.ltime("b")) == (ALIVE, PRUNED_AT)


def test_a_later_time_undoes_a_prune_only_if_the_member_answers() -> None:
    node = after_unnoticed_prune()
    node.sync(push_pull({"b": PRUNED_AT + 1}), [member("b")])
    assert node.status("b") is None
    node.answers("b")
    assert (node.status("b"), node.ltime("b")) == (ALIVE, PRUNED_AT + 1)


def test_a_running_member_is_listed_with_its_latest_tags_when_the_prune_expires() -> None:
    node = SerfDriver("b", config=SerfConfig(prune_memory=10))
    node.leave_intent("b", 9, prune=True)
    node.run(DELAY + 9, *SERF_TIMERS)
    node.receive(alive("b", 2, meta=encode_tags({"role": "db"})))
    assert node.changes() == [("member-reap", "b")]
    node.run(15.0, Timer.REAP)
    assert (node.status("b"), node.member("b").tags) == (ALIVE, {"role": "db"})


def test_a_member_that_is_listed_when_its_prune_expires_ignores_late_copies_of_that_prune() -> None:
    node = SerfDriver("b", config=SerfConfig(prune_memory=10))
    node.leave_intent("b", 9, prune=True)
    node.run(DELAY + 24, *SERF_TIMERS)
    assert (node.status("b"), node.state().status_ltimes["b"]) == (ALIVE, 9)
    node.leave_intent("b", 8)
    node.leave_intent("b", 9, prune=True)
    assert node.status("b") is ALIVE


def test_a_member_that_was_pinged_as_a_suspect_returns_as_alive() -> None:
    node = after_unnoticed_prune()
    node.receive(Suspect(1, "b", "observer"))
    node.join_intent("b", PRUNED_AT + 1)
    node.dies("b")
    node.serf.swim.members.drop("b")
    node.answers("b")
    assert node.member("b").record.status is SwimStatus.ALIVE


def test_a_running_member_is_not_listed_again_without_room(monkeypatch: pytest.MonkeyPatch) -> None:
    node = after_unnoticed_prune()
    monkeypatch.setattr(membership, "TABLE_BYTES_MAX", 18)
    node.join_intent("b", PRUNED_AT + 1)
    node.answers("b")
    assert node.status("b") is None


def test_forged_prunes_open_a_limited_number_of_connections() -> None:
    node = SerfDriver()
    names = [f"n{number}" for number in range(300)]
    for name in names:
        node.alive(name)
        node.dies(name)
        node.leave_intent(name, 9, prune=True)
    node.run(40.0)  # until Swim has forgotten them
    node.alive(*names)
    node.run(1.0)
    assert len(node.opened(Ping)) == RETRYING_MAX
