"""Probes and their results, answers to pings, and relayed probes."""

from typing import Any

import pytest

from moot.gossip.address import MAPPED_IPV4, Address
from moot.gossip.config import LAN
from moot.gossip.messages.member import Member, SwimStatus
from moot.gossip.messages.swim import Ack, Alive, Dead, IndirectPing, Nack, Ping, Suspect, short_ping
from moot.gossip.swim.delegate import Delegate
from moot.gossip.swim.effects import Timer
from moot.gossip.swim.events import MemberForgotten, ProbeFailed, StreamPingOnly
from moot.gossip.swim.state import Contact
from tests.support.swim import ME, PEER, Sent, SwimDriver, address, alive, member

B = member("b").address
MAPPED_B = Address(MAPPED_IPV4 + B.ip, B.port)


class Payloads(Delegate):
    """Adds a payload to acks, and reports each round trip as the event `(rtt, payload)`."""

    def ack_payload(self) -> bytes:
        return b"coordinate"

    def on_rtt(self, now: float, member: Member, rtt: float, payload: bytes, /) -> None:
        self._effects.notify((rtt, payload))  # type: ignore[arg-type]  # the test driver records anything


def test_a_direct_ack_improves_health_and_yields_a_round_trip_time() -> None:
    node = SwimDriver("b", delegate=Payloads)
    node.receive(Suspect(1, "me", "x"), Suspect(2, "me", "x"))
    ping = node.next_probe()
    assert node.contacts.get("b", "packet") is None
    node.run(0.1)
    node.receive(Ack(ping.seq, b"remote"))
    ((rtt, payload),) = node.take(tuple)
    assert (rtt, payload, node.swim.health_score) == (pytest.approx(0.1), b"remote", 1)
    assert sum(node.swim.counters.probe_rtts.counts) == 1
    assert node.contacts.get("b", "packet") == Contact(node.now, True, node.now, rtt)
    cancelled = [timer.kind for timer in node.timers if not node.swim.is_pending(timer.kind, timer.token)]
    assert cancelled == [Timer.PROBE_TIMEOUT, Timer.PROBE_DEADLINE]
    node.run(0.8)
    assert node.streams == []


def test_a_member_that_has_left_answers_probes_but_no_check_for_its_return() -> None:
    node = SwimDriver("b")
    assert node.request(Ping(1, "me")) == Ack(1)
    node.swim.leave(node.now, 5.0, lambda *result: None)
    assert node.request(Ping(2, "me")) is None
    node.receive(Ping(3, "me"))
    node.receive(Ping(4, "me", member("b").address, "b"), source=member("b").address)
    assert [ack for _, ack in node.sent(Ack)] == [Ack(4)]


def test_indirect_and_tcp_pings_follow_at_the_probe_timeout() -> None:
    node = SwimDriver(*"bcdef", gossip_nodes=2)
    node.receive(Suspect(1, "me", "x"))  # doubles the time until the deadline, but not the timeout
    ping = node.next_probe()
    target = member(ping.node).address
    assert node.sent(Ping) == [(target, Ping(ping.seq, ping.node, ME.address, "me"))]
    node.run(0.49)
    assert (node.sent(IndirectPing), node.streams) == ([], [])
    node.run(0.02)
    requests = dict(node.sent(IndirectPing))
    assert list(requests.values()) == [IndirectPing(ping.seq, target, ping.node, True, ME.address, "me")] * 3
    assert target not in requests
    assert [(stream.to, stream.first) for stream in node.streams] == [(target, ping)]
    assert node.streams[0].timeout == pytest.approx(1.5)


def test_a_suspect_is_not_asked_to_relay() -> None:
    node = SwimDriver("b", "c")
    node.next_probe()
    node.receive(Suspect(1, "b", "x"), Suspect(1, "c", "x"))
    node.run(0.6)
    assert node.sent(IndirectPing) == []


