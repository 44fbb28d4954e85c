"""The lab polls real serf agents for their member lists, and sends requests to them."""

import os
import signal
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from moot.lab.history.records import Listing, Record
from moot.lab.interpreter.backend import ProcessState
from moot.lab.programs.serf.rpc import observe_members
from moot.testing import BlockingCluster, ClusterError
from tests.support.agents import run_cluster
from tests.support.processes import until


@pytest.mark.slow
@pytest.mark.live
@pytest.mark.usefixtures("serf_binary", "own_state_folder")
def test_a_list_that_hangs_is_a_gap(tmp_path: Path) -> None:
    records: list[Record] = []

    def readable() -> list[bool]:
        return [record.is_readable for record in records if isinstance(record, Listing)]

    with run_cluster(size=1, pool="serf", program="serf") as cluster, ThreadPoolExecutor(1) as thread:
        # The supervisor takes SIGSTOP for a pause, but this copy of the agent keeps saying that it runs.
        (agent,) = cluster.status().agents
        thread.submit(observe_members, agent, "", tmp_path / "keyring", records.append)
        try:
            until(lambda: bool(records), "the first list")
            os.kill(agent.pid, signal.SIGSTOP)
            until(lambda: readable()[-1:] == [False], "the gap")
            os.kill(agent.pid, signal.SIGCONT)
            until(lambda: readable()[-1:] == [True], "the end of the gap")
        finally:
            agent.state = ProcessState.ENDED


@pytest.mark.slow
@pytest.mark.live
@pytest.mark.usefixtures("serf_binary", "own_state_folder")
def test_requests_reach_a_real_agent() -> None:
    with BlockingCluster(2, program="serf", encrypt=True) as cluster:
        for action in ("install", "use"):
            cluster.do(f"key {action} second by 1")
        cluster.do("key list by 2")
        with pytest.raises(ClusterError):
            cluster.do("key remove second by 1")  # it is the primary key now
        cluster.do("query uptime by 1")
        cluster.do("kill 2")
        with pytest.raises(ClusterError):
            cluster.do("join 1 2")
        cluster.until("2 failed")
        cluster.do("prune 2 by 1")
        cluster.until("2 unlisted")


@pytest.mark.slow
@pytest.mark.live
@pytest.mark.usefixtures("serf_binary", "own_state_folder")
def test_the_lock_during_a_prune_is_no_gap() -> None:
    with BlockingCluster(2, program="serf") as cluster:
        ready_at = cluster.now
        cluster.do("kill 2")
        cluster.do("prune 2 by 1")
        cluster.until("2 unlisted")
        (sender,) = cluster.views()
        polls = (poll for poll in cluster.history().of(Listing) if poll.at > ready_at)
        assert not [poll for poll in polls if poll.agent == sender and not poll.is_readable]
