"""Simulated faults: slow members, wrong clocks, bad links, broken streams, full disks and floods."""

from unittest.mock import ANY, Mock

import pytest

from moot.gossip.config import WireConfig
from moot.gossip.faults.model import Clock, LinkFault
from moot.gossip.messages.serf import QueryParams
from moot.gossip.messages.swim import Ack
from moot.gossip.serf.events import QueryDone
from moot.gossip.sim.cluster import VirtualPool
from moot.gossip.sim.host import Disk
from moot.gossip.sim.trace import Sent
from moot.gossip.swim.events import JoinDone, PushPullFailed
from moot.gossip.wire.packet import PacketCodec
from moot.lab.history.records import Seen
from moot.lab.language.scenario import Scenario
from moot.lab.language.spec import ClusterSpec, build_spec
from moot.lab.runs.simulated import run_on
from moot.lab.session.simulated import SimulatedSession
from tests.support.simulated import do, failures, joined, settled

# members


def test_a_clock_may_run_fast_jump_forward_or_stand_still() -> None:
    cluster = settled()
    before = {name: cluster.serf(name).counters.probes for name in cluster.hosts}
    cluster.faults.clocks = {"n1": Clock(drift=1.0), "n2": Clock(offset=-10.0)}
    cluster.run_for(9.5)
    assert cluster.serf("n2").counters.probes <= before["n2"] + 1  # a monotonic clock does not go back
    cluster.run_for(90.5)
    probes = {name: cluster.serf(name).counters.probes - before[name] for name in cluster.hosts}
    assert 1.8 < probes["n1"] / probes["n0"] < 2.2
    cluster.serf("n0").sent_queries.send(cluster.now, QueryParams("load", timeout=60.0))
    cluster.run_for(1.0)
    cluster.faults.clocks["n0"] = Clock(offset=3600.0)
    cluster.run_for(0.1)
    assert cluster.events_of(QueryDone)
    cluster.run_for(60.0)
    cluster.run_until(cluster.converged, 60.0)


@pytest.mark.parametrize("full", [False, True])
def test_a_member_rejoins_from_its_snapshot_unless_its_disk_was_full(full: bool) -> None:
    cluster = joined(4, snapshots=True)
    if full:
        cluster.disks["n0"] = Disk()
        cluster.faults.disk_full.add("n0")
        cluster.restart("n0", ["n1"])
        cluster.run_until(cluster.converged, 60.0)
        cluster.restart("n0", [])
        assert (cluster.disks["n0"].content, set(cluster.view("n0"))) == (b"", {"n0"})
        cluster.faults.disk_full.remove("n0")
        cluster.run_until(cluster.converged, 120.0)
    cluster.restart("n0", [])
    cluster.run_until(cluster.converged, 60.0)


# links


def test_packets_and_streams_replace_each_other() -> None:
    for transport in ("packet", "stream"):
        cluster = settled()
        cluster.faults.links["cut"] = LinkFault(transport=transport, loss=1.0)
        cluster.run_for(120.0)
        reasons = {event.reason.rpartition(": ")[2] for _, _, event in cluster.events_of(PushPullFailed)}
        assert reasons == ({"i/o timeout"} if transport == "stream" else set())
        assert not failures(cluster)
        assert cluster.converged()


def test_a_packet_is_refused_if_its_receiver_crashes_while_it_travels() -> None:
    cluster, refused = settled(2), Mock()
    cluster.serf("n0").on_refused = refused
    cluster.network.send_packet(cluster.hosts["n0"], cluster.addresses["n1"], [Ack(1)], False)
    cluster.crash("n1")
    cluster.run_for(0.01)
    refused.assert_any_call(ANY, cluster.addresses["n1"], "packet")


@pytest.mark.parametrize("is_return_cut", [False, True])
def test_a_firewall_reports_a_rejected_packet_unless_the_way_back_is_cut(is_return_cut: bool) -> None:
    cluster, refused = settled(2), Mock()
    cluster.serf("n0").on_refused = refused
    cluster.faults.links["firewall"] = LinkFault(loss=1.0, rejects=True)
    if is_return_cut:
        cluster.faults.links["cut"] = LinkFault(to=frozenset({"n0"}), loss=1.0)
    cluster.network.send_packet(cluster.hosts["n0"], cluster.addresses["n1"], [Ack(1)], False)
    cluster.run_for(0.01)
    assert refused.called is not is_return_cut


@pytest.mark.parametrize("wire", [False, True])
@pytest.mark.parametrize("keys", [(), (bytes(16),)])
def test_an_mtu_drops_a_packet_by_its_real_size(keys: tuple[bytes, ...], wire: bool) -> None:
    cluster, sent = joined(2, keys=keys, wire=wire), list[Sent]()
    cluster.network.trace = sent.append
    host, messages = cluster.hosts["n0"], [Ack(1, bytes(200)), Ack(2)]
    size = 20 + 8 + len(PacketCodec(WireConfig(), host.keyring).encode(messages, True))
    for mtu in (size, size - 1):
        cluster.faults.links["tunnel"] = LinkFault(mtu=mtu)
        cluster.network.send_packet(host, cluster.addresses["n1"], messages, True)
    assert [packet.failure for packet in sent] == ["", "lost"]


