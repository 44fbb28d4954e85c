"""Whole pools in virtual time: joins, gossip, failure detection and restarts. See also the scenario library."""

from dataclasses import replace
from functools import partial
from statistics import median

import pytest

from moot.gossip.config import LAN, LOCAL, SwimConfig
from moot.gossip.faults.model import LinkFault
from moot.gossip.messages.serf import JoinIntent
from moot.gossip.messages.swim import User
from moot.gossip.serf.events import MemberChange, MemberEvent, UserEventReceived
from moot.gossip.serf.lamport import JUMP_MAX
from moot.gossip.sim import VirtualPool
from moot.gossip.swim.events import CrashProven, MemberGone, MemberSuspected, Paused
from moot.gossip.wire.serf_codec import encode_serf
from tests.support.simulated import failures, joined, settled

# joins and gossip


@pytest.mark.slow
@pytest.mark.parametrize(("n", "spread", "seed"), [(100, 1.0, 1), (60, 0.2, 1), (99, 0.2, 3)])
def test_members_that_join_together_find_each_other_before_the_first_periodic_push_pull(
    n: int, spread: float, seed: int
) -> None:
    cluster = VirtualPool(n, seed=seed)
    cluster.boot_cold(spread=spread)
    cluster.run_until(cluster.converged, 5)


@pytest.mark.slow
def test_without_loss_each_message_reaches_all_members_promptly() -> None:
    cluster = settled(100)
    cluster.serf("n17").user_events.send(cluster.now, "hello")
    cluster.run_for(0.1)
    assert len(cluster.events_of(UserEventReceived)) == 100
    cluster = settled(60, 5, replace(LAN, retransmit_mult=1))
    for number in range(20):  # random peers alone would miss a member in one of seven cases
        cluster.serf(cluster.names[number]).user_events.send(cluster.now, f"e{number}")
        cluster.run_for(5)
    assert len(cluster.events_of(UserEventReceived)) == 20 * 60


@pytest.mark.parametrize("seed", range(3))
def test_members_join_and_leave_a_pool_whose_lamport_clocks_were_advanced_by_an_attacker(seed: int) -> None:
    cluster = joined(6, seed)
    cluster.crash("n5")
    for host in cluster.hosts.values():
        for leap in (1, 2):
            forged = JoinIntent(2**63 + leap * JUMP_MAX, "unknown")
            host.receive(host.core.on_packet, host.address, [User(forged, encode_serf(forged))])
    cluster.run_for(60.0)  # until gossip of the messages has ended, so that n5 does not receive them
    cluster.start("n5", ["n1"])
    cluster.run_until(cluster.converged, 60.0)
    assert cluster.serf("n5").clocks[0] > 2**63 + 2 * JUMP_MAX
    cluster.run_for(5.0)
    for name in ("n3", "n5"):
        cluster.leave(name)
        cluster.run_until(partial(cluster.all_see, {name: "left"}), 60.0)


# failures


@pytest.mark.slow
@pytest.mark.parametrize(("n", "wait", "seed"), [(5, 0, 6), (5, 3, 26), (20, 45, 6), (20, 3, 8)])
def test_a_member_that_left_and_returned_through_a_lossy_network_is_alive(n: int, wait: float, seed: int) -> None:
    # with Serf's rule about members that a peer lists as left, some members would list it as leaving
    cluster = VirtualPool(n, seed=seed)
    cluster.boot_cold()
    cluster.run_for(20)
    cluster.faults.links["loss"] = LinkFault(loss=0.3)
    last = cluster.names[-1]
    cluster.leave(last)
    cluster.run_for(wait)
    cluster.restart(last, [cluster.names[seed % (n - 1)]])
    cluster.run_for(150)
    assert cluster.all_see({last: "alive"})


@pytest.mark.parametrize("seed", range(5))
def test_a_member_that_only_some_peers_reject_does_not_fail(seed: int) -> None:
    cluster = settled(5, seed, LOCAL)
    cluster.faults.links["firewall"] = LinkFault(
        source=frozenset({"n0", "n1"}), to=frozenset({"n4"}), both_ways=True, loss=1.0, rejects=True
    )
    cluster.run_for(15)
    assert failures(cluster) == set()


# pauses


def pause(cluster: VirtualPool, names: set[str]) -> None:
    """Stop members. Their socket buffers are full, so that they lose all packets until they continue."""
    cluster.faults.links["full"] = LinkFault(to=frozenset(names), transport="packet", loss=1.0)
    for name in names:
        cluster.pause(name)


def resume(cluster: VirtualPool, names: set[str]) -> None:
    del cluster.faults.links["full"]
    for name in names:
        cluster.resume(name)


@pytest.mark.parametrize("swim", [LAN, LOCAL])
@pytest.mark.parametrize("seed", range(5))
def test_a_member_that_missed_its_own_failure_returns(swim: SwimConfig, seed: int) -> None:
    cluster = settled(3, seed, swim)
    cluster.run_for(3.0 * seed)
    pause(cluster, {"n1"})
    cluster.run_until(lambda: cluster.view("n0")["n1"] == cluster.view("n2")["n1"] == "failed", 60)
    cluster.run_for(5)
    resume(cluster, {"n1"})
    cluster.run_until(cluster.converged, 5)