@pytest.mark.parametrize("count", [0, 1])
def test_only_the_configured_number_of_members_is_asked_to_relay(count: int) -> None:
    node = SwimDriver(*map(str, range(12)), indirect_checks=count)
    node.next_probe()
    node.run(0.6)
    assert len(node.sent(IndirectPing)) == count


@pytest.mark.parametrize(
    ("protocol", "settings", "nack", "streams"),
    [
        (2, {}, False, 0),
        (3, {}, False, 1),
        (4, {}, True, 1),
        (5, {"stream_pings": False}, True, 0),
        (5, {"lha_probe": False}, False, 1),
    ],
)
def test_nacks_and_tcp_pings_need_support(protocol: int, settings: dict[str, Any], nack: bool, streams: int) -> None:
    node = SwimDriver(**settings)
    node.receive(*(alive(name, versions=bytes((1, protocol, 2, 2, 5, 5))) for name in "bc"))
    node.next_probe()
    node.run(0.6)
    assert ([request.nack for _, request in node.sent(IndirectPing)], len(node.streams)) == ([nack], streams)


@pytest.mark.parametrize(("peers", "nacks", "worse"), [("bcde", 1, 2), ("bc", 1, 0), ("bc", 2, 0), ("b", 0, 1)])
def test_a_failed_probe_causes_suspicion_and_missing_nacks_worsen_health(peers: str, nacks: int, worse: int) -> None:
    node = SwimDriver(*peers)
    node.receive(Suspect(1, "me", "x"))  # the score is now 1, so a probe takes two seconds
    node.receive(Ack(99), Nack(99))  # these belong to no probe
    ping = node.next_probe()
    node.run(1.95)
    node.receive(Nack(ping.seq - 1), Nack(ping.seq + 1), *[Nack(ping.seq)] * nacks)
    assert (node.swim.counters.probes, node.swim.counters.probes_failed) == (1, 0)
    node.run(0.1)
    assert node.status(ping.node) is SwimStatus.SUSPECT
    assert node.take(ProbeFailed) == [ProbeFailed(member(ping.node), len(peers) - 1, nacks)]
    assert (node.swim.health_score, node.swim.counters.probes_failed) == (1 + worse, 1)


@pytest.mark.parametrize(("incarnation", "gossip"), [(5, {Suspect(5, "b", "me")}), (6, set())])
def test_a_failed_probe_accuses_only_the_probed_incarnation(incarnation: int, gossip: set[Suspect]) -> None:
    node = SwimDriver(buddy=False)
    node.alive("b", inc=5)
    node.next_probe()
    node.alive("b", inc=incarnation)
    node.run(1.3)
    assert {message for _, message in node.sent(Suspect)} == gossip


def test_a_failed_probe_does_not_accuse_a_member_that_has_moved() -> None:
    node, moved = SwimDriver("b", dead_node_reclaim_time=0.1), member("b", at=Address(B.ip, 5000))
    node.next_probe()
    node.receive(Dead(1, "b", "x"))
    node.run(0.2)
    node.receive(Alive(moved))
    node.run(1.0)
    assert (node.member("b"), node.take(ProbeFailed)) == (moved, [])
    assert node.contacts.get("b", "packet") is None


@pytest.mark.parametrize("on", [True, False])
def test_the_health_score_changes_only_with_lifeguard(on: bool) -> None:
    node = SwimDriver(*"bcdef", lha_probe=on)
    node.receive(Suspect(1, "me", "x"))
    assert node.swim.health_score == (1 if on else 0)
    node.run(30.0)
    assert node.swim.health_score == (LAN.awareness_max - 1 if on else 0)
    # no ping is ever answered, so a round lasts as long as its deadline: 2, 5 and 8 seconds, or one
    assert node.swim.counters.probes == pytest.approx(5 if on else 30, abs=1)


@pytest.mark.parametrize("direct", [True, False])
def test_a_late_ack_ends_the_probe_without_a_round_trip_time(direct: bool) -> None:
    node = SwimDriver("b", "c", delegate=Payloads)
    ping = node.next_probe()
    node.run(0.7)
    node.receive(Ack(ping.seq), source=member(ping.node).address if direct else PEER)
    node.run(0.5)
    assert (node.status(ping.node), node.take(ProbeFailed), node.take(tuple)) == (SwimStatus.ALIVE, [], [])
    contact = node.contacts.get(ping.node, "packet")
    assert contact is not None
    assert contact.answered is direct


