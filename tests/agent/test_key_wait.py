"""In a simulated pool, a new key waits until no peer gossips to a removed member, and no longer."""

from types import SimpleNamespace
from typing import cast

import pytest

from moot.agent.keyring import key_wait
from moot.gossip.config import LAN
from moot.gossip.messages.serf import KeyOperation
from moot.gossip.net.node import Node
from moot.gossip.sim.cluster import VirtualPool
from moot.http.schema import KeyWait

pytestmark = pytest.mark.slow
OLD, NEW = bytes(16), bytes(range(16))
AGENT = "n00"


def started(seed: int = 0) -> VirtualPool:
    pool = VirtualPool(15, seed=seed, swim=LAN, keys=[OLD])
    pool.boot_converged()
    pool.run_for(5)
    return pool


def wait_of(pool: VirtualPool) -> KeyWait | None:
    serf = pool.serf(AGENT)
    settings = SimpleNamespace(swim=LAN)
    node = SimpleNamespace(settings=settings, serf=serf, call=lambda read: read(pool.now), members=serf.members)
    return key_wait(cast(Node, node))


def until_listed(pool: VirtualPool, name: str, status: str) -> None:
    pool.run_until(lambda: pool.view(AGENT).get(name) == status, 900, step=0.5)


def hang(pool: VirtualPool, *names: str) -> None:
    for name in names:
        pool.pause(name)
    for name in names:
        until_listed(pool, name, "failed")


@pytest.mark.parametrize("seed", range(6))
@pytest.mark.parametrize("hangs_first", [False, True])
def test_a_peer_that_returns_does_not_pass_the_key_to_a_removed_member(hangs_first: bool, seed: int) -> None:
    pool = started(seed)
    *_, peer, removed = pool.names
    if hangs_first:  # gossip to the peer ends, so that the news does not wait in its socket
        hang(pool, peer)
        pool.run_for(60)
    hang(pool, removed, peer)
    pool.force_leave(AGENT, removed)
    pool.run_for(45)
    pool.resume(peer)
    until_listed(pool, peer, "alive")
    wait = wait_of(pool)
    assert wait is not None
    pool.run_until(lambda: wait_of(pool) is None, wait.limit, step=0.5)
    pool.finish(AGENT, pool.serf(AGENT).sent_queries.key_operation(pool.now, KeyOperation.INSTALL, NEW))
    pool.run_for(3)
    for name in pool.names[:-1]:  # so that only what it has already received counts
        pool.crash(name)
    pool.resume(removed)
    pool.run_for(1)
    assert NEW in pool.keyrings[peer].keys
    assert NEW not in pool.keyrings[removed].keys


def test_a_rolling_restart_does_not_renew_an_earlier_death() -> None:
    pool = started()
    hang(pool, "n14")
    pool.force_leave(AGENT, "n14")
    pool.run_for(70)
    for name in ("n01", "n02"):
        pool.crash(name)
        until_listed(pool, name, "failed")
        pool.restart(name, [AGENT])
        until_listed(pool, name, "alive")
        assert wait_of(pool) is None


def test_a_return_does_not_prolong_the_wait_for_a_later_death() -> None:
    pool = started()
    hang(pool, "n01")
    pool.resume("n01")
    until_listed(pool, "n01", "alive")
    hang(pool, "n02")
    wait = wait_of(pool)
    assert wait is not None
    assert wait.dead == ["n02"]
    assert wait.seconds <= LAN.gossip_to_the_dead_time + 2 * LAN.probe_interval


def test_a_return_during_the_wait_leaves_time_for_it_to_end() -> None:
    pool = started()
    hang(pool, "n01", "n02")
    began = pool.now
    pool.run_for(20)
    pool.resume("n01")
    until_listed(pool, "n01", "alive")
    wait = wait_of(pool)
    assert wait is not None
    pool.run_until(lambda: wait_of(pool) is None, 900, step=0.5)
    assert pool.now - began < wait.limit