@pytest.mark.slow
@pytest.mark.parametrize(("swim", "stopped", "running"), [(LAN, 8.0, 0.064), (LOCAL, 16.0, 0.064), (LOCAL, 8.0, 1.0)])
def test_members_that_pause_repeatedly_suspect_no_others(swim: SwimConfig, stopped: float, running: float) -> None:
    cluster = VirtualPool(64, seed=1, swim=swim, serf=None)
    cluster.boot_converged()
    cluster.run_for(3.0)
    slow = set(cluster.random("stopped").sample(cluster.names, 16))
    for _ in range(2):
        pause(cluster, slow)
        cluster.run_for(stopped)
        resume(cluster, slow)
        cluster.run_for(running)
    cluster.run_for(10.0)
    suspected = {event.member.name for _, _, event in cluster.events_of(MemberSuspected)}
    declared = {event.member.name for _, _, event in cluster.events_of(MemberGone)}
    assert suspected
    assert suspected | declared <= slow
    assert {name for _, name, _ in cluster.events_of(Paused)} == slow


# the simulator's own commands


def test_a_wait_ends_with_its_command_or_times_out_with_the_seed() -> None:
    cluster = VirtualPool(1, seed=77)
    cluster.boot_cold()
    cluster.run_for(1.0)
    cluster.force_leave("n0", "unknown")
    assert cluster.now < 2.0
    with pytest.raises(TimeoutError, match="seed 77"):
        cluster.run_until(lambda: False, 1)


@pytest.mark.parametrize("deaf", ["n0", "n3"], ids=["sender", "receiver"])
def test_an_event_outlasts_an_outage_of_a_second(deaf: str) -> None:
    cluster = settled(4)
    link = LinkFault(source=frozenset({deaf}), both_ways=True, loss=1.0)
    cluster.faults.links["outage"] = link
    cluster.serf("n0").user_events.send(cluster.now, "deploy")
    cluster.run_for(1.0)
    del cluster.faults.links["outage"]
    cluster.run_for(0.5)
    assert len(cluster.events_of(UserEventReceived)) == 4


def test_a_paused_member_keeps_its_name_although_it_has_failed() -> None:
    cluster = settled(4)
    cluster.pause("n3")
    cluster.add("n3~2", member="n3")
    cluster.start("n3~2", ["n0"])
    cluster.run_for(25.0)
    known = cluster.serf("n0").member("n3")
    assert known is not None
    assert (known.status.value, known.address) == ("failed", cluster.addresses["n3"])


# crashes that a host reports with "port unreachable"


def detection(cluster: VirtualPool, name: str, *, host_down: bool = False) -> tuple[float, float]:
    """Kill a member; seconds until the first and until all others see it as failed."""
    began = cluster.now
    cluster.crash(name, host_down=host_down)
    cluster.run_until(lambda: cluster.all_see({name: "failed"}), 90.0)
    times = [at - began for at, _, event in cluster.events_of(MemberEvent) if event.change is MemberChange.FAILED]
    return min(times), max(times)


def refuse(cluster: VirtualPool, name: str, victim: str) -> None:
    """Report to a member that nothing listens at the address of another one."""
    host = cluster.hosts[name]
    for transport in ("packet", "stream"):
        host.process(host.core.on_refused, cluster.addresses[victim], transport)


@pytest.mark.slow
def test_a_crash_is_known_everywhere_within_seconds_unless_the_host_is_down() -> None:
    firsts, lasts = zip(*(detection(settled(100, seed), "n50") for seed in range(5)), strict=True)
    assert 3.0 < median(firsts) < 5.0
    assert median(lasts) < 5.5
    cluster = settled(100)
    assert detection(cluster, "n50", host_down=True)[0] > 6.0
    assert cluster.events_of(CrashProven) == []
    assert cluster.events_of(MemberSuspected)
    assert detection(settled(30, swim=replace(LAN, crash_evidence="off")), "n05")[0] > 6.0


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(3))
def test_a_member_that_restarts_quickly_has_not_failed(seed: int) -> None:
    cluster = settled(30, seed)
    for _ in range(20):
        cluster.crash("n05")
        cluster.run_for(0.15)
        cluster.start("n05", ["n00"])
        cluster.run_for(3.0)
    assert [*cluster.events_of(CrashProven), *failures(cluster)] == []
    assert cluster.starts["n05"] == 21


def test_forged_reports_about_a_running_member_only_cause_probes() -> None:
    cluster = settled(5)
    for _ in range(200):
        for name in ("n0", "n1", "n2", "n4"):
            refuse(cluster, name, "n3")
        cluster.run_for(0.1)
    assert [*cluster.events_of(MemberSuspected), *cluster.events_of(CrashProven)] == []
    assert cluster.converged()


def test_only_members_that_can_reach_the_host_learn_of_a_crash() -> None:
    cluster = settled(6)
    cluster.faults.partition(["n0", "n1", "n2"], ["n3", "n4", "n5"])
    cluster.crash("n5")
    cluster.run_for(3.0)
    assert {name for _, name, _ in cluster.events_of(CrashProven)} <= {"n3", "n4"}


def grown(size: int, seed: int) -> VirtualPool:
    pool = VirtualPool(size, seed=seed)
    for name in pool.names:
        pool.start(name, [] if name == "n0" else ["n0"])
        pool.run_for(0.3)
    return pool


def test_a_pool_grows_without_join_intents() -> None:
    pool = grown(5, seed=1)
    assert pool.all_see(dict.fromkeys(pool.names, "alive"))
    assert {pool.serf(name).membership.clock.time for name in pool.names} == {1}


@pytest.mark.parametrize("seed", range(3))
def test_a_restart_through_a_peer_that_has_missed_the_force_leave_overrules_it_at_once(seed: int) -> None:
    pool = grown(5, seed)
    pool.run_for(10)
    pool.crash("n2", host_down=True)
    pool.faults.partition(["n0"])
    pool.force_leave("n0", "n2")
    pool.run_for(1.5)
    pool.faults.heal()
    pool.start("n2", ["n1"])
    assert pool.run_until(lambda: pool.all_see({"n2": "alive"}), 60) < 3