def test_a_late_ack_from_the_plain_form_of_a_mapped_address_is_direct() -> None:
    node = SwimDriver()
    node.receive(alive("b", at=MAPPED_B))
    ping = node.next_probe()
    sent_at = node.now
    node.run(0.7)
    node.receive(Ack(ping.seq), source=B)
    assert node.contacts.get("b", "packet") == Contact(node.now, True, node.now, node.now - sent_at)


@pytest.mark.parametrize(("offset", "status"), [(0, SwimStatus.ALIVE), (1, SwimStatus.SUSPECT)])
def test_a_tcp_ack_with_the_right_sequence_number_keeps_a_member_alive(offset: int, status: SwimStatus) -> None:
    node = SwimDriver("b")
    node.receive(Suspect(1, "me", "x"), Suspect(2, "me", "x"))
    ping = node.next_probe()
    node.run(0.6)
    node.reply(node.streams[0], Ack(ping.seq + offset))
    node.run(2.6)
    assert node.swim.health_score == (1 if status is SwimStatus.ALIVE else 3)
    assert node.status("b") is status
    assert len(node.take(StreamPingOnly)) == (status is SwimStatus.ALIVE)


def test_failed_contacts_keep_the_last_success_until_the_member_is_forgotten() -> None:
    node = SwimDriver("b")
    node.contacts.record(-9.0, "b", "packet", True, 0.07)
    node.contacts.record(-5.0, "b", "packet", True, 0.02)
    node.next_probe()
    node.run(1.0)
    node.fail(*node.streams)  # after the end of the probe
    assert node.contacts.get("b", "packet") == Contact(node.now, False, -5.0, 0.02)
    assert node.contacts.get("b", "stream") == Contact(node.now, False, None, None, "refused")
    node.contacts.forget("b")
    node.contacts.forget("unknown")
    assert (node.contacts.get("b", "packet"), node.contacts.get("b", "stream")) == (None, None)


def test_recording_contacts_does_not_change_behaviour() -> None:
    recording, plain = SwimDriver(*"bcd"), SwimDriver(*"bcd")
    plain.swim.contacts = None
    for node in (recording, plain):
        node.run(10.0)
        node.fail(*node.streams)
    assert recording.log == plain.log


@pytest.mark.parametrize("buddy", [True, False])
def test_the_buddy_system_sends_the_suspicion_with_the_ping(buddy: bool) -> None:
    node = SwimDriver("b", buddy=buddy)
    node.receive(Suspect(5, "b", "x"))
    ping = node.next_probe()
    assert (Sent(member("b").address, (ping, Suspect(5, "b", "me")), True) in node.packets) is buddy


def answer_probes(node: SwimDriver, count: int) -> list[str]:
    """Answer the next probes, and return the names of their targets."""
    names = []
    for _ in range(count):
        ping = node.next_probe()
        node.receive(Ack(ping.seq))
        names.append(ping.node)
    return names


def test_every_member_is_probed_once_per_pass() -> None:
    node = SwimDriver(*map(str, range(20)))
    assert sorted(map(int, answer_probes(node, 20))) == list(range(20))


MANY = [f"n{number}" for number in range(33)]


@pytest.mark.parametrize(
    ("urgent", "probed"),
    [(["d", "b", "c"], ["d", "b", "c"]), (["current"], []), (["dead", "left", "b"], ["b"]), (MANY, MANY[:32])],
    ids=["in order", "not twice", "only live members", "at most 32"],
)
def test_urgent_probes_follow_the_current_one(urgent: list[str], probed: list[str]) -> None:
    node = SwimDriver(*urgent, "current")
    answer_probes(node, len({*urgent, "current"}))
    node.alive("regular")  # the only member that is left in this pass
    for name in ("current", *urgent):
        node.swim.prober.probe_soon(node.now, member(name))
    node.receive(Ack(node.sent(Ping)[-1][1].seq), Suspect(1, "b", "x"))
    node.receive(Dead(1, "dead", "x"), Dead(1, "left", "left"))
    assert answer_probes(node, len(probed) + 1) == [*probed, "regular"]


