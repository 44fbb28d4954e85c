"""When refused packets and connections prove a crash."""

import tracemalloc
from typing import Any

import pytest

from moot.gossip.address import Address, Transport
from moot.gossip.config import LAN, LOCAL, WAN, SwimConfig
from moot.gossip.messages.member import SwimStatus
from moot.gossip.messages.swim import Ack, Alive, Dead, ErrorReply, IndirectPing, Nack, PacketMessage, Ping, Suspect
from moot.gossip.swim.effects import Timer
from moot.gossip.swim.events import CrashProven, MemberGone, MemberSuspected, ProbeFailed
from moot.gossip.swim.port_unreachable import PAUSE
from moot.gossip.swim.state import Contact
from tests.support.swim import ME, PEER, SwimDriver, address, alive, mapped, member

B = Address.parse("10.0.0.2", 7946)
NEW = Address(B.ip, 5000)
WAIT = 3.0
"""For how many seconds refusals must last in a LAN."""


class Pool(SwimDriver):
    """Knows `b` at B, with incarnation 5, and four other members."""

    def __init__(self, **settings: Any) -> None:
        super().__init__(**settings)
        self.receive(alive("b", 5, at=B), *map(alive, "cdef"))

    def refuse(self, *transports: Transport, at: Address = B) -> None:
        for transport in transports:
            self.swim.on_refused(self.now, at, transport)

    def pings(self) -> int:
        return sum(to == B for to, _ in self.sent(Ping))

    def dials(self) -> int:
        return sum(stream.to == B for stream in self.streams)

    def first_tcp_ping(self) -> Ping:
        """The ping of a check that a refused packet has started. Probes have other sequence numbers."""
        ping = self.streams[0].first
        assert isinstance(ping, Ping)
        return ping

    def keep_refusing(self, seconds: float, at: Address = B) -> None:
        """Refuse both transports now, and ten times a second from then on."""
        until = self.now + seconds
        self.refuse("packet", "stream", at=at)
        while self.now < until - 0.001:
            self.run(0.1)
            self.refuse("packet", "stream", at=at)

    def crash(self, at: Address = B) -> None:
        self.keep_refusing(WAIT + 0.1, at)


@pytest.fixture
def node() -> Pool:
    return Pool()


def test_a_member_is_dead_when_both_transports_keep_refusing(node: Pool) -> None:
    node.crash()
    assert node.status("b") is SwimStatus.DEAD
    (gone,) = node.take(MemberGone)
    assert (gone.member.name, gone.source) == ("b", "me")
    assert len(node.take(CrashProven)) == node.swim.counters.crashes_proven == node.swim.counters.refusals == 1
    node.run(LAN.gossip_interval)
    assert Dead(5, "b", "me") in [message for _, message in node.sent(Dead)]


@pytest.mark.parametrize(("transport", "pings", "dials"), [("packet", 1, 1), ("stream", 2, 0)])
def test_one_transport_only_starts_a_probe(node: Pool, transport: Transport, pings: int, dials: int) -> None:
    node.refuse(transport)
    assert (node.pings(), node.dials()) == (pings, dials)
    assert [stream.timeout for stream in node.streams] == [LAN.probe_timeout] * dials
    for _ in range(20):
        node.run(0.1)
        node.refuse(transport)
    assert node.status("b") is SwimStatus.SUSPECT  # because the probe failed
    assert [failed.member.name for failed in node.take(ProbeFailed)][:1] == ["b"]
    assert node.take(CrashProven) == []


@pytest.mark.parametrize(("config", "seconds"), [(LOCAL, PAUSE), (LAN, 3.0), (WAN, 15.0)])
def test_refusals_must_last_three_probe_intervals_except_on_one_host(config: SwimConfig, seconds: float) -> None:
    node = Pool(config=config)
    node.keep_refusing(seconds - 0.1)
    assert node.take(CrashProven) == []
    node.keep_refusing(0.2)
    assert node.status("b") is SwimStatus.DEAD


@pytest.mark.parametrize("transport", ["packet", "stream"])
def test_both_transports_must_refuse_the_final_attempt(node: Pool, transport: Transport) -> None:
    node.keep_refusing(WAIT - 0.1)
    for _ in range(30):
        node.run(0.1)
        node.refuse(transport)
    assert node.take(CrashProven) == []


