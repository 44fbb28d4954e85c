"""The lab polls real serf agents for their member lists."""

import os
import signal
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from moot.lab.history.records import Listing, Record
from moot.lab.interpreter.backend import ProcessState
from moot.lab.programs.serf.rpc import observe_members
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
