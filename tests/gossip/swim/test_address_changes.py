"""When a name moves to another address, when it stays, and when two members are in conflict."""

from collections.abc import Mapping
from typing import Literal, TypeAlias

import pytest

from moot.gossip.address import Address
from moot.gossip.config import LAN
from moot.gossip.messages.member import Member, SwimStatus
from moot.gossip.messages.swim import Ack, Alive, Dead, IndirectPing, Ping, Suspect, short_ping
from moot.gossip.swim.address_changes import ATTEMPTS, CHANGES_MAX, CHECKS_MAX, RECHECK_INTERVAL, REFUTE_TIME
from moot.gossip.swim.effects import Timer
from moot.gossip.swim.events import NameConflict
from moot.gossip.swim.validation import STREAM_PINGS_MAX
from tests.support.swim import ME, PEER, SwimDriver, alive, member

OLD, NEW, NEWER = (Address.parse(f"10.0.0.{number}", 7946) for number in (2, 3, 4))
Behaviour: TypeAlias = Literal["silent", "udp", "tcp", "stalls"]
SOON = 2 * LAN.probe_timeout


class Pool(SwimDriver):
    """Knows `b` at OLD, with incarnation 5. Only the timers of address changes run."""

    def __init__(self) -> None:
        super().__init__()
        self.receive(alive("b", 5, at=OLD))
        self.dialled: list[Address] = []

    def wait(self, seconds: float, hosts: Mapping[Address, Behaviour]) -> None:
        """Let time pass while these addresses answer over one transport, or stall. All others are silent."""
        for _ in range(round(10 * seconds)):
            pings, self.packets = self.sent(Ping), []
            self.receive(*(Ack(ping.seq) for to, ping in pings if hosts.get(to) == "udp"))
            streams, self.streams = self.streams, []
            for stream in streams:
                assert isinstance(stream.first, Ping)
                self.dialled.append(stream.to)
                if hosts.get(stream.to) == "stalls":
                    self.swim.on_stalled(self.now, stream.to)
                if hosts.get(stream.to) == "tcp":
                    self.reply(stream, Ack(stream.first.seq))
                else:
                    self.fail(stream)
            self.run(0.1, Timer.ADDRESS_CHANGE)

    def address(self) -> Address:
        return self.swim.members["b"].address


@pytest.fixture
def node() -> Pool:
    return Pool()


@pytest.mark.parametrize(
    ("before", "attached"), [([], []), ([Suspect(5, "b", "c")], []), ([Dead(5, "b", "c")], [Dead(5, "b", "me")])]
)
def test_a_check_pings_both_addresses_by_name_and_sends_them_a_recorded_death(
    node: Pool, before: list[Suspect | Dead], attached: list[Dead]
) -> None:
    node.receive(*before, alive("b", at=NEW))
    seqs = {to: ping.seq for to, ping in node.sent(Ping)}
    assert {packet.to: packet.messages for packet in node.packets} == {
        to: (short_ping(seqs[to], "b"), *attached) for to in (OLD, NEW)
    }
    assert {stream.to: (stream.first, stream.timeout) for stream in node.streams} == {
        to: (Ping(seqs[to], "b"), LAN.probe_timeout) for to in (OLD, NEW)
    }


def test_acks_of_probes_and_relayed_pings_count_during_a_check(node: Pool) -> None:
    node.receive(alive("c"), alive("b", at=NEW))
    node.packets.clear()
    node.swim.prober.probe_soon(node.now, member("c"))
    node.receive(IndirectPing(40, member("c").address, "c", False))
    node.receive(*(Ack(ping.seq) for _, ping in node.sent(Ping)))
    assert node.sent(Ack) == [(PEER, Ack(40))]
    node.run(LAN.probe_interval, Timer.PROBE_TIMEOUT, Timer.PROBE_DEADLINE)
    assert node.status("c") is SwimStatus.ALIVE


def test_an_ack_with_another_sequence_number_is_no_answer(node: Pool) -> None:
    node.receive(Dead(5, "b", "c"), alive("b", at=NEW))
    stream = node.streams.pop(0)
    assert stream.to == NEW
    wrong = Ack(dict(node.sent(Ping))[NEW].seq + 1)
    node.reply(stream, wrong)
    node.receive(wrong)
    node.wait(SOON, {})
    assert node.address() == OLD


