"""A `call` may change tags, so a verdict waits for the next polls. A workload of calls must hold up nothing."""

from pathlib import Path

import pytest
import trio

from moot.testing import AsyncCluster, BlockingCluster, CheckFailed, Convergence, Group
from tests.lab.programs.test_recipe_clusters import write_service
from tests.support.processes import TIMEOUT

pytestmark = [pytest.mark.slow, pytest.mark.live, pytest.mark.usefixtures("own_state_folder")]
RECIPE = """
command = "$python -S $here/service.py $name $host $http"
ports = { http = 8080 }
environment = { SHARED = "$here" }
poll_interval = "1s"
members = { http = "GET /members", path = "members", name = "id", status = "up", tags = "tags" }
values.leader = { run = "echo moot-1" }
values.state = { run = "echo ok" }
operations.read = { http = "GET /peers" }
operations.write = { http = "PUT /stored", body = "$argument" }
"""
LOAD_GENERATOR = """
command = "sleep 1000"
ready = { run = "true" }
operations.bench = { run = "sh -c 'touch $here/busy; while test -e $here/busy; do sleep 0.1; done'", timeout = "5m" }
"""


async def test_goals_and_checks_finish_during_a_workload(tmp_path: Path) -> None:
    async def keep_reading() -> None:
        while True:
            await cluster.do("call read by 1")
            await trio.sleep(0.05)

    cluster = AsyncCluster(3, program=write_service(tmp_path, RECIPE), network="loopback", timeout=TIMEOUT)
    async with cluster, trio.open_nursery() as workload:
        workload.start_soon(keep_reading)
        async with cluster.fault("kill 3"):
            for goal in ("3 failed", "agreed", "pools 1", "state=ok", "any state=ok", "leader"):
                await cluster.until(goal, TIMEOUT)
        for goal in ("3 alive", "agreed"):
            await cluster.until(goal, TIMEOUT)
        with trio.fail_after(2 * TIMEOUT):
            await cluster.check()
        workload.cancel_scope.cancel()


async def test_goals_do_not_wait_for_a_call_that_is_still_running(tmp_path: Path) -> None:
    (tmp_path / "load.toml").write_text(LOAD_GENERATOR)
    groups = [Group(name="moot", size=2), Group(name="load", size=1, program=str(tmp_path / "load.toml"))]
    async with AsyncCluster(group=groups, network="loopback") as cluster, trio.open_nursery() as workload:
        workload.start_soon(cluster.do, "call bench by load-1")
        await cluster.until(lambda _: (tmp_path / "busy").exists(), TIMEOUT)
        try:
            await cluster.until("agreed", TIMEOUT)
        finally:
            (tmp_path / "busy").unlink()


def test_a_check_notices_the_tags_that_the_last_call_has_changed(tmp_path: Path) -> None:
    recipe = write_service(tmp_path, RECIPE.replace('"1s"', '"3s"'))
    with BlockingCluster(2, program=recipe, network="loopback", timeout=TIMEOUT) as cluster:
        cluster.do("call write blue by 2")
        with pytest.raises(CheckFailed, match="moot-1 listed moot-2 with stale tags"):
            cluster.check(Convergence(within=8))


def test_a_check_does_not_wait_for_polls_if_no_list_has_tags(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("moot.lab.session.real.polling_delay", lambda _: pytest.fail("it waits for polls"))
    recipe = write_service(tmp_path, RECIPE.replace(', tags = "tags"', ""))
    with BlockingCluster(2, program=recipe, network="loopback", timeout=TIMEOUT) as cluster:
        cluster.do("call read by 1")
        cluster.check()