def test_departed_members_are_forgotten_after_a_while_but_never_the_local_one() -> None:
    node = SwimDriver("dead", "left", gossip_to_the_dead_time=3.0)
    node.receive(Dead(1, "dead", "x"), Dead(1, "left", "left"))
    node.leave()
    node.run(3.0)
    assert (node.take(MemberForgotten), node.sent(Ping)) == ([], [])
    node.run(1.0)
    assert [event.member.name for event in node.take(MemberForgotten)] == ["dead", "left"]


# pings of other members

FULL, SHORT = Ack(7, b"coordinate"), Ack(7)


@pytest.mark.parametrize(
    ("ping", "source", "plain", "encrypted"),
    [
        (Ping(7, "me", B, "b"), B, [(B, FULL)], [(B, FULL)]),
        (Ping(7, "", None, "b"), B, [(B, FULL)], [(B, FULL)]),
        (Ping(7, "me", B, "b"), MAPPED_B, [(B, FULL)], [(B, FULL)]),
        (Ping(7, "me", B, "b"), PEER, [(B, FULL), (PEER, SHORT)], [(B, FULL), (PEER, FULL)]),
        (Ping(7, "me", address(9), "b"), PEER, [(PEER, SHORT)], [(PEER, FULL)]),
        (Ping(7, "me"), B, [(B, FULL)], [(B, FULL)]),
        (short_ping(7, "me"), B, [(B, SHORT)], [(B, FULL)]),
        (Ping(7, "me", None, "x"), B, [(B, SHORT)], [(B, FULL)]),
        (Ping(7, "me"), PEER, [(PEER, SHORT)], [(PEER, FULL)]),
        (Ping(7, ""), PEER, [], [(PEER, FULL)]),
        (Ping(7, "other"), PEER, [], []),
    ],
    ids=[
        "member",
        "no address",
        "mapped IPv4",
        "behind NAT",
        "forged address",
        "old memberlist",
        "short ping",
        "unknown sender",
        "stranger",
        "no names",
        "another name",
    ],
)
def test_without_encryption_only_a_members_own_address_gets_a_payload(
    ping: Ping, source: Address, plain: list[tuple[Address, Ack]], encrypted: list[tuple[Address, Ack]]
) -> None:
    for validates, expected in ((True, plain), (False, encrypted)):
        node = SwimDriver("b", delegate=Payloads, validate_addresses=validates)
        node.swim.gossip.validation.mark_valid(0.0, B)
        node.packets.clear()
        node.receive(ping, source=source)
        assert node.sent(object) == expected


def test_a_relay_answers_a_member_at_the_address_that_it_advertises() -> None:
    node = SwimDriver("b", "far")
    node.receive(IndirectPing(40, address(60), "far", True, B, "b"), source=PEER)
    node.receive(Ack(node.sent(Ping)[-1][1].seq))
    assert node.sent(Ack) == [(B, Ack(40))]


def test_a_tcp_ping_for_another_name_is_ignored() -> None:
    assert [SwimDriver().request(Ping(7, name)) for name in ("me", "other")] == [Ack(7), None]


@pytest.mark.parametrize(("source", "attached"), [("c", [Dead(3, "b", "me")]), ("b", [])], ids=["dead", "left"])
def test_the_ack_to_a_dead_member_carries_the_dead_message(source: str, attached: list[Dead]) -> None:
    node = SwimDriver("b")
    node.receive(Dead(3, "b", source), Ping(7, "me", None, "b"), source=B)
    assert [packet.messages for packet in node.packets] == [(Ack(7), *attached)]


