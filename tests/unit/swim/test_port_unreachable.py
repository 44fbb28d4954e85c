"""When refused packets and connections prove a crash, and when a name may move to another address."""

from typing import Any

import pytest

from moot.gossip.config import LAN, WAN
from moot.gossip.record import MAPPED_IPV4, Address, Transport
from moot.gossip.swim.events import CrashProven, MemberGone, MemberSuspected, NameConflict, ProbeFailed
from moot.gossip.swim.members import Member, Status
from moot.gossip.swim.messages import Ack, Alive, Dead, IndirectPing, Nack, Ping
from moot.gossip.swim.port_unreachable import CHECKS_MAX, PAUSE, REFUTE_TIME, REPORTS_MAX
from tests.support.swim import ME, SwimDriver, address, alive, member

B = Address.parse("10.0.0.2", 7946)
NEW = Address(B.ip, 5000)


class Pool(SwimDriver):
    """Knows `b` at B and four other members."""

    def __init__(self, **settings: Any) -> None:
        super().__init__(**settings)
        self.receive(alive("b", at=B), *map(alive, "cdef"))

    def refuse(self, *transports: Transport, at: Address = B) -> None:
        for transport in transports:
            self.swim.on_refused(self.now, at, transport)

    def pings(self) -> int:
        return sum(to == B for to, _ in self.sent(Ping))

    def dials(self) -> int:
        return sum(stream.to == B for stream in self.streams)

    def crash(self, at: Address = B) -> None:
        """Refuse both transports now and after the pause."""
        self.refuse("packet", "stream", at=at)
        self.run(PAUSE)
        self.refuse("packet", "stream", at=at)


@pytest.fixture
def node() -> Pool:
    return Pool()


def test_a_member_is_dead_when_both_transports_refuse_twice(node: Pool) -> None:
    node.crash()
    assert node.status("b") is Status.DEAD
    (gone,) = node.take(MemberGone)
    assert (gone.member.name, gone.source) == ("b", "me")
    assert len(node.take(CrashProven)) == node.swim.counters.crashes_proven == 1
    assert node.take(MemberSuspected) == []
    node.run(LAN.gossip_interval)
    assert Dead(1, "b", "me") in [message for _, message in node.sent(Dead)]
    node.run(2.0)
    assert "b" not in [failed.member.name for failed in node.take(ProbeFailed)]


@pytest.mark.parametrize(("transport", "pings", "dials"), [("packet", 1, 1), ("stream", 2, 0)])
def test_one_transport_only_starts_a_probe(node: Pool, transport: Transport, pings: int, dials: int) -> None:
    node.refuse(transport)
    assert (node.pings(), node.dials()) == (pings, dials)
    for _ in range(20):
        node.run(0.1)
        node.refuse(transport)
    assert node.status("b") is Status.SUSPECT  # because the probe failed
    assert [failed.member.name for failed in node.take(ProbeFailed)][:1] == ["b"]
    assert node.take(CrashProven) == []


def test_refusals_before_or_after_the_second_attempt_prove_nothing(node: Pool) -> None:
    node.refuse("packet", "stream", "packet", "stream")
    node.run(PAUSE - 0.01)
    node.refuse("packet", "stream")
    assert node.status("b") is Status.ALIVE
    node.run(0.02)
    node.refuse("packet")
    assert node.status("b") is Status.ALIVE
    node.run(LAN.probe_timeout)
    node.refuse("stream")
    assert node.status("b") is Status.ALIVE


@pytest.mark.parametrize("after", [0.0, PAUSE])
def test_a_packet_from_the_member_ends_the_check(node: Pool, after: float) -> None:
    node.refuse("packet", "stream")
    node.run(after)
    node.receive(Nack(77), source=B)
    node.crash()
    assert node.status("b") is Status.ALIVE


def test_a_pause_of_the_process_ends_the_check(node: Pool) -> None:
    node.refuse("packet", "stream")
    node.swim.on_slept(node.now, 8.0)
    node.run(PAUSE)
    assert node.dials() == 1


def test_a_tcp_ack_ends_the_check(node: Pool) -> None:
    node.refuse("packet")
    (stream,) = [stream for stream in node.streams if stream.to == B]
    assert isinstance(stream.first, Ping)
    node.reply(stream, Ack(stream.first.seq))
    node.crash()
    assert node.status("b") is Status.ALIVE


def test_after_an_indirect_ack_refusals_are_ignored_for_a_minute(node: Pool) -> None:
    node.refuse("packet", "stream")
    asked = node.sent(IndirectPing)
    assert len(asked) == LAN.indirect_checks
    assert {(request.node, request.target) for _, request in asked} == {("b", B)}
    to, request = asked[0]
    node.receive(Ack(request.seq), source=to)
    node.run(PAUSE)
    node.refuse("packet", "stream")
    for _ in range(50):
        node.streams.clear()
        node.receive(*(Ack(ping.seq) for _, ping in node.sent(Ping)))
        node.run(1.0)
        node.refuse("packet", "stream")
        assert node.dials() == 0
    assert node.status("b") is Status.ALIVE


def test_the_pause_is_longer_in_a_wan() -> None:
    node = Pool(config=WAN)
    node.crash()
    assert node.status("b") is Status.ALIVE
    node.run(1.1)
    node.refuse("packet", "stream")
    assert node.status("b") is Status.DEAD


def test_a_relay_does_not_check_its_target(node: Pool) -> None:
    node.receive(IndirectPing(9, B, "b", True, address(3), "c"))
    node.refuse("packet", "stream")
    assert node.dials() == 0
    assert node.sent(IndirectPing) == []


