"""A hostile peer cannot exhaust memory or time, remove a member, or stop push/pulls."""

import pytest
from msgspec.structs import replace

from moot.gossip.address import Address
from moot.gossip.config import LAN
from moot.gossip.errors import CommandError
from moot.gossip.messages.member import VERSIONS, SwimStatus
from moot.gossip.messages.swim import Ack, Alive, Dead, IndirectPing, Ping, PushPull, Suspect
from moot.gossip.swim.effects import Timer
from moot.gossip.swim.members import TABLE_BYTES_MAX, MemberTable, NameIndex, entry_bytes
from moot.gossip.swim.state import UINT32_MAX
from moot.gossip.wire.codec import size_of
from tests.support.swim import ME, PEER, Sent, SwimDriver, address, alive, member

A = SwimStatus.ALIVE


@pytest.mark.slow
def test_a_full_table_accepts_no_large_member_until_others_are_removed() -> None:
    node = SwimDriver()
    meta = bytes(512)
    node.alive("b")
    count = TABLE_BYTES_MAX // entry_bytes(member("x" * 1000, meta=meta)) + 50
    names = [f"{number:01000}" for number in range(count)]
    node.receive(*(alive(name, at=address(5), meta=meta) for name in names))
    table = node.swim.members
    assert table.wire_bytes <= TABLE_BYTES_MAX
    assert len(table) < count
    node.receive(alive("late" * 250, meta=meta), alive("b", 2))
    assert node.status("late" * 250) is None
    assert node.member("b") == member("b", 2)
    node.receive(*(Dead(1, name, "x") for name in names))
    node.run(LAN.gossip_to_the_dead_time + 10)
    node.receive(alive("late" * 250, meta=meta))
    assert node.status("late" * 250) is A


def test_the_byte_count_never_underestimates_an_entry() -> None:
    table = MemberTable(NameIndex())
    for name in ("a", "ä" * 100, "\udcff" * 3, "x" * 900):
        before = table.wire_bytes
        known = member(name, 0xFFFF_FFFF, meta=bytes(512), at=Address(bytes(16), 65535))
        table.put(0.0, known)
        # an Alive has all the fields of a push/pull entry; the names of two of them differ by one byte
        assert table.wire_bytes - before >= size_of(Alive(known)) - 1


def test_a_message_that_fits_into_no_packet_is_not_queued() -> None:
    node = SwimDriver()
    node.run(1.0)
    before = len(node.swim.gossip.queue)
    node.receive(alive("x" * 1000, meta=bytes(500)))
    node.receive(Suspect(1, "x" * 1000, "y" * 1000))
    assert node.status("x" * 1000) is SwimStatus.SUSPECT
    assert len(node.swim.gossip.queue) == before


def test_removed_members_are_no_longer_gossiped() -> None:
    node = SwimDriver(gossip_interval=1e6)
    node.receive(*(alive(f"n{number}") for number in range(50)))
    node.receive(*(Dead(1, f"n{number}", "x") for number in range(50)))
    assert len(node.swim.gossip.queue) == 51
    node.run(LAN.gossip_to_the_dead_time + 5)
    assert len(node.swim.gossip.queue) <= 1


def test_a_flood_of_names_leaves_no_rows_behind() -> None:
    node = SwimDriver()
    names = [f"n{number}" for number in range(120)]
    node.receive(*(alive(name) for name in names), alive("b"))
    node.receive(*(Dead(1, name, "x") for name in names))
    node.run(LAN.gossip_to_the_dead_time + 5)
    assert node.swim.members.rows.length == 2
    assert node.member("b") == member("b", 1, SwimStatus.SUSPECT)


def test_flapping_leaves_few_timers_behind() -> None:
    node = SwimDriver(*"bcdefgh")
    for inc in range(1, 2000):
        node.receive(Suspect(inc, "b", "x"), Suspect(inc, "b", "y"), alive("b", inc + 1))
    assert sum(timer.kind is Timer.SUSPICION for timer in node.timers) <= 4


def test_messages_that_cannot_be_refuted_are_ignored() -> None:
    node = SwimDriver()
    node.receive(alive("b", UINT32_MAX), Suspect(UINT32_MAX, "b", "x"), Dead(UINT32_MAX, "b", "x"))
    node.request(PushPull(False, [member("b", UINT32_MAX, status) for status in SwimStatus]))
    assert node.status("b") is A


