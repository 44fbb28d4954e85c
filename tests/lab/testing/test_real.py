"""`moot.testing` with real agents: the examples of its page run, and failures say what is wrong."""

import json
import re
import subprocess
import sys
from collections.abc import Iterator
from importlib.metadata import entry_points
from pathlib import Path

import pytest
import trio
import yaml

import moot
from moot.testing import AsyncCluster, BlockingCluster, ClusterError, ConfigError, NotReached
from tests.conftest import python_examples

pytestmark = [pytest.mark.slow, pytest.mark.live]
PAGE = Path(__file__).parents[3] / "docs" / "guides" / "testing.md"
JOB, _ = re.findall(r"^```yaml\n(.*?)^```$", PAGE.read_text(), re.MULTILINE | re.DOTALL)


@pytest.fixture(scope="module")
def three(tmp_path_factory: pytest.TempPathFactory) -> Iterator[BlockingCluster]:
    """Three agents. Each test leaves all running and without faults."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("XDG_STATE_HOME", str(tmp_path_factory.mktemp("testing")))
        with BlockingCluster(
            3, tags={"rack": "7"}, encrypt=True, region="eu", datacenter="fra", timeout=60
        ) as cluster:
            yield cluster


def test_the_examples_of_the_page_run_unchanged(tmp_path: Path) -> None:
    for number, example in enumerate(python_examples("docs/guides/testing.md"), start=1):
        (tmp_path / f"test_example_{number}.py").write_text(example)
    (tmp_path / "pytest.ini").write_text("[pytest]\nfilterwarnings = error\naddopts = --strict-markers\n")
    (job,) = yaml.safe_load(JOB)["jobs"].values()
    done = subprocess.run(
        job["steps"][-1]["run"], shell=True, cwd=tmp_path, capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, done.stdout
    assert "7 passed" in done.stdout  # the anyio test runs on both trio and asyncio


def test_the_plugin_is_found_and_costs_nothing_until_it_is_used() -> None:
    assert [point.value for point in entry_points(group="pytest11", name="moot")] == ["moot.lab.pytest_plugin"]
    code = "import sys, pytest, moot.lab.pytest_plugin; print([name for name in sys.modules if 'moot' in name])"
    assert (
        subprocess.check_output([sys.executable, "-c", code], text=True)
        == "['moot', 'moot.lab', 'moot.lab.testing', 'moot.lab.testing.watchers', 'moot.lab.pytest_plugin']\n"
    )


def test_agents_have_addresses_tags_and_logs(three: BlockingCluster) -> None:
    names = [agent.name for agent in three.agents]
    assert names == ["moot-1", "moot-2", "moot-3"]
    three.until(lambda views: views == dict.fromkeys(names, dict.fromkeys(names, "alive")))
    tags = three.client("moot-1.eu").self_()["member"]["Tags"]
    assert (tags["rack"], tags["region"], tags["dc"]) == ("7", "eu", "fra")
    assert "moot agent started" in three.log(3)


def test_a_timeout_names_the_obstacle(three: BlockingCluster) -> None:
    with pytest.raises(NotReached, match=r"(?s)`2.* left`\n  moot-2 is running, and .*\n  faults: none"):
        three.until("2 left", within=0.2)
    with pytest.raises(NotReached, match="the condition"):
        three.until(lambda views: len(views) == 4, within=0.2)
    assert three.until("agreed") < 60


async def test_the_traceback_ends_at_the_line_of_the_test(three: BlockingCluster) -> None:
    with pytest.raises(NotReached) as blocking:
        three.until("2 left", within=0.1)
    assert [entry.name for entry in blocking.traceback.filter(blocking)] == [
        "test_the_traceback_ends_at_the_line_of_the_test"
    ]


@pytest.mark.parametrize(
    ("operation", "error"), [("explode 1", ConfigError), ("kill 9", ClusterError), ("start 1", ClusterError)]
)
def test_an_invalid_operation_raises(three: BlockingCluster, operation: str, error: type[Exception]) -> None:
    with pytest.raises(error):
        three.do(operation)


async def test_an_async_test_may_be_cancelled(three: BlockingCluster) -> None:
    cluster = AsyncCluster.of(three)
    with trio.move_on_after(0.3) as scope:
        await cluster.until("2 left")
    assert scope.cancelled_caught
    await cluster.until("agreed")


async def test_a_cancelled_block_undoes_its_fault(three: BlockingCluster) -> None:
    cluster = AsyncCluster.of(three)
    async with cluster.fault("delay 1ms"):
        with trio.CancelScope() as scope:
            async with cluster.fault("delay 2ms"):
                scope.cancel()
                await trio.sleep_forever()
        assert three.cluster.status().faults == ["delay 1ms"]
    assert three.cluster.status().faults == []


async def test_faults_cannot_select_an_external_member(own_state_folder: Path) -> None:
    async with (
        AsyncCluster(1, pool="serf", timeout="1m") as cluster,
        moot.member("api-1", join=[cluster.blocking.agent(1).gossip]),
    ):
        await cluster.until("api-1 alive")
        with pytest.raises(ClusterError, match="api-1 was not started by this cluster"):
            await cluster.do("cut api-1")


def test_a_cancelled_start_leaves_nothing(own_state_folder: Path) -> None:
    async def start() -> None:
        with trio.move_on_after(0.2):
            async with AsyncCluster(3):
                await trio.sleep_forever()

    trio.run(start)
    assert list(own_state_folder.iterdir()) == []


FAILING_TESTS = """
import os, signal, pytest
from moot.lab import checker
from moot.testing import BlockingCluster, AsyncCluster

