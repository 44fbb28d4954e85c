"""A new key reaches every member that may stay in the pool, and none that was removed."""

import pytest

from moot.gossip.messages.serf import KeyOperation, QueryParams
from moot.gossip.serf.events import KeyReport, KeysDone, QueryReceived
from moot.gossip.sim import VirtualPool

SEEDS = (1, 2, 3)
OLD, NEW = bytes(32), bytes(range(32))


def encrypted(seed: int) -> VirtualPool:
    pool = VirtualPool(3, seed=seed, keys=[OLD])
    pool.boot_converged()
    pool.run_for(3)
    return pool


def change(pool: VirtualPool, operation: KeyOperation) -> KeyReport:
    done = pool.finish("n0", pool.serf("n0").sent_queries.key_operation(pool.now, operation, NEW))
    assert isinstance(done, KeysDone)
    return done.report


def wait_until_failed(pool: VirtualPool) -> None:
    pool.run_until(lambda: pool.view("n0")["n2"] == pool.view("n1")["n2"] == "failed", 60)


@pytest.mark.parametrize("prune", [False, True])
@pytest.mark.parametrize("has_failed", [False, True])
@pytest.mark.parametrize("seed", SEEDS)
def test_a_hung_member_that_was_forced_out_gets_no_key(seed: int, has_failed: bool, prune: bool) -> None:
    pool = encrypted(seed)
    pool.pause("n2")
    if has_failed:
        wait_until_failed(pool)
    pool.force_leave("n0", "n2", prune=prune)
    for operation in (KeyOperation.INSTALL, KeyOperation.USE):
        assert change(pool, operation).answers.keys() == {"n0", "n1"}
    pool.run_for(3)  # for the late copies
    pool.resume("n2")
    pool.run_for(10)
    assert NEW not in pool.keyrings["n2"].keys


@pytest.mark.parametrize("seed", SEEDS)
def test_a_failed_member_still_gets_queries_and_keys(seed: int) -> None:
    pool = encrypted(seed)
    pool.pause("n2")
    wait_until_failed(pool)
    pool.serf("n0").sent_queries.send(pool.now, QueryParams("reload"))
    change(pool, KeyOperation.INSTALL)
    pool.run_for(2)
    pool.resume("n2")
    pool.run_for(10)
    assert NEW in pool.keyrings["n2"].keys
    assert "n2" in [name for _, name, _ in pool.events_of(QueryReceived)]


@pytest.mark.parametrize("delay", [0, 0.01, 0.1])
def test_a_member_that_leaves_meanwhile_does_not_fail_the_operation(delay: float) -> None:
    pool = encrypted(1)
    pool.begin_leave("n2")
    pool.run_for(delay)
    assert change(pool, KeyOperation.INSTALL).error == ""


def test_a_member_that_crashes_meanwhile_fails_the_operation() -> None:
    pool = encrypted(1)
    pool.crash("n2")
    assert change(pool, KeyOperation.INSTALL).silent == ("n2",)
