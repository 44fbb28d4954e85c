import sys
from pathlib import Path

import pytest

from moot.testing import BlockingCluster, CheckFailed, NoLiveRemoval

REAPER = (sys.executable, Path(__file__).with_name("reaper.py"))
pytestmark = pytest.mark.moot(4, network="namespaces")


def test_the_careful_reaper_removes_only_the_dead(moot_cluster: BlockingCluster) -> None:
    moot_cluster.do("kill 3")
    moot_cluster.until("3 failed")
    moot_cluster.exec(1, *REAPER).check_returncode()
    moot_cluster.until("3 left")
    with moot_cluster.fault("partition 1"):
        moot_cluster.until("pools 2")
        moot_cluster.exec(1, *REAPER).check_returncode()
    moot_cluster.check(NoLiveRemoval())


def test_the_naive_reaper_removes_the_majority(moot_cluster: BlockingCluster) -> None:
    with moot_cluster.fault("partition 1"):
        moot_cluster.until("pools 2")
        moot_cluster.exec(1, *REAPER, "--naive").check_returncode()
    with pytest.raises(CheckFailed, match="running, but cut off from moot-1"):
        moot_cluster.check(NoLiveRemoval())
