import sys
from pathlib import Path

import pytest

from moot.testing import BlockingCluster, CheckFailed, Command, NoLiveRemoval

REAPER = (sys.executable, Path(__file__).with_name("reaper.py"))
pytestmark = pytest.mark.moot(4, network="namespaces")


def test_the_careful_reaper_removes_only_the_dead(moot_cluster: BlockingCluster) -> None:
    moot_cluster.do("kill 3")
    moot_cluster.until("3 failed")
    moot_cluster.exec(1, *REAPER).check_returncode()
    moot_cluster.until("3 left")
    moot_cluster.check(NoLiveRemoval())


@pytest.mark.parametrize("partition", ["partition 1", "partition 1,2"])
def test_the_careful_reaper_removes_nothing_on_any_side(moot_cluster: BlockingCluster, partition: str) -> None:
    with moot_cluster.fault(partition):
        moot_cluster.until("pools 2")
        for member in (1, 2, 3, 4):
            moot_cluster.exec(member, *REAPER).check_returncode()
    moot_cluster.check(NoLiveRemoval())
    assert not any(command.is_direct for command in moot_cluster.history().of(Command))


def test_the_careful_reaper_leaves_a_dark_host_alone(moot_cluster: BlockingCluster) -> None:
    moot_cluster.do("cut 3 and kill 3")
    moot_cluster.until("3 failed")
    moot_cluster.exec(1, *REAPER).check_returncode()
    assert not any(command.is_direct for command in moot_cluster.history().of(Command))


def test_the_naive_reaper_removes_the_majority(moot_cluster: BlockingCluster) -> None:
    with moot_cluster.fault("partition 1"):
        moot_cluster.until("pools 2")
        moot_cluster.exec(1, *REAPER, "--naive").check_returncode()
    with pytest.raises(CheckFailed, match="running, but cut off from moot-1"):
        moot_cluster.check(NoLiveRemoval())
