"""Prunes in whole pools: the member is removed everywhere, and returns if it is running."""

import pytest

from moot.gossip.config import LAN, LOCAL, SwimConfig
from moot.gossip.faults.model import LinkFault, MessageKind
from moot.gossip.sim.cluster import VirtualPool
from tests.support.simulated import failures, settled


def pruned(seed: int, swim: SwimConfig = LAN, *, missed_by: str = "") -> VirtualPool:
    """A pool in which n5 failed and was pruned, while one member was cut off."""
    cluster = settled(8, seed, swim)
    cluster.crash("n5", host_down=True)
    cluster.run_until(lambda: cluster.all_see({"n5": "failed"}), 120.0)
    if missed_by:
        cluster.faults.partition([missed_by])
    cluster.force_leave("n0", "n5", prune=True)
    return cluster


@pytest.mark.parametrize("away", [5.0, 400.0])
def test_a_member_that_missed_the_prune_receives_it_however_late(away: float) -> None:
    cluster = pruned(1, LOCAL, missed_by="n7")
    cluster.run_for(away)
    assert cluster.view("n7")["n5"] == "failed"
    cluster.faults.heal()
    cluster.run_until(lambda: cluster.converged() and cluster.all_see({"n5": None}), 300.0)
    cluster.run_for(60.0)
    assert cluster.all_see({"n5": None})


def test_a_running_member_that_was_pruned_while_it_was_cut_off_returns() -> None:
    cluster = settled(8, 1, LOCAL)
    cluster.faults.partition(["n7"])
    others = [name for name in cluster.hosts if name != "n7"]
    cluster.run_until(lambda: all(cluster.view(name).get("n7") == "failed" for name in others), 120.0)
    cluster.force_leave("n0", "n7", prune=True)
    cluster.run_for(300.0)
    assert not any("n7" in cluster.view(name) for name in others)
    cluster.faults.heal()
    assert cluster.run_until(cluster.converged, 120.0) < 60.0


def test_a_running_member_that_misses_its_prune_returns_and_never_fails() -> None:
    cluster = settled(3, 1)
    cluster.faults.links["intents"] = LinkFault(to=frozenset({"n2"}), drops=MessageKind.LEAVE_INTENT)
    cluster.force_leave("n0", "n2", prune=True)
    cluster.run_until(lambda: "n2" not in cluster.view("n0") | cluster.view("n1"), 10.0)
    cluster.run_for(60.0)  # its push/pulls show it that the others do not list it
    cluster.faults.clear()
    cluster.run_until(cluster.converged, 60.0)
    assert failures(cluster) == set()


def test_a_prune_arrives_although_its_sender_has_missed_intents() -> None:
    cluster = settled(3, 1)
    cluster.faults.partition(["n0"])
    for _ in range(20):
        cluster.finish("n2", cluster.join("n2", ["n1"]))
    cluster.crash("n2")
    cluster.run_until(lambda: cluster.view("n0")["n2"] == "failed", 60.0)
    assert cluster.serf("n0").stats().member_time == 1
    cluster.force_leave("n0", "n2", prune=True)
    cluster.faults.heal()
    cluster.run_until(lambda: cluster.all_see({"n2": None}), 90.0)


@pytest.mark.parametrize("prune", [False, True])
@pytest.mark.parametrize(
    "fault",
    [
        LinkFault(transport="stream", loss=1.0),
        LinkFault(transport="packet", loss=1.0),
        LinkFault(source=frozenset({"n0"}), to=frozenset({"n3"}), loss=1.0),
    ],
    ids=["tcp", "udp", "one link"],
)
def test_a_removed_member_returns_while_one_way_is_blocked(fault: LinkFault, prune: bool) -> None:
    cluster = settled(4, 1)
    cluster.crash("n3")
    cluster.run_until(lambda: cluster.all_see({"n3": "failed"}), 60.0)
    cluster.force_leave("n0", "n3", prune=prune)
    cluster.run_for(3.0)
    cluster.start("n3", ["n1"])
    cluster.run_until(lambda: "n0" in cluster.view("n3"), 1.0, step=0.0001)
    assert cluster.view("n0").get("n3") != "alive"
    cluster.faults.links["fault"] = fault
    cluster.run_until(lambda: cluster.all_see({"n3": "alive"}), 120.0)


def test_a_pruned_member_returns_at_another_address_within_seconds() -> None:
    cluster = pruned(1)
    cluster.assign_address("n5")
    cluster.start("n5", ["n0"])
    cluster.run_until(lambda: cluster.all_see({"n5": "alive"}), 5.0)
