"""A force-leave stays done, whichever peers have missed the member's restart before it, or hear of that late."""

import os
from random import Random

import pytest

from moot.gossip.config import LAN, LOCAL, WAN
from moot.gossip.faults.model import LinkFault, MessageKind
from moot.gossip.sim import VirtualPool

SEEDS = range(int(os.environ.get("MOOT_CASES", "30")))


def hindrance(rng: Random, peer: str) -> LinkFault:
    """A fault that makes a peer miss a restart, or only its intent, or hear of it late."""
    to = frozenset({peer})
    return rng.choice(
        [
            LinkFault(to=to, loss=1.0),
            LinkFault(to=to, drops=MessageKind.JOIN_INTENT),
            LinkFault(to=to, delay=rng.uniform(0.1, 3), transport="packet"),
        ]
    )


def restarted(rng: Random) -> tuple[VirtualPool, str]:
    """A pool in which one member has just restarted, and that member's name."""
    swim = rng.choice([LOCAL, LAN, WAN])
    pool = VirtualPool(rng.randint(3, 6), seed=rng.getrandbits(32), swim=swim, snapshots=rng.random() < 0.5)
    pool.boot_cold()
    pool.run_for(rng.uniform(5, 30))
    member, contact, *others = rng.sample(pool.names, len(pool.names))
    if rng.random() < 0.5:  # the pool's Lamport clock has advanced
        pool.join(rng.choice([member, *others]), [contact])
        pool.run_for(5)
    for peer in rng.sample(others, rng.randint(1, len(others))):
        pool.faults.links[peer] = hindrance(rng, peer)
    if rng.random() < 0.3:  # those peers also miss another intent
        pool.join(contact, [member])
        pool.run_for(rng.uniform(0, 10))
    pool.restart(member, [contact])
    pool.run_for(rng.uniform(0.1, 10) * swim.gossip_interval)
    return pool, member


@pytest.mark.slow
@pytest.mark.parametrize("seed", SEEDS)
def test_a_force_leave_removes_a_restarted_member_unless_it_still_runs(seed: int) -> None:
    rng = Random(seed)
    pool, member = restarted(rng)
    operator = rng.choice(sorted(pool.faults.links if rng.random() < 0.8 else pool.hosts.keys() - {member}))
    is_dead, prune = rng.random() < 0.75, rng.random() < 0.3
    if is_dead:
        pool.crash(member, host_down=rng.random() < 0.75)
    pool.faults.links.clear()
    pool.run_for(rng.choice([0, 0, 0.5, 5]))
    pool.serf(operator).force_leave(pool.now, member, prune)
    pool.run_for(rng.uniform(0, 3))
    pool.serf(operator).swim.push_pulls.begin(rng.randint(0, 2))  # as a periodic one may do at any time
    pool.run_for(12 * pool.settings[member].swim.push_pull_interval)
    expected = "alive" if not is_dead else None if prune else "left"
    assert {host.status_of(member) for host in pool.hosts.values()} == {expected}
