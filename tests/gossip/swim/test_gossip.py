"""The broadcast queue, gossip rounds, and the broadcasts of a leave and of new meta."""

import math
from collections import Counter
from collections.abc import Callable
from functools import partial

import pytest
from hypothesis import given
from hypothesis import strategies as st

from moot.common.errors import ConfigError
from moot.gossip.address import Address
from moot.gossip.config import LAN, WireConfig
from moot.gossip.messages.member import SwimStatus
from moot.gossip.messages.swim import Ack, Alive, Dead, IndirectPing, Ping, Suspect, User
from moot.gossip.swim.delegate import Delegate
from moot.gossip.swim.effects import Timer
from moot.gossip.swim.gossip import BroadcastQueue
from moot.gossip.wire.codec import size_of
from moot.gossip.wire.keyring import Keyring
from moot.gossip.wire.packet import CRC_SIZE, PacketCodec
from tests.support.swim import BroadcastFinished, SwimDriver, alive, member
from tests.support.vectors import load


def append_to[T](ended: list[T], message: T) -> Callable[[float], None]:
    return lambda _: ended.append(message)


def test_the_trace_of_the_real_queue_is_reproduced() -> None:
    queue: BroadcastQueue[str] = BroadcastQueue(0, lambda: 0)
    finished: list[str] = []
    for step in load("broadcast_queue")["operations"]:
        finished.clear()
        if step["op"] == "config":
            queue = BroadcastQueue(step["retransmit_mult"], partial(int, step["num_nodes"]))
            continue
        if step["op"] == "queue":
            text = step["msg"]
            queue.put(0.0, text, len(text), step["name"] or None, append_to(finished, text))
        else:
            assert queue.get_broadcasts(0.0, step["overhead"], step["limit"]) == step["result"], step
            assert len(queue) == step["remaining"], step
        assert finished == (step["finished"] or []), step


def test_pruning_drops_the_most_sent_first() -> None:
    queue: BroadcastQueue[str] = BroadcastQueue(4, lambda: 10)
    dropped: list[str] = []
    queue.put(0.0, "oldest", 3, done=lambda _: dropped.append("oldest"))
    queue.get_broadcasts(0.0, 2, 100)
    queue.put(0.0, "old", 3, done=lambda _: dropped.append("old"))
    queue.get_broadcasts(0.0, 2, 100)
    queue.put(0.0, "new", 3, done=lambda _: dropped.append("new"))
    assert queue.prune(0.0, 1) == 2
    assert dropped == ["oldest", "old"]


PUTS = st.tuples(st.sampled_from(["a", "b", "c", None]), st.integers(1, 40))


@pytest.mark.slow
@given(st.lists(PUTS | st.integers(0, 90), max_size=60), st.integers(1, 200))
def test_messages_end_once_and_within_the_limit(steps: list[tuple[str | None, int] | int], members: int) -> None:
    queue: BroadcastQueue[tuple[int, int]] = BroadcastQueue(2, lambda: members)
    sent: Counter[tuple[int, int]] = Counter()
    ended: list[tuple[int, int]] = []
    queued = 0
    limit = 2 * math.ceil(math.log10(members + 1))
    for step in steps:
        if isinstance(step, int):
            batch = queue.get_broadcasts(0.0, 3, step)
            assert len(set(batch)) == len(batch)
            assert sum(3 + size for _, size in batch) <= max(step, 0)
            sent.update(batch)
        else:
            name, size = step
            queued += 1
            message = (queued, size)
            queue.put(0.0, message, size, name, append_to(ended, message))
    assert all(count <= limit for count in sent.values())
    assert len(set(ended)) == len(ended)
    assert len(queue) + len(ended) == queued


def test_gossip_starts_immediately_and_stops_at_the_retransmit_limit(idle: SwimDriver) -> None:
    idle.alive("b", inc=2)
    idle.run(0.0)
    assert len(idle.sent(Alive)) == LAN.gossip_nodes
    idle.run(LAN.gossip_interval / 11)  # rounds are at least a tenth of the interval apart
    assert len(idle.sent(Alive)) == LAN.gossip_nodes
    idle.run(1.0)
    assert len(idle.sent(Alive)) == LAN.retransmit_mult
    assert not any(timer.kind is Timer.GOSSIP for timer in idle.timers)