@pytest.mark.parametrize("transport", ["udp", "tcp"])
@pytest.mark.parametrize("failure_after", [0.0, 0.2, 4.0, 35.0])
def test_a_replacement_gets_the_name_soon_after_the_old_member_fails(
    node: Pool, transport: Behaviour, failure_after: float
) -> None:
    node.receive(alive("b", at=NEW))
    node.wait(failure_after, {NEW: transport})
    assert node.member("b") == member("b", 5, at=OLD)
    node.receive(Dead(5, "b", "c"))
    node.wait(SOON + 0.2, {NEW: transport})
    assert node.member("b") == member("b", at=NEW)
    assert node.take(NameConflict) == []


@pytest.mark.parametrize("dies_during_the_check", [False, True])
def test_a_replacement_is_made_to_outrank_the_dead_message(node: Pool, dies_during_the_check: bool) -> None:
    if dies_during_the_check:
        node.receive(Suspect(5, "b", "c"), alive("b", at=NEW), Dead(5, "b", "c"))
        node.wait(LAN.probe_timeout, {NEW: "udp"})
    else:
        node.receive(Dead(5, "b", "c"), alive("b", at=NEW))
    assert (NEW, Dead(5, "b", "me")) in node.sent(Dead)
    node.receive(alive("b", 6, at=NEW))
    node.wait(SOON, {NEW: "udp"})
    node.receive(Dead(5, "b", "c"))
    assert node.member("b") == member("b", 6, at=NEW)


def test_only_a_higher_incarnation_replaces_a_claim_from_the_same_address(node: Pool) -> None:
    node.receive(Dead(5, "b", "c"), alive("b", 1, at=NEW), alive("b", 3, at=NEW))
    node.receive(alive("b", 3, at=NEW, meta=b"other"), alive("b", 2, at=NEW))
    node.wait(SOON, {NEW: "udp"})
    assert node.member("b") == member("b", 3, at=NEW)


def test_a_replacement_sends_its_refutation_straight_to_the_checker(node: Pool) -> None:
    node.receive(Ping(7, "me"), Dead(5, "me", "b"), source=OLD)
    assert node.sent(Alive) == [(OLD, Alive(node.swim.me))]
    assert node.swim.me.incarnation == 6


def test_a_distant_replacement_gets_more_time(node: Pool) -> None:
    node.receive(Dead(5, "b", "c"), alive("b", at=NEW))
    node.wait(0.1, {})
    node.run(LAN.probe_timeout, Timer.ADDRESS_CHANGE)
    (seq,) = [ping.seq for to, ping in node.sent(Ping) if to == NEW]
    node.wait(0.7, {})  # longer than the probe timeout
    node.receive(Ack(seq))
    node.wait(0.5, {})
    assert node.address() == NEW


def test_the_latest_of_two_replacements_gets_the_name(node: Pool) -> None:
    node.receive(alive("b", at=NEW))
    node.wait(SOON, {NEW: "udp"})
    assert node.swim.address_changes.successor("b") == member("b", at=NEW)
    node.receive(alive("b", at=NEWER), Dead(5, "b", "c"))
    node.wait(2 * SOON, {NEWER: "udp"})
    assert node.address() == NEWER


@pytest.mark.parametrize("old", ["udp", "stalls"])
def test_a_waiting_replacement_is_the_successor_while_only_it_answers(node: Pool, old: Behaviour) -> None:
    node.receive(alive("b", at=NEW))
    node.wait(RECHECK_INTERVAL, {OLD: old, NEW: "udp"})
    assert (node.swim.address_changes.successor("b"), node.dialled.count(NEW)) == (None, 1)
    node.wait(2 * SOON, {NEW: "udp"})
    assert node.swim.address_changes.successor("b") == member("b", at=NEW)
    node.wait(RECHECK_INTERVAL, {})
    assert node.swim.address_changes.successor("b") is None