def test_an_old_dead_message_is_corrected_once_and_only_after_the_ack_of_a_probe() -> None:
    node, dead = SwimDriver("b"), Dead(3, "me", "b")
    node.swim.member_states.announce_self(0.0, above=5)
    ping = node.next_probe()
    node.packets.clear()
    node.receive(Ack(ping.seq + 1), dead)
    assert node.packets == []
    node.receive(Ack(ping.seq), dead, dead)
    assert node.packets == [Sent(B, (Alive(node.swim.me),), True)]


@pytest.mark.parametrize(
    ("message", "has_left"),
    [
        (Dead(5, "me", "b"), False),
        (Dead(4, "me", "c"), False),
        (Dead(4, "c", "b"), False),
        (Dead(4, "me", "b"), True),
    ],
    ids=["current", "from another member", "about another member", "after a leave"],
)
def test_other_dead_messages_with_an_ack_get_no_direct_answer(message: Dead, has_left: bool) -> None:
    node = SwimDriver("b", me=member("me", 5))
    ping = node.next_probe()
    if has_left:
        node.leave()
    node.packets.clear()
    node.receive(Ack(ping.seq), message)
    assert node.packets == []


@pytest.mark.parametrize(
    ("accuser", "has_left", "answered"),
    [("b", False, [B]), ("b", True, []), ("me", False, []), ("unvalidated", False, [])],
)
def test_a_suspicion_in_a_ping_is_refuted_directly(accuser: str, has_left: bool, answered: list[Address]) -> None:
    node = SwimDriver("b", "unvalidated", validate_addresses=True)
    node.swim.gossip.validation.mark_valid(0.0, B)
    if has_left:
        node.leave()
    node.packets.clear()
    node.receive(Ping(7, "me"), Suspect(5, "me", accuser))
    assert node.sent(Alive) == [(to, alive("me", 6, at=ME.address)) for to in answered]


def test_a_datagram_is_answered_once() -> None:
    node = SwimDriver("b")
    node.receive(*(Ping(number, "me") for number in range(9)), *(IndirectPing(9, PEER, "b", True) for _ in range(9)))
    node.run(LAN.probe_timeout)
    assert [packet.messages for packet in node.packets if packet.to == PEER] == [(Ack(0),)]


def test_a_relay_sends_a_short_ping_and_forwards_the_ack() -> None:
    node = SwimDriver()
    node.receive(alive("far"), IndirectPing(40, address(60, 5000), "far", True, address(50), "origin"))
    (packet,) = node.packets
    (ping,) = packet.messages
    assert isinstance(ping, Ping)
    assert (packet.to, ping) == (address(60, 5000), short_ping(ping.seq, "far"))
    node.receive(Ack(ping.seq, b"payload"))
    assert node.sent(Ack) == [(PEER, Ack(40))]
    assert Timer.RELAY_TIMEOUT not in [t.kind for t in node.timers if node.swim.is_pending(t.kind, t.token)]
    node.run(1.0)
    assert node.sent(Nack) == []


@pytest.mark.parametrize("lifeguard", [True, False])
@pytest.mark.parametrize("wanted", [True, False])
def test_a_relay_sends_a_requested_nack_if_the_target_is_silent(wanted: bool, lifeguard: bool) -> None:
    node = SwimDriver(lha_probe=lifeguard)
    node.receive(alive("far"), IndirectPing(40, address(60), "far", wanted, address(50), "origin"))
    node.run(LAN.probe_timeout)
    assert node.sent(Nack) == ([(PEER, Nack(40))] if wanted else [])


def test_a_relay_does_not_ping_unknown_names() -> None:
    node = SwimDriver()
    node.receive(IndirectPing(40, address(60), "far", True, address(50), "origin"))
    node.run(LAN.probe_timeout)
    assert node.packets == []


def test_only_a_bounded_number_of_probes_is_relayed_at_a_time() -> None:
    node = SwimDriver("far")
    for number in range(5000):
        node.receive(IndirectPing(number, address(60), "far", True))
    assert len(node.sent(Ping)) == 4096
