"""The services in `examples` that use `moot.member`, started from their recipes."""

import subprocess
import sys
from pathlib import Path

import pytest

from moot.testing import BlockingCluster
from tests.conftest import require_tool
from tests.support.processes import MOOT, TIMEOUT, until

pytestmark = [pytest.mark.slow, pytest.mark.live, pytest.mark.usefixtures("own_state_folder")]
needs_namespaces = pytest.mark.usefixtures("user_namespaces")
EXAMPLES = Path(__file__).parents[3] / "examples"


def recipe(name: str) -> Path:
    return EXAMPLES / name / f"{name}.toml"


def request(cluster: BlockingCluster, member: int, path: str, put: str | None = None) -> str:
    """The body of a response, after redirects."""
    options = [] if put is None else ["--request", "PUT", "--data", put]
    url = f"{cluster.agent(member).url}{path}"
    command = [require_tool("curl", "Debian's package curl"), "--silent", "--location", "--noproxy", "*"]
    return subprocess.check_output([*command, *options, url], text=True, timeout=TIMEOUT)


def until_all_get(cluster: BlockingCluster, members: list[int], path: str, body: str) -> None:
    until(lambda: all(request(cluster, member, path) == body for member in members), f"{path} returns {body}")


def until_workers_respond(cluster: BlockingCluster, via: int, expected: list[str], *, is_in_namespace: bool) -> None:
    command = [sys.executable, f"{EXAMPLES}/workers/workers.py", "ask", "--host", cluster.agent(via).host]
    if is_in_namespace:
        command = [*MOOT, "cluster", "exec", "--name", cluster.cluster.name, str(via), "--", *command]

    def ask() -> bool:
        done = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT, check=False)
        return done.returncode == 0 and [line.partition(":")[0] for line in done.stdout.splitlines()] == expected

    until(ask, f"responses from {expected}")


def test_any_shard_leads_to_the_owner_of_a_key() -> None:
    with BlockingCluster(2, program=recipe("shards"), network="loopback", timeout=TIMEOUT) as cluster:
        assert request(cluster, 2, "/keys/sky", put="blue") == '{"owner":"moot-1"}'
        until_all_get(cluster, [1, 2], "/keys/sky", "blue")


@needs_namespaces
def test_a_member_needs_no_bind_address_in_the_lab(tmp_path: Path) -> None:
    (tmp_path / "service.py").write_text(
        "import json, pathlib, sys, time, moot\n"
        "with moot.member(sys.argv[1], join=sys.argv[2:]) as me:\n"
        "    while True:\n"
        "        pathlib.Path('list').write_text(json.dumps([member.name for member in me.members()]))\n"
        "        time.sleep(0.1)\n"
    )
    (tmp_path / "service.toml").write_text(
        'command = "$python $here/service.py $name $peer"\nports.gossip = 7946\nmembers.run = "cat list"'
    )
    with BlockingCluster(2, program=tmp_path / "service.toml", timeout=TIMEOUT) as cluster:
        assert cluster.views()["moot-1"]["moot-2"] == "alive"


def test_a_write_invalidates_the_other_cache() -> None:
    with BlockingCluster(2, program=recipe("cache"), network="loopback", timeout=TIMEOUT) as cluster:
        for colour in ("blue", "grey"):
            cluster.do(f"call write {colour} by 1")
            until_all_get(cluster, [1, 2], "/keys/sky", colour)


def test_a_query_reaches_all_workers() -> None:
    with BlockingCluster(2, program=recipe("workers"), network="loopback", timeout=TIMEOUT) as cluster:
        until_workers_respond(cluster, 1, ["moot-1", "moot-2"], is_in_namespace=False)


@needs_namespaces
def test_keys_move_when_their_shard_crashes_and_return_with_it() -> None:
    with BlockingCluster(3, program=recipe("shards"), timeout=TIMEOUT) as cluster:
        cluster.do("kill 1")
        until_all_get(cluster, [2, 3], "/owner/sky", '{"owner":"moot-2"}')
        cluster.do("start 1")
        until_all_get(cluster, [1, 2, 3], "/owner/sky", '{"owner":"moot-1"}')
        cluster.do("leave 3")
        cluster.until("3 left")


@needs_namespaces
def test_a_cache_that_was_cut_off_catches_up() -> None:
    with BlockingCluster(3, program=recipe("cache"), timeout=TIMEOUT) as cluster:
        cluster.do("call write blue by 1")
        until_all_get(cluster, [1, 2, 3], "/keys/sky", "blue")
        cluster.do("partition 1,2 3")
        cluster.until("pools 2", within=TIMEOUT)
        cluster.do("call write grey by 1")
        until_all_get(cluster, [1, 2], "/keys/sky", "grey")
        cluster.do("heal")
        until_all_get(cluster, [3], "/keys/sky", "grey")
        cluster.until("agreed", within=TIMEOUT)
        cluster.do("leave 3")
        cluster.until("3 left")


@needs_namespaces
def test_a_query_reaches_the_workers_that_still_run() -> None:
    with BlockingCluster(4, program=recipe("workers"), timeout=TIMEOUT) as cluster:
        cluster.do("kill 1")
        cluster.do("leave 4")
        until_workers_respond(cluster, 2, ["moot-2", "moot-3"], is_in_namespace=True)
        cluster.until("1 failed")
        cluster.until("4 left")