@pytest.mark.parametrize("after", [0.2, SOON], ids=["during a check", "between checks"])
@pytest.mark.parametrize("answers", [True, False])
def test_a_third_address_must_answer_for_itself(node: Pool, after: float, answers: bool) -> None:
    hosts: dict[Address, Behaviour] = {NEW: "udp", NEWER: "udp" if answers else "silent"}
    node.receive(alive("b", at=NEW))
    node.wait(after, hosts)
    node.receive(alive("b", at=NEWER))
    successors = set()
    for _ in range(40):
        successors.add(node.swim.address_changes.successor("b"))
        node.wait(0.1, hosts)
    assert (member("b", at=NEWER) in successors) is answers
    node.receive(Dead(5, "b", "c"))
    node.wait(2 * SOON, hosts)
    assert node.address() == (NEWER if answers else OLD)


def test_a_third_address_is_checked_although_the_second_has_used_up_its_attempts(node: Pool) -> None:
    node.receive(Dead(5, "b", "c"), alive("b", at=NEW))
    node.wait(2.0, {})
    assert node.dialled.count(NEW) == ATTEMPTS
    node.receive(alive("b", at=NEWER))
    node.wait(5.0, {NEWER: "udp"})
    assert node.address() == NEWER


@pytest.mark.parametrize("has_failed", [False, True])
def test_a_paused_member_keeps_its_name(node: Pool, has_failed: bool) -> None:
    node.receive(alive("b", 9, at=NEW), *[Dead(5, "b", "c")] * has_failed)
    node.wait(25.0, {OLD: "stalls", NEW: "udp"})
    assert (node.address(), node.swim.address_changes.successor("b")) == (OLD, None)
    assert node.take(NameConflict) == []


@pytest.mark.parametrize(("old", "successor", "conflicts"), [("silent", member("b", at=NEW), 0), ("udp", None, 1)])
def test_a_suspect_keeps_its_name_like_an_alive_member(
    node: Pool, old: Behaviour, successor: Member | None, conflicts: int
) -> None:
    node.receive(Suspect(5, "b", "c"), alive("b", at=NEW))
    node.wait(SOON, {OLD: old, NEW: "udp"})
    assert (node.address(), node.swim.address_changes.successor("b")) == (OLD, successor)
    assert (len(node.take(NameConflict)), node.dialled.count(NEW)) == (conflicts, 1)


def test_the_name_of_a_dead_member_does_not_move_while_its_tcp_ping_may_still_stall(node: Pool) -> None:
    node.receive(alive("c"), alive("c", at=NEWER))  # an unrelated check
    node.receive(Dead(5, "b", "c"), alive("b", at=NEW))
    node.receive(Ack(dict(node.sent(Ping))[NEW].seq))
    node.run(SOON, Timer.ADDRESS_CHANGE)
    node.wait(0.1, {OLD: "stalls"})
    assert node.address() == OLD


def test_a_stall_at_another_address_does_not_delay_a_move(node: Pool) -> None:
    node.receive(Dead(5, "b", "c"), alive("b", at=NEW))
    node.swim.on_stalled(node.now, Address(OLD.ip, 7947))
    node.wait(SOON, {NEW: "udp"})
    assert node.address() == NEW


def test_an_answer_over_udp_outweighs_a_stalled_connection(node: Pool) -> None:
    node.receive(alive("b", at=NEW))
    node.receive(*(Ack(ping.seq) for _, ping in node.sent(Ping)))
    node.run(LAN.probe_timeout, Timer.ADDRESS_CHANGE)
    node.wait(0.1, {OLD: "stalls"})
    assert len(node.take(NameConflict)) == 1


@pytest.mark.parametrize("after", [0.2, SOON], ids=["during the check", "while the old member may refute"])
def test_a_replacement_gets_the_name_of_a_member_that_is_forgotten(node: Pool, after: float) -> None:
    node.receive(Dead(5, "b", "c"), alive("b", at=NEW))
    node.wait(after, {OLD: "udp", NEW: "udp"})
    node.swim.members.drop("b")
    node.wait(REFUTE_TIME, {})
    assert node.member("b") == member("b", at=NEW)