def test_detection_can_be_disabled_or_only_start_a_suspicion() -> None:
    off = Pool(crash_evidence="off")
    off.crash()
    assert (off.pings(), off.dials(), off.status("b")) == (0, 0, Status.ALIVE)
    mild = Pool(crash_evidence="suspect")
    mild.crash()
    assert mild.status("b") is Status.SUSPECT
    (suspected,) = mild.take(MemberSuspected)
    assert suspected.source == "me"


def test_a_suspect_is_declared_dead_as_well(node: Pool) -> None:
    node.refuse("packet")
    node.run(1.1)
    assert node.status("b") is Status.SUSPECT
    node.run(1.0)
    node.crash()
    assert node.status("b") is Status.DEAD


def test_only_addresses_of_live_peers_are_checked(node: Pool) -> None:
    for at in (Address.parse("10.9.9.9", 7946), ME.address, NEW):
        node.refuse("packet", "stream", at=at)
    node.receive(Dead(1, "b", "b"))
    node.crash()
    assert (node.status("b"), node.streams) == (Status.LEFT, [])


def test_a_mapped_ipv4_address_matches_its_plain_form(node: Pool) -> None:
    mapped = Address(MAPPED_IPV4 + bytes((10, 0, 0, 7)), 7946)
    node.receive(Alive(member("m", at=mapped)))
    at = Address(mapped.ip[12:], 7946)
    node.refuse("packet", "stream", at=at)
    node.run(PAUSE)
    node.refuse("packet", "stream", at=mapped)
    assert node.status("m") is Status.DEAD


def test_forged_reports_start_a_limited_number_of_checks(node: Pool) -> None:
    addresses = [Address.parse(f"10.1.0.{number}", 7946) for number in range(200)]
    node.receive(*(alive(f"x{number}", at=at) for number, at in enumerate(addresses)))
    for _ in range(3):
        for at in addresses:
            node.refuse("packet", at=at)
    assert len(node.streams) == min(CHECKS_MAX, REPORTS_MAX)


def test_reports_are_ignored_for_a_while_after_a_proven_crash(node: Pool) -> None:
    node.crash()
    node.receive(alive("b", 2, at=B))
    node.crash()
    assert node.status("b") is Status.ALIVE
    node.run(11.0)
    node.receive(alive("b", 9, at=B))
    node.crash()
    assert node.status("b") is Status.DEAD


def test_a_member_that_leaves_checks_nothing(node: Pool) -> None:
    node.leave()
    node.crash()
    assert node.dials() == 0


@pytest.mark.parametrize("gone", ["no", "proven", "received"])
def test_a_name_moves_when_its_old_address_refuses(node: Pool, gone: str) -> None:
    if gone == "proven":
        node.crash()
    elif gone == "received":
        node.receive(Dead(1, "b", "c"))
    node.receive(alive("b", at=NEW))
    node.crash()
    assert node.member("b") == member("b", at=NEW)
    assert node.take(NameConflict) == []


def test_a_name_stays_while_its_member_answers(node: Pool) -> None:
    node.receive(alive("b", 9, at=NEW))
    assert (node.pings(), node.dials()) == (1, 1)
    node.refuse("packet", "stream")
    node.receive(Ack(node.sent(Ping)[-1][1].seq), source=B)
    node.crash()
    assert node.member("b") == member("b", at=B)
    (conflict,) = node.take(NameConflict)
    assert (conflict.known.address, conflict.received.address) == (B, NEW)
    node.receive(*(alive("b", number, at=NEW) for number in range(10, 99)))
    assert node.dials() == 1


@pytest.mark.parametrize(("answers", "expected"), [(True, member("b", 2, at=B)), (False, member("b", 9, at=NEW))])
def test_a_member_can_refute_a_forged_leave_and_move(node: Pool, answers: bool, expected: Member) -> None:
    node.receive(Dead(1, "b", "b"), alive("b", 9, at=NEW))
    ((_, ping),) = node.sent(Ping)
    if answers:
        node.receive(Ack(ping.seq), alive("b", 2, at=B), source=B)
    node.run(LAN.probe_timeout)
    assert node.member("b") == expected


def test_another_member_at_the_old_address_does_not_keep_a_name_there(node: Pool) -> None:
    node.receive(Dead(1, "b", "b"), alive("b", at=NEW))
    node.receive(alive("new", at=B), source=B)
    node.run(LAN.probe_timeout)
    assert node.member("b") == member("b", at=NEW)


@pytest.mark.parametrize("source", ["b", "c"])
def test_a_name_moves_if_its_old_address_answers_but_does_not_refute(node: Pool, source: str) -> None:
    gone = Dead(1, "b", source)
    node.receive(gone, alive("b", at=NEW))
    (packet,) = [packet for packet in node.packets if packet.to == B]
    ping, dead = packet.messages
    assert isinstance(ping, Ping)
    assert dead == (gone if source == "b" else Dead(1, "b", "me"))
    node.receive(Ack(ping.seq), source=B)
    node.run(REFUTE_TIME - 0.1)
    assert node.status("b") is not Status.ALIVE
    node.run(0.2)
    assert node.member("b") == member("b", at=NEW)


def test_forged_moves_do_not_accumulate_addresses(node: Pool) -> None:
    for port in range(1, 40):
        node.receive(Dead(1, "b", "b"), alive("b", at=Address(B.ip, port)))
        node.run(1.0)
    assert len(node.swim._unreachable_ports._ignored) < 15