def test_the_final_attempt_is_repeated_because_icmp_errors_are_rate_limited(node: Pool) -> None:
    node.refuse("packet", "stream")
    node.run(WAIT + 2 * LAN.probe_timeout)
    node.refuse("packet", "stream")
    assert len(node.take(CrashProven)) == 1


@pytest.mark.parametrize(
    ("news", "attempts", "indirect"),
    [((), 5, 9), ((alive("b", 6, at=B),), 0, 3), ((Dead(5, "b", "c"),), 0, 3), ((Dead(5, "b", "b"),), 0, 3)],
    ids=["silent", "refuted", "dead", "left"],
)
def test_a_check_makes_five_more_attempts_unless_it_is_obsolete(
    node: Pool, news: tuple[PacketMessage, ...], attempts: int, indirect: int
) -> None:
    node.refuse("packet", "stream")
    node.receive(*news)
    node.run(6.0)
    seq = node.first_tcp_ping().seq
    assert node.sent(Ping).count((B, Ping(seq, "b", ME.address, "me"))) == attempts
    requests = [request for _, request in node.sent(IndirectPing) if request.seq == seq]
    assert requests == [IndirectPing(seq, B, "b", False, ME.address, "me")] * indirect  # none in the last three


@pytest.mark.parametrize(
    ("intervals", "indirect_checks", "requests"),
    [(0, 1, 9), (1, 3, 9), (2, 3, 10), (3, 1, 9), (3, 3, 9), (0, 12, 12), (0, 0, 0), (3, 0, 0)],
)
def test_a_check_asks_at_least_nine_relays_unless_indirect_checks_are_disabled(
    intervals: int, indirect_checks: int, requests: int
) -> None:
    node = Pool(crash_evidence_intervals=intervals, indirect_checks=indirect_checks)
    node.alive(*"ghijklmnop")
    node.crash()
    seq = node.first_tcp_ping().seq
    assert sum(request.seq == seq for _, request in node.sent(IndirectPing)) == requests


@pytest.mark.parametrize(("ending", "seconds"), [("timeout", 1.5), ("ack", 1.0), ("packet", 1.0)])
def test_a_new_check_may_start_one_probe_interval_after_the_last(node: Pool, ending: str, seconds: float) -> None:
    node.refuse("packet")
    if ending != "timeout":
        node.receive(Ack(node.first_tcp_ping().seq) if ending == "ack" else Nack(77), source=B)
    for after, checks in ((seconds - 0.1, 1), (0.2, 2)):
        node.run(after)
        node.refuse("packet")
        assert node.swim.counters.refusals == checks


def test_a_refutation_during_the_final_attempt_saves_the_member(node: Pool) -> None:
    node.refuse("packet", "stream")
    node.run(WAIT)
    node.receive(alive("b", 6, at=B))
    node.refuse("packet", "stream")
    assert node.status("b") is SwimStatus.ALIVE


def test_failed_connections_and_unrelated_acks_do_not_end_the_check(node: Pool) -> None:
    node.refuse("packet", "stream")
    node.fail(*node.streams)
    node.receive(Ack(node.first_tcp_ping().seq + 1))
    node.crash()
    assert node.status("b") is SwimStatus.DEAD


@pytest.mark.parametrize(("probed", "failed"), [("b", []), ("c", ["c"])])
def test_a_proven_crash_ends_only_the_probe_of_that_member(probed: str, failed: list[str]) -> None:
    node = Pool(config=LOCAL)
    node.swim.prober.probe_soon(0.0, node.swim.members[probed])
    node.keep_refusing(PAUSE)
    assert node.contacts.get("b", "packet") == Contact(PAUSE, False, None, None)
    node.run(0.9)
    assert [event.member.name for event in node.take(ProbeFailed)] == failed


def test_a_crash_is_proven_for_all_names_at_the_address() -> None:
    node = Pool(config=LOCAL)
    node.receive(alive("renamed", at=B))
    node.keep_refusing(PAUSE)
    assert node.status("b") is node.status("renamed") is SwimStatus.DEAD