def test_a_member_that_gets_its_name_during_a_check_is_not_in_conflict_with_itself(node: Pool) -> None:
    node.receive(Dead(5, "b", "c"), alive("b", at=NEW))
    node.swim.members.drop("b")
    node.receive(alive("b", at=NEW))
    node.wait(2 * SOON, {OLD: "udp", NEW: "udp"})
    assert (node.address(), node.take(NameConflict)) == (NEW, [])


@pytest.mark.parametrize(("old", "new", "conflicts"), [("udp", "tcp", 1), ("tcp", "udp", 1), ("udp", "silent", 0)])
def test_a_conflict_needs_answers_from_both_addresses(
    node: Pool, old: Behaviour, new: Behaviour, conflicts: int
) -> None:
    node.receive(alive("b", 9, at=NEW))
    node.wait(RECHECK_INTERVAL, {OLD: old, NEW: new})
    assert node.take(NameConflict) == [NameConflict(member("b", 5, at=OLD), member("b", 9, at=NEW))] * conflicts
    assert node.address() == OLD


def test_a_conflict_ends_with_a_move_when_the_old_member_shuts_down(node: Pool) -> None:
    node.receive(alive("b", at=NEW))
    node.wait(2.0, {OLD: "udp", NEW: "udp"})
    node.receive(Dead(5, "b", "b"))
    assert (NEW, Dead(5, "b", "b")) in node.sent(Dead)
    node.receive(alive("b", 6, at=NEW))  # its refutation
    node.wait(SOON, {NEW: "udp"})
    assert node.address() == NEW


@pytest.mark.parametrize(("other", "conflicts"), [("tcp", 1), ("silent", 0)])
def test_our_own_name_is_in_conflict_only_if_the_other_address_answers(
    node: Pool, other: Behaviour, conflicts: int
) -> None:
    node.receive(alive("me", 9, at=NEW))
    node.wait(5.0, {NEW: other})
    assert (len(node.take(NameConflict)), node.swim.me) == (conflicts, ME)


def test_we_do_not_answer_for_a_former_address_of_our_own(node: Pool) -> None:
    node.receive(alive("me", 9, at=NEW))
    ((_, ping),), (stream,) = node.sent(Ping), node.streams
    node.receive(ping)
    assert (node.sent(Ack), node.request(stream.first)) == ([], None)


def test_a_leaving_member_starts_no_check(node: Pool) -> None:
    node.leave()
    node.receive(alive("b", at=NEW))
    assert (node.packets, node.streams) == ([], [])


def test_an_outdated_message_does_not_revive_a_dead_member(node: Pool) -> None:
    node.receive(Dead(5, "b", "c"), alive("b", 9, at=NEW))
    node.wait(30.0, {})
    assert (node.status("b"), node.dialled.count(NEW)) == (SwimStatus.DEAD, ATTEMPTS)


@pytest.mark.parametrize(("first", "seconds"), [(NEW, SOON), (NEWER, 2 * SOON)], ids=["second", "third"])
def test_a_member_that_left_moves_without_an_answer(node: Pool, first: Address, seconds: float) -> None:
    node.receive(Dead(5, "b", "b"), alive("b", at=first), alive("b", 6, at=NEW))
    node.receive(Dead(5, "b", "b"))  # the old leave is still being gossiped
    node.wait(seconds, {OLD: "stalls"})
    assert node.member("b") == member("b", 6, at=NEW)


def test_members_that_left_move_without_waiting_for_connections() -> None:
    node = SwimDriver(validate_addresses=True)
    names = [f"n{number}" for number in range(STREAM_PINGS_MAX + 1)]
    for name in names:
        node.receive(alive(name, at=OLD), Dead(1, name, name), alive(name, 2, at=NEW))
    node.run(LAN.probe_timeout, Timer.ADDRESS_CHANGE)
    assert {node.swim.members[name].address for name in names} == {NEW}


def test_a_silent_address_is_no_successor_if_its_claim_is_as_old_as_the_leave(node: Pool) -> None:
    node.receive(Dead(5, "b", "b"), alive("b", 5, at=NEW), alive("b", 6, at=OLD))
    node.wait(SOON, {})
    assert node.swim.address_changes.successor("b") is None


def test_a_member_that_left_but_still_answers_does_not_move_to_a_silent_address(node: Pool) -> None:
    node.receive(Dead(5, "b", "b"), alive("b", 6, at=NEW))
    node.wait(30.0, {OLD: "udp"})
    assert (node.status("b"), node.address()) == (SwimStatus.LEFT, OLD)