@pytest.mark.parametrize(("gossip_nodes", "rounds"), [(2, 3), (3, 2)])
def test_each_round_of_a_broadcast_includes_another_of_the_nearest_successors(gossip_nodes: int, rounds: int) -> None:
    node = SwimDriver(*"bcdefghi", gossip_nodes=gossip_nodes, retransmit_mult=6)
    node.run(0.5, Timer.GOSSIP)
    successors = [node.swim.members.after("me", 1 + number) for number in range(rounds)]
    assert {packet.to for packet in node.packets[::gossip_nodes]} == {peer.address for peer in successors if peer}


def test_suspects_still_receive_gossip() -> None:
    node = SwimDriver(*"bcd")
    node.receive(*(Suspect(1, name, "x") for name in "bcd"))
    node.run(0.0)
    assert {packet.to for packet in node.packets} == {member(name).address for name in "bcd"}


def test_a_withdrawn_message_is_neither_gossiped_nor_copied(idle: SwimDriver) -> None:
    idle.alive("b", inc=2)
    idle.swim.gossip.withdraw(idle.now, "b")
    idle.run(2.0)
    assert idle.packets == []


def test_a_message_that_is_too_long_ends_at_once_and_still_replaces_the_older_one(idle: SwimDriver) -> None:
    ended: list[float] = []
    idle.alive("b", inc=2)
    idle.swim.gossip.broadcast(idle.now, Dead(2, "b", "x" * 1400), "b", ended.append)
    idle.run(0.0)
    assert (ended, idle.packets) == ([idle.now], [])


def test_constant_changes_cause_one_round_per_interval(idle: SwimDriver) -> None:
    for number in range(200):
        idle.receive(alive("b", 2 + number))
        idle.run(0.05)
    rounds = 10.0 / LAN.gossip_interval + LAN.gossip_burst
    assert len(idle.packets) <= (rounds + 1) * LAN.gossip_nodes


def test_full_packets_are_sent_at_the_pace_of_memberlist(idle: SwimDriver) -> None:
    idle.receive(*(alive(f"n{number}", meta=bytes(512)) for number in range(10)))  # two fill a packet
    idle.run(0.9)
    assert len(idle.packets) == 5 * 3  # a round every 0.2 s


def test_the_delegate_gets_the_room_that_membership_messages_leave() -> None:
    class Filler(Delegate):
        def get_broadcasts(self, now: float, overhead: int, limit: int, /) -> list[User]:
            return [User("filler", bytes(limit - overhead - 1))]  # the type takes one byte

    node = SwimDriver("b", delegate=Filler)
    node.run(0.0)
    (packet,) = node.packets
    assert list(map(type, packet.messages)) == [Alive, Alive, User]
    assert len(PacketCodec(WireConfig(), None).encode(packet.messages, packet.crc)) == 1232


@pytest.mark.parametrize(("after", "reached"), [(29.9, {member("dead").address}), (30.1, set())])
def test_dead_members_receive_gossip_for_a_while_and_left_members_none(after: float, reached: set[Address]) -> None:
    node = SwimDriver("dead", "left", probe_interval=1e6, push_pull_interval=1e6)
    node.receive(Dead(1, "dead", "x"), Dead(1, "left", "left"))
    node.run(after)
    node.packets.clear()
    node.receive(Suspect(1, "me", "x"))
    node.run(2.0)
    assert {packet.to for packet in node.packets} == reached


def test_packets_stay_within_their_budget() -> None:
    node = SwimDriver(packet_size_max=400, packet_overhead=29)
    node.receive(*(alive(f"n{number}") for number in range(50)))
    node.run(3.0)
    fullest = max(sum(2 + size_of(message) for message in packet.messages) for packet in node.packets)
    assert 400 - 2 - 29 - CRC_SIZE - 60 < fullest <= 400 - 2 - 29 - CRC_SIZE