def test_an_indirect_ack_finds_its_check_among_several() -> None:
    node = Pool(config=LOCAL)
    node.refuse("packet", at=member("c").address)
    node.refuse("packet", "stream")
    node.receive(Ack(node.sent(IndirectPing)[0][1].seq))
    node.keep_refusing(PAUSE)
    assert node.status("b") is SwimStatus.ALIVE


def test_two_firewall_reloads_do_not_add_up_to_a_crash(node: Pool) -> None:
    node.keep_refusing(0.5)
    node.packets.clear()
    node.run(1.0)
    node.receive(*(Ack(ping.seq) for to, ping in node.sent(Ping) if to == B))
    node.run(1.3)
    node.keep_refusing(0.5)
    assert node.take(CrashProven) == []


@pytest.mark.parametrize("buddy", [True, False])
def test_only_a_suspect_gets_a_suspicion_with_each_attempt(buddy: bool) -> None:
    node = Pool(buddy=buddy)
    node.refuse("stream")
    assert node.sent(Suspect) == []
    node.keep_refusing(1.5)
    assert node.status("b") is SwimStatus.SUSPECT
    node.packets.clear()
    node.run(1.0, Timer.PORT_CHECK)
    assert node.sent(Suspect) == [(B, Suspect(5, "b", "me"))] * buddy


@pytest.mark.parametrize("after", [0.0, 1.5, WAIT - 0.1])
@pytest.mark.parametrize(
    ("message", "source"),
    [(Nack(77), B), (Ping(77, "me", B, "b"), PEER), (alive("b", 6, at=B), PEER)],
    ids=["any packet", "a ping through NAT", "a gossiped refutation"],
)
def test_a_sign_of_life_ends_the_check(node: Pool, after: float, message: PacketMessage, source: Address) -> None:
    node.keep_refusing(after)
    node.receive(message, source=source)
    node.keep_refusing(WAIT + 0.5 - after)
    assert node.take(CrashProven) == []


@pytest.mark.parametrize(
    ("message", "source", "goes_on"),
    [
        (Nack(77), mapped(B), False),
        (IndirectPing(77, PEER, "x", True, B, "b"), PEER, False),
        (Nack(77), NEW, True),
    ],
    ids=["a mapped address", "an indirect ping through NAT", "another port"],
)
def test_a_packet_from_another_address_ends_the_check_only_if_it_identifies_the_member(
    message: PacketMessage, source: Address, goes_on: bool
) -> None:
    node = Pool()
    node.refuse("packet")
    node.receive(Nack(76), message, source=source)
    node.refuse("stream")
    assert bool(node.sent(IndirectPing)) is goes_on


def test_a_tcp_ping_from_the_member_ends_the_check(node: Pool) -> None:
    node.keep_refusing(1.0)
    node.request(Ping(77, "me", B, "b"))
    node.keep_refusing(WAIT)
    assert node.take(CrashProven) == []


def test_a_pause_of_the_process_ends_all_checks(node: Pool) -> None:
    node.refuse("packet", "stream", at=member("c").address)
    node.refuse("packet", "stream")
    node.swim.on_slept(node.now, 8.0)
    node.run(WAIT, Timer.PORT_CHECK)
    assert len(node.streams) == 2


def test_a_new_check_may_start_right_after_a_pause(node: Pool) -> None:
    node.refuse("packet")
    node.swim.on_slept(node.now, 8.0)
    node.refuse("packet")
    assert node.dials() == 2


@pytest.mark.parametrize("reply", [None, Ack(77), ErrorReply("no key")], ids=["its ack", "another ack", "an error"])
def test_any_reply_over_tcp_ends_the_check(node: Pool, reply: Ack | ErrorReply | None) -> None:
    node.refuse("packet")
    node.reply(node.streams[0], reply or Ack(node.first_tcp_ping().seq))
    node.crash()
    assert node.take(CrashProven) == []


def test_after_an_indirect_ack_refusals_are_ignored_for_a_minute(node: Pool) -> None:
    node.refuse("packet", "stream")
    asked = node.sent(IndirectPing)
    assert len(asked) == LAN.indirect_checks
    assert {(request.node, request.target) for _, request in asked} == {("b", B)}
    to, request = asked[0]
    node.receive(Ack(request.seq), source=to)
    node.receive(Ack(node.sent(Ping)[0][1].seq), source=to)  # answers the probe, too
    while node.now < 60.0:
        node.refuse("packet", "stream")
        node.receive(Ack(node.next_probe().seq))
    assert (node.dials(), node.status("b")) == (1, SwimStatus.ALIVE)
    node.refuse("packet")
    assert node.dials() == 2