def test_the_highest_incarnation_does_not_wrap_and_prevents_new_meta() -> None:
    node = SwimDriver()
    node.receive(Dead(0xFFFF_FFFE, "me", "x"), Dead(0xFFFF_FFFF, "me", "x"))
    assert node.swim.me == replace(ME, incarnation=0xFFFF_FFFF)
    with pytest.raises(CommandError, match="incarnation"):
        node.set_meta(b"new")


def test_pings_from_unknown_hosts_do_not_use_up_gossip() -> None:
    node = SwimDriver(*"bcdef")
    node.receive(Dead(1, "b", "x"))
    for seq in range(20):
        node.receive(Ping(seq, "me", PEER, "c"))
    assert node.packets == [Sent(PEER, (Ack(seq),), False) for seq in range(20)]
    node.run(1.0, Timer.GOSSIP)
    assert len(node.sent(Dead)) == LAN.retransmit_mult


@pytest.mark.parametrize("versions", [b"", bytes((1, 5, 2))])
def test_a_member_without_versions_does_not_stop_push_pulls(versions: bytes) -> None:
    node = SwimDriver()
    node.receive(alive("x", versions=versions))
    assert node.status("x") is A
    reply = node.request(PushPull(True, [member("b"), member("y", versions=versions)]))
    assert node.status("b") is A
    assert node.status("y") is None
    assert isinstance(reply, PushPull)
    assert [m.name for m in reply.members] == ["me"]


@pytest.mark.parametrize(
    "versions", [(0, 5, 2), (1, 0, 2), (3, 2, 2, 2, 5, 5), (1, 5, 2, 2, 5, 9), (3, 5, 3, 2, 5, 5), (1, 1, 1, 2, 5, 5)]
)
def test_invalid_or_incompatible_versions_are_ignored(versions: tuple[int, ...]) -> None:
    node = SwimDriver("b")
    node.receive(alive("b", 2, versions=bytes(versions)), alive("x", versions=bytes(versions)))
    node.request(PushPull(False, [member("c")]))
    assert list(node.swim.members) == [ME, member("b"), member("c")]


@pytest.mark.parametrize("versions", [(2, 2, 2, 2, 5, 5), (1, 5, 2, 5, 5, 5), (1, 2, 1, 2, 5, 2), (2, 5, 5, 2, 5, 5)])
def test_a_member_with_a_single_version_or_one_at_the_end_of_its_range_is_accepted(versions: tuple[int, ...]) -> None:
    node = SwimDriver()
    node.receive(alive("b", versions=bytes(versions)))
    assert node.status("b") is A


@pytest.mark.parametrize("length", range(6))
def test_incomplete_versions_are_not_gossiped_and_do_not_replace_complete_ones(length: int) -> None:
    node = SwimDriver()
    short = VERSIONS[:length]
    node.receive(alive("b"), alive("b", 2, versions=short), alive("x", versions=short))
    assert (node.status("x"), node.member("b")) == (A, member("b", 2))
    node.run(1.0)
    sent = [message.member for _, message in node.sent(Alive)]
    assert member("b", 2) in sent
    assert {len(record.versions) for record in sent} == {6}


def test_port_zero_stands_for_the_local_port() -> None:
    node = SwimDriver(me=member("me", at=address(1, 8301)))
    node.receive(alive("b", at=address(7, 0)), IndirectPing(40, address(60, 0), "b", False))
    assert node.member("b") == member("b", at=address(7, 8301))
    assert [to for to, _ in node.sent(Ping)] == [address(60, 8301)]
    node.run(0.0)
    assert {message.member.address for _, message in node.sent(Alive)} == {address(1, 8301), address(7, 8301)}


def test_a_ping_to_a_removed_member_leaves_no_contact() -> None:
    node = SwimDriver()
    node.swim.ping_by_stream(member("pruned"), 1, 1.0, lambda *result: None)
    node.swim.pings.begin(node.now, member("pruned"), lambda *result: None)
    node.run(1.0)
    assert len(node.streams) == 2
    node.fail(*node.streams)
    assert node.contacts.get("pruned", "stream") is None
