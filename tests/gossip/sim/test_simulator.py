"""The simulator itself: one seed gives one history; the event queue; the trace of messages."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from moot.gossip.address import Address
from moot.gossip.faults.model import Clock, LinkFault
from moot.gossip.messages.serf import LeaveIntent, UserEvent
from moot.gossip.messages.swim import Ack, Dead, IndirectPing, Ping, User
from moot.gossip.sim import VirtualPool
from moot.gossip.sim.event_queue import TICKS_PER_SECOND, EventQueue
from moot.gossip.sim.trace import Sent, describe
from tests.support.simulated import joined, settled


def history(seed: int, *, wire: bool = False, measure: bool = False) -> str:
    """The history of some minutes with faults of all kinds."""
    cluster = VirtualPool(12, seed=seed, wire=wire)
    if measure:
        cluster.network.traffic, cluster.network.trace = {}, list[Sent]().append
    cluster.boot_cold()
    cluster.run_for(5)
    faults = cluster.faults
    faults.links["packets"] = LinkFault(loss=0.1, duplicate=0.1, jitter=0.02)
    faults.links["order"] = LinkFault(reorder=0.2, reorder_delay=0.3)
    faults.slow["n02"] = 0.4
    faults.clocks = {"n07": Clock(7.0, 0.05), "n08": Clock(-3.0, -0.2)}
    cluster.run_for(20)
    cluster.crash("n03")
    faults.partition({"n00", "n01", "n02", "n04"})
    cluster.run_for(40)
    faults.clear()
    cluster.pause("n06")
    cluster.run_for(20)
    cluster.resume("n06")
    cluster.restart("n03", ["n00"])
    cluster.run_for(5)
    cluster.leave("n04")
    cluster.crash("n05")
    cluster.run_for(20)
    cluster.force_leave("n00", "n05", prune=True)
    cluster.run_for(40)
    for host in cluster.hosts.values():
        host.core.check_invariants()
    if measure:
        assert all(20 < sent.bytes / sent.messages < 400 for sent in (cluster.network.traffic or {}).values())
    return repr((cluster.history, cluster.queue.event_count))


@pytest.mark.slow
def test_a_seed_gives_the_same_history_with_objects_with_bytes_and_while_measuring() -> None:
    """The digests of the library's scenarios compare objects and bytes too, but with few faults of members."""
    expected = history(1)
    assert history(1, measure=True) == expected
    assert history(1, wire=True, measure=True) == expected
    assert history(2) != expected


def test_traffic_is_counted_for_each_sender() -> None:
    cluster = settled(2)
    cluster.network.traffic = {}
    cluster.network.send_packet(cluster.hosts["n0"], cluster.addresses["n1"], [Ack(1)], False)
    assert {name: sent.messages for name, sent in cluster.network.traffic.items()} == {"n0": 1}


def test_a_pool_without_serf_has_the_statuses_of_swim() -> None:
    host = joined(2, serf=None).hosts["n0"]
    assert (host.status_of("n1"), host.status_of("nobody")) == ("alive", None)


def test_a_force_leave_does_not_prune_by_default() -> None:
    cluster = settled(3)
    cluster.crash("n2")
    cluster.run_for(30.0)
    cluster.force_leave("n0", "n2")
    assert cluster.view("n0")["n2"] == "left"


# the event queue


@given(st.lists(st.floats(min_value=0.0, max_value=1000.0), max_size=50))
def test_calls_run_in_the_order_of_time_and_never_early(times: list[float]) -> None:
    queue = EventQueue()
    seen: list[tuple[float, float]] = []
    for when in times:
        queue.at(when, lambda due: seen.append((queue.now, due)), when)
    queue.run_until(1001.0)
    assert len(seen) == len(times) == queue.event_count
    assert all(when <= now < when + 2 / TICKS_PER_SECOND for now, when in seen)
    assert [now for now, _ in seen] == sorted(now for now, _ in seen)


def test_calls_at_the_same_time_run_in_the_order_of_insertion() -> None:
    queue = EventQueue()
    seen: list[str] = []
    queue.at(0.5, lambda: queue.after(0.0, seen.append, "third"))
    queue.at(0.5, seen.append, "first")
    queue.at(0.5, seen.append, "second")
    queue.run_until(0.5)
    assert seen == ["first", "second", "third"]


def test_time_ends_where_it_was_asked_to_and_does_not_go_back() -> None:
    queue = EventQueue()
    queue.run_until(1.23456789)
    queue.run_until(1.0)
    assert queue.now == 1.23456789
    seen: list[float] = []

    def again() -> None:
        seen.append(queue.now)
        if len(seen) < 10:
            queue.at(queue.now + 1e-12, again)

    queue.at(1.0, again)
    queue.run_until(1.23456789 + 20 / TICKS_PER_SECOND)
    assert len(seen) == 10
    assert seen[0] == pytest.approx(1.23456789, abs=2 / TICKS_PER_SECOND)


# the trace


def traced(*, wire: bool = False) -> list[Sent]:
    cluster = VirtualPool(4, seed=3, wire=wire)
    sent: list[Sent] = []
    cluster.network.trace = sent.append
    cluster.boot_cold()
    cluster.run_for(6)
    cluster.faults.links["loss"] = LinkFault(loss=0.3, duplicate=0.3, transport="packet")
    cluster.crash("n2")
    cluster.crash("n3", host_down=True)
    cluster.run_for(20)
    return sent


def test_the_trace_has_each_message_and_its_fate() -> None:
    trace = traced()
    assert {"", "lost", "refused", "host down"} <= {sent.failure for sent in trace}
    assert all(bool(sent.delays) == (sent.failure == "") for sent in trace)
    assert any(len(sent.delays) == 2 and str(sent).endswith("2 copies)") for sent in trace)
    assert any(sent.protocol == "tcp" and str(sent).startswith("PushPull") for sent in trace)
    assert [str(sent) for sent in trace] == [str(sent) for sent in traced(wire=True)]


def test_a_message_to_a_dead_member_behind_a_partition_is_lost_not_refused() -> None:
    cluster, trace = VirtualPool(2), list[Sent]()
    cluster.boot_converged()
    cluster.network.trace = trace.append
    cluster.faults.partition(["n1"])
    cluster.crash("n1")
    cluster.run_for(5)
    assert {(sent.protocol, sent.failure) for sent in trace} == {("udp", "lost"), ("tcp", "lost")}


def test_messages_are_described_by_kind_and_fields() -> None:
    relay = IndirectPing(4, Address(b"\x0a\0\0\1", 7946), "b", True)
    assert describe(Ping(3, "b")) == "Ping 3 b"
    assert describe(Ack(3, b"coordinate")) == "Ack 3"
    assert describe(relay) == "IndirectPing 4 target 10.0.0.1:7946 b nack"
    assert describe(Dead(0, "b", "a")) == "Dead b incarnation 0 by a"
    assert describe(User(LeaveIntent(7, "b"))) == "LeaveIntent ltime 7 b"
    assert describe(User(UserEvent(7, "deploy", b"v1"))) == "UserEvent ltime 7 deploy payload of 2 bytes"