@pytest.mark.parametrize("target", [B, mapped(B)], ids=["plain", "mapped"])
def test_a_relay_does_not_check_its_target(node: Pool, target: Address) -> None:
    node.receive(IndirectPing(9, target, "b", True, address(3), "c"))
    node.refuse("packet", "stream")
    assert node.dials() == 0
    assert node.sent(IndirectPing) == []


def test_detection_can_be_disabled_or_only_start_a_suspicion() -> None:
    off = Pool(crash_evidence="off")
    off.refuse("packet", "stream")
    assert (off.pings(), off.dials(), off.status("b")) == (0, 0, SwimStatus.ALIVE)
    mild = Pool(config=LOCAL, crash_evidence="suspect")
    mild.keep_refusing(0.3)
    assert mild.member("b") == member("b", 5, SwimStatus.SUSPECT, at=B)
    (suspected,) = mild.take(MemberSuspected)
    assert suspected.source == "me"


def test_a_suspect_is_not_checked_if_that_could_only_start_a_suspicion() -> None:
    node = Pool(crash_evidence="suspect")
    node.receive(Suspect(5, "b", "c"))
    node.refuse("packet")
    assert node.dials() == 0


def test_only_addresses_of_live_peers_are_checked(node: Pool) -> None:
    for at in (Address.parse("10.9.9.9", 7946), ME.address, NEW):
        node.refuse("packet", "stream", at=at)
    node.receive(Dead(5, "b", "b"))
    node.refuse("packet", "stream")
    assert (node.status("b"), node.streams) == (SwimStatus.LEFT, [])


def test_a_mapped_ipv4_address_matches_its_plain_form(node: Pool) -> None:
    at = Address.parse("10.0.0.7", 7946)
    node.receive(Alive(member("m", at=mapped(at))))
    node.refuse("packet", "stream", at=at)
    node.crash(at=mapped(at))
    assert node.status("m") is SwimStatus.DEAD


def test_forged_reports_start_a_limited_number_of_checks(node: Pool) -> None:
    addresses = [Address.parse(f"10.1.0.{number}", 7946) for number in range(200)]
    node.receive(*(alive(f"x{number}", at=at) for number, at in enumerate(addresses)))
    for _ in range(3):
        for at in addresses:
            node.refuse("packet", at=at)
        node.run(0.1)
    assert len(node.streams) == 32


@pytest.mark.parametrize(("addresses", "dials"), [(31, 1), (32, 0)])
def test_only_32_addresses_are_looked_up_at_once(node: Pool, addresses: int, dials: int) -> None:
    for port in range(addresses):
        node.refuse("packet", "stream", at=Address(B.ip, port))
    node.refuse("packet")
    assert node.dials() == dials


def test_reports_about_unknown_addresses_do_not_accumulate() -> None:
    node = SwimDriver()
    tracemalloc.start()
    try:
        for second in range(20):
            node.run(1.0)
            for port in range(30):
                node.swim.on_refused(node.now, address(second, port), "packet")
        kept = tracemalloc.take_snapshot().filter_traces([tracemalloc.Filter(True, "*/port_unreachable.py")])
    finally:
        tracemalloc.stop()
    assert 0 < sum(trace.size for trace in kept.traces) < 15_000  # all 600 would take about twice as much


def test_reports_are_ignored_for_a_while_after_a_proven_crash(node: Pool) -> None:
    node.crash()
    node.receive(alive("b", 6, at=B))
    node.keep_refusing(2 * WAIT)
    assert len(node.take(CrashProven)) == 1
    node.run(5.0)
    node.receive(alive("b", 9, at=B))
    node.crash()
    assert node.status("b") is SwimStatus.DEAD


def test_a_member_that_leaves_checks_nothing(node: Pool) -> None:
    node.leave()
    node.refuse("packet", "stream")
    assert node.dials() == 0
