"""Prunes in whole pools: the member is removed everywhere, and returns if it is running."""

import pytest

from moot.gossip.config import LAN, LOCAL, SwimConfig
from moot.gossip.serf.events import MemberEvent
from moot.gossip.serf.members import SerfMember
from moot.gossip.serf.membership import Membership
from moot.gossip.serf.rejoin import PruneRecovery
from moot.gossip.sim.cluster import VirtualPool
from tests.support.simulated import joined, settled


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


def behave_like_serf(patch: pytest.MonkeyPatch, *, but: str) -> None:
    """All members but one prune immediately, remember no prunes, and do not list a running member again."""
    remove, prune = Membership._remove_pruned, Membership._prune

    def remove_and_forget(self: Membership, now: float, member: SerfMember) -> None:
        remove(self, now, member)
        if self._name != but:
            self.pruned.pop(member.name, None)

    def prune_immediately(self: Membership, now: float, member: SerfMember) -> None:
        (prune if self._name == but else remove_and_forget)(self, now, member)

    patch.setattr(Membership, "_remove_pruned", remove_and_forget)
    patch.setattr(Membership, "_prune", prune_immediately)
    patch.setattr(Membership, "_relist", lambda self, name, ltime: False)


@pytest.mark.parametrize("recovers", [True, False])
def test_a_running_member_that_agents_like_serf_have_pruned_makes_them_list_it_again(
    recovers: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    behave_like_serf(monkeypatch, but="n3")
    if not recovers:
        monkeypatch.setattr(PruneRecovery, "check", lambda self, now, peer, reply: None)
    cluster = settled(5, 1)
    cluster.force_leave("n0", "n3", prune=True)
    cluster.run_for(7.0)
    assert not any("n3" in cluster.view(name) for name in cluster.hosts if name != "n3")
    cluster.run_for(75.0)  # it notices at its next push/pull
    assert cluster.converged() is recovers
    cluster.run_for(60.0)
    assert cluster.converged() is recovers
    last = max(at for at, _, event in cluster.events_of(MemberEvent) if event.member.name == "n3")
    assert last < cluster.now - 60.0


@pytest.mark.slow
def test_without_a_prune_no_member_announces_itself_again() -> None:
    cluster = joined(30, swim=LOCAL)
    cluster.faults.partition(cluster.names[:10])
    cluster.run_for(100.0)
    cluster.faults.heal()
    cluster.run_until(cluster.converged, 600.0)
    before = {name: cluster.serf(name).swim.me.incarnation for name in cluster.hosts}
    cluster.run_for(200.0)
    assert {name: cluster.serf(name).swim.me.incarnation for name in cluster.hosts} == before