@pytest.mark.moot(1)
def test_fixture(moot_cluster):
    moot_cluster.do("event deploy")
    moot_cluster.until("1 failed", within=0)

def test_dead_cluster():
    with BlockingCluster(1) as cluster:
        os.kill(cluster.cluster.status().pid, signal.SIGKILL)
        cluster.sleep(60)

@pytest.mark.anyio
@pytest.mark.parametrize("anyio_backend", ["asyncio"])
async def test_async():
    async with AsyncCluster(1):
        pass
    pytest.fail("after the block")

def test_own_checker(moot_simulated_cluster):
    @checker
    def all_run(run, grace=0.0):
        return run.never(lambda state: state.paused and "one is paused", longer_than=grace)

    with moot_simulated_cluster.fault("pause 1"):
        moot_simulated_cluster.sleep("3s")
    moot_simulated_cluster.check(all_run, "1s")

@pytest.mark.moot(2, config="agent.hcl")
@pytest.mark.anyio
@pytest.mark.parametrize("anyio_backend", ["asyncio"])
async def test_that_passes(moot_async_cluster):
    os.kill(moot_async_cluster.blocking.agent(2).pid, signal.SIGKILL)
    await moot_async_cluster.until(lambda views: len(views) == 1, within="30s")

def test_plain(moot_async_cluster): ...
"""


def test_the_report_of_a_failed_test_has_the_operations_the_views_and_the_path_of_the_run(
    own_state_folder: Path, tmp_path: Path
) -> None:
    (tmp_path / "tests").mkdir()
    (tmp_path / "tests" / "agent.hcl").write_text('region = "eu"')
    (tmp_path / "tests" / "test_failing.py").write_text(FAILING_TESTS)
    command = [sys.executable, "-m", "pytest", "-q", "--basetemp=runs", "--junitxml=junit.xml", "tests"]
    report = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, check=False).stdout
    assert "4 failed, 1 passed, 1 warning, 1 error" in report
    assert re.search(r"UserWarning: at .* moot-2 .*(signal|SIGKILL)", report)
    assert "test_plain is not async, so it cannot await moot_async_cluster; use moot_cluster" in report
    runs = sorted(tmp_path.glob("runs/moot-run[0-9]"))
    assert len(runs) == report.count("\nFinal views:") == 4
    assert " s  event deploy by moot-1\nFinal views:\n  view of moot-1: moot-1 alive\n" in report
    assert "member joined" not in report
    reasons = ["waiting for `1 failed`", "Error: ", "after the block", "all_run: one is paused, for 3s (limit: 1s)"]
    for run, reason in zip(runs, reasons, strict=True):
        (page,) = run.glob("*.html")
        assert f"Report: {page}\n" in report
        assert f"Report: {page}" in (tmp_path / "junit.xml").read_text()
        assert "    pytest " in (run / "summary.md").read_text()
        headline = json.loads(page.with_suffix(".jsonl").read_text().splitlines()[0])["headline"]
        assert headline["summary"] == "Failed"
        assert reason in headline["details"]
        assert headline["violation"] is not None
        assert "simulator" in page.stem or "member joined" in (run / "logs" / page.stem / "moot-1.log").read_text()
    assert [folder.name for folder in own_state_folder.iterdir()] == ["testing"]  # the one that was killed


@pytest.mark.usefixtures("user_namespaces")
def test_commands_on_a_members_host_end_with_their_time_or_block():
    with BlockingCluster(1, network="namespaces") as cluster:
        done = cluster.exec(1, "sh", "-c", "hostname; exit 3")
        assert (done.returncode, done.stdout) == (3, "moot-1\n")
        with pytest.raises(subprocess.TimeoutExpired):
            cluster.exec(1, "sleep", "600", timeout="1s")
        with cluster.running(1, "sleep", "600") as daemon:
            assert daemon.poll() is None
        assert daemon.returncode < 0
        with pytest.raises(ClusterError, match="false has exited with code 1"), cluster.running(1, "false") as broken:
            broken.wait()
    with BlockingCluster(1) as cluster, pytest.raises(ClusterError, match="namespaces"):
        cluster.exec(1, "true")