def test_default_packets_fit_the_smallest_ipv6_path() -> None:
    codec = PacketCodec(WireConfig(label=b"moot"), Keyring([bytes(32)], lambda: bytes(12)))
    node = SwimDriver(packet_overhead=codec.overhead)
    node.receive(*(alive("n" * length) for length in range(1, 100)))
    node.run(10.0)
    headers = 40 + 8
    assert 1270 < headers + max(len(codec.encode(packet.messages, packet.crc)) for packet in node.packets) <= 1280


def test_a_message_above_the_packet_size_is_sent_alone() -> None:
    node, large = SwimDriver(*"bcdef", packet_size_max=512), alive("large", meta=bytes(512))
    node.receive(large)
    node.run(3.0)
    packets = [packet.messages for packet in node.packets if large in packet.messages]
    assert packets == [(large,)] * (LAN.retransmit_mult + 2)  # and the late copies


@pytest.mark.parametrize("gossip_nodes", [3, 0])
def test_a_ping_carries_broadcasts(gossip_nodes: int) -> None:
    node = SwimDriver("b", gossip_interval=60.0, gossip_nodes=gossip_nodes)
    node.run(1.1)
    packet = next(p for p in node.packets if isinstance(p.messages[0], Ping))
    assert any(isinstance(message, Alive) for message in packet.messages[1:])


def test_every_packet_has_a_checksum_unless_it_is_just_a_probe_or_the_peer_is_too_old() -> None:
    node, old = SwimDriver("b", "c"), member("old", versions=bytes((1, 4, 2, 2, 5, 4)))
    node.receive(Alive(old), Ping(1, "me"))
    for peer in (member("b"), old):
        node.swim.send_user(0.0, peer, User("response"))
    node.run(20.0)  # gossip, late copies, probes, suspicions and their reminders
    assert {packet.crc for packet in node.packets if packet.to == old.address} == {False}
    for packet in node.packets:
        is_just_probe = all(isinstance(message, Ping | IndirectPing | Ack) for message in packet.messages)
        assert packet.to == old.address or packet.crc is not is_just_probe


def test_a_ping_leaves_room_for_the_checksum() -> None:
    codec = PacketCodec(WireConfig(), None)
    sizes = []
    for length in range(40, 60):
        node = SwimDriver("b", gossip_nodes=0, gossip_interval=60.0, packet_size_max=300)
        node.swim.gossip.queue.prune(0.0, keep=0)
        node.receive(alive("n" * length, meta=bytes(160)))
        node.swim.gossip.piggyback(0.0, member("b"), Ping(1, "b"))
        sizes += [len(codec.encode(packet.messages, packet.crc)) for packet in node.packets]
    assert max(sizes) == 300


@pytest.mark.parametrize(("peers", "timeout", "seconds"), [("b", 5.0, 2.0), ("", 5.0, 0.0), ("b", 0.01, 0.02)])
def test_a_leave_ends_after_its_broadcast_or_its_timeout(peers: str, timeout: float, seconds: float) -> None:
    node = SwimDriver(*peers)
    node.receive(Suspect(4, "me", "x"))
    ticket = node.leave(timeout)
    assert (node.status("me"), node.take(BroadcastFinished)) == (SwimStatus.LEFT, [])
    assert node.swim.has_live_peers() is bool(peers)
    node.run(seconds)
    assert node.take(BroadcastFinished) == [BroadcastFinished(ticket, timeout < seconds)]
    assert set(node.sent(Dead)) == {(member(name).address, Dead(5, "me", "me")) for name in peers}


def test_long_meta_and_names_are_refused() -> None:
    with pytest.raises(ConfigError, match="512"):
        SwimDriver().set_meta(bytes(513))
    for me, error in ((member("me", meta=bytes(513)), "512"), (member("m" * 700), "too long")):
        with pytest.raises(ConfigError, match=error):
            SwimDriver(me=me)
    node = SwimDriver(me=member("m" * 500), packet_overhead=340)  # its leave fits, but not its meta
    with pytest.raises(ConfigError, match="too long"):
        node.set_meta(bytes(512))