def join(cluster: VirtualPool, wait: float) -> tuple[float, str | None]:
    """Let n0 join n1. Returns the seconds that it took, and the error."""
    began = cluster.now
    ticket = cluster.join("n0", ["n1"])
    cluster.run_for(wait)
    ((at, done),) = [(at, event) for at, _, event in cluster.events_of(JoinDone) if event.ticket == ticket]
    failure = done.results[0][1]
    return at - began, failure.detail if failure else None


def test_a_refused_connection_crosses_the_same_link() -> None:
    cluster = settled()
    cluster.faults.links["bad"] = LinkFault(transport="stream", delay=2.0)
    cluster.crash("n1")
    took, reason = join(cluster, 8.0)
    assert 4.0 < took < 4.1
    assert str(reason).endswith("connection refused")


@pytest.mark.parametrize("has_crashed", [False, True])
def test_a_firewall_refuses_a_new_connection(has_crashed: bool) -> None:
    cluster = settled(2)
    cluster.faults.links["firewall"] = LinkFault(loss=1.0, rejects=True)
    if has_crashed:
        cluster.crash("n1", host_down=True)
    took, reason = join(cluster, 1.0)
    assert took < 0.01
    assert str(reason).endswith("connection refused")


def test_an_established_stream_survives_a_firewall_that_rejects_its_data() -> None:
    cluster = settled(2)
    cluster.faults.slow["n1"] = 1.0  # it replies while the firewall is up
    cluster.queue.after(0.5, cluster.faults.links.update, {"firewall": LinkFault(loss=1.0, rejects=True)})
    cluster.queue.after(2.0, cluster.faults.heal)
    took, reason = join(cluster, 5.0)
    assert took > 2.0
    assert reason is None


@pytest.mark.parametrize(("host_down", "error"), [(False, "connection reset by peer"), (True, "i/o timeout")])
def test_a_stream_ends_with_the_process_and_times_out_if_the_host_is_down(host_down: bool, error: str) -> None:
    cluster = settled(2)
    cluster.faults.slow["n1"] = 5.0  # it has received the request, and would answer later
    cluster.queue.after(1.0, lambda: cluster.crash("n1", host_down=host_down))
    took, reason = join(cluster, 30.0)
    assert error in str(reason)
    assert (took < 1.1) is not host_down


@pytest.mark.parametrize(("seconds", "joins"), [(3.0, True), (30.0, False)])
def test_a_stream_survives_a_short_partition(seconds: float, joins: bool) -> None:
    cluster = settled(2)
    cluster.faults.partition(["n0"], ["n1"])
    cluster.queue.after(seconds, cluster.faults.heal)
    assert (join(cluster, seconds + 5.0)[1] is None) is joins


# operations of the lab


def played(cluster: ClusterSpec, *operations: str, after: float = 0.0, settle: float = 0.0) -> SimulatedSession:
    """A run with these operations, `after` seconds apart."""
    steps = tuple(do(operation, after=after) for operation in operations)
    lab = SimulatedSession(cluster, seed=0)
    run_on(lab, Scenario(name="test", cluster=cluster, steps=steps, settle=settle))
    return lab


def test_a_member_that_leaves_records_it_first() -> None:
    cluster = build_spec(size=3, snapshots=True)
    lab = played(cluster, "leave 2", "kill 2", after=0.05)
    assert lab.simulator.cluster.disks["moot-2"].content.endswith(b"\nleave\n")


@pytest.mark.parametrize(
    ("cluster", "operations", "arrives"),
    [
        (build_spec(size=2), ("flood 1",), True),
        (build_spec(size=2), ("loss 100%", "flood 1"), False),
        (build_spec(size=2), ("partition 1 2", "flood 1"), False),
        (build_spec(size=2, islands=(("1-2",),), labels=("east",)), ("flood 1",), True),
    ],
    ids=["open", "loss", "partition", "label"],
)
def test_a_flood_reaches_the_members_that_its_packets_reach(
    cluster: ClusterSpec, operations: tuple[str, ...], arrives: bool
) -> None:
    seen = played(cluster, *operations, settle=10.0).history().of(Seen)
    assert any(record.subject.startswith("ghost") for record in seen) is arrives


def test_the_members_of_a_nomad_pool_have_its_default_label_unless_they_have_another() -> None:
    cluster = build_spec(size=2, pool="nomad", islands=(("1",),), labels=("east",))
    assert [host.label for host in played(cluster).simulator.cluster.hosts.values()] == [b"east", b"moot"]