@pytest.mark.parametrize("is_running", [False, True])
@pytest.mark.parametrize(
    "messages",
    [
        [alive("b", 9, at=NEW), Dead(5, "b", "b")],
        [Dead(5, "b", "b"), alive("b", 9, at=NEW), alive("b", 6, at=OLD), Dead(6, "b", "b")],
        [Dead(5, "b", "b"), alive("b", 9, at=NEW), Dead(6, "b", "b")],
    ],
    ids=["before the leave", "between two leaves", "between two leaves, and we missed the return"],
)
def test_a_claim_that_may_be_older_than_a_leave_needs_an_answer(
    node: Pool, messages: list[Alive | Dead], is_running: bool
) -> None:
    node.receive(*messages)
    node.wait(30.0, {NEW: "udp"} if is_running else {})
    assert (node.status("b"), node.address()) == ((SwimStatus.ALIVE, NEW) if is_running else (SwimStatus.LEFT, OLD))


def test_an_answer_from_before_a_leave_does_not_count(node: Pool) -> None:
    node.receive(alive("b", 9, at=NEW))
    node.wait(0.1, {NEW: "udp"})
    node.receive(Dead(5, "b", "b"))
    node.wait(SOON, {})
    assert node.status("b") is SwimStatus.LEFT


@pytest.mark.parametrize("before", [[], [Dead(5, "b", "c")]], ids=["listed", "failed"])
def test_a_member_that_leaves_from_a_new_address_returns_only_by_a_refutation(node: Pool, before: list[Dead]) -> None:
    node.receive(*before, alive("b", 7, at=NEW), Dead(7, "b", "b"))
    node.wait(30.0, {NEW: "udp"})
    assert node.status("b") is SwimStatus.LEFT
    node.receive(alive("b", 8, at=NEW))
    node.wait(SOON, {NEW: "udp"})
    assert (node.status("b"), node.address()) == (SwimStatus.ALIVE, NEW)


@pytest.mark.parametrize("source", ["b", "c"], ids=["left", "dead"])
@pytest.mark.parametrize("refutes", [True, False])
def test_an_old_address_that_answers_keeps_the_name_only_by_refuting(node: Pool, source: str, refutes: bool) -> None:
    node.receive(Dead(5, "b", source), alive("b", 6, at=NEW))
    assert (OLD, Dead(5, "b", "b" if source == "b" else "me")) in node.sent(Dead)
    node.wait(REFUTE_TIME, {OLD: "udp", NEW: "udp"})
    assert node.address() == OLD
    node.receive(*[alive("b", 6, at=OLD)] * refutes)
    node.wait(2 * SOON, {OLD: "udp", NEW: "udp"})
    assert (node.address(), len(node.take(NameConflict))) == ((OLD, 1) if refutes else (NEW, 0))


def test_forged_messages_cause_a_limited_number_of_changes_and_connections(node: Pool) -> None:
    names = [f"n{number}" for number in range(CHANGES_MAX + 1)]
    node.receive(*(alive(name, at=at) for name in names for at in (OLD, NEW)))
    assert sum(map(node.swim.address_changes.is_pending, names)) == CHANGES_MAX
    assert len(node.streams) == 2 * CHECKS_MAX


def test_forged_addresses_of_one_name_are_checked_one_at_a_time_and_then_dropped(node: Pool) -> None:
    node.receive(alive("b", at=NEW), alive("b", at=NEWER))
    assert len(node.streams) == 2
    node.wait(4.0, {})
    assert not any(timer.kind is Timer.ADDRESS_CHANGE for timer in node.timers)


def test_changes_above_the_limit_on_checks_wait_for_their_turn(node: Pool) -> None:
    names = [f"n{number}" for number in range(2 * CHECKS_MAX)]
    for name in names:
        node.receive(alive(name, at=OLD), Dead(1, name, name), alive(name, 2, at=NEW))
    node.run(2 * LAN.probe_timeout, Timer.ADDRESS_CHANGE)
    assert {node.swim.members[name].address for name in names} == {NEW}
