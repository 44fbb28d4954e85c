"""`moot chaos` and `moot cluster` with a cluster of moot agents and real serf agents."""

import json
import signal
from collections.abc import Iterator
from pathlib import Path

import pytest

from moot.http.client.api import ApiClient
from moot.lab.cluster.client import Cluster
from moot.lab.language.errors import ClusterError
from tests.cli.commands import moot
from tests.support.agents import KEY, do, reach, run_cluster
from tests.support.processes import MOOT, Piped, until

pytestmark = [pytest.mark.slow, pytest.mark.live, pytest.mark.macos]


@pytest.fixture(scope="module")
def mixed(serf_binary: str, user_namespaces: None, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """Two moot agents and two real serf agents. Each test leaves all running and without faults."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("XDG_STATE_HOME", str(tmp_path_factory.mktemp("chaos")))
        with run_cluster(size=4, serf=2, pool="serf", keys=(KEY,)) as cluster:
            yield cluster


def is_healthy(cluster: Cluster) -> bool:
    status = cluster.status()
    return not status.faults and not status.busy and all(agent.state == "running" for agent in status.agents)


def test_a_partition_is_noticed_by_both_kinds_of_agents_and_healed(mixed: Cluster) -> None:
    assert moot("chaos", "partition", "3").stdout.startswith("faults: partition moot-3\n")
    assert "faults: partition moot-3" in moot("cluster", "status").stdout

    assert moot("cluster", "wait", "3 failed").returncode == 0
    views = mixed.status().views
    assert views["moot-1"]["moot-3"] == views["moot-4"]["moot-3"] == "failed"
    late = moot("cluster", "wait", "3 alive", "--timeout", "100ms")
    assert late.returncode == 1
    assert "moot-3 is running, and moot-1" in late.stderr
    assert "wait for `pools " in late.stderr
    do(mixed, "heal")
    assert moot("cluster", "wait", "agreed", "--timeout", "20s").returncode == 0


def test_processes_are_stopped_killed_and_leave(mixed: Cluster) -> None:
    assert do(mixed, "pause 2,4").faults == ["pause moot-2", "pause moot-4"]
    assert do(mixed, "slow 1 10ms").faults == ["slow moot-1 10ms", "pause moot-2", "pause moot-4"]
    with pytest.raises(ClusterError, match="moot-4 is a real serf agent, which `clock` cannot affect"):
        do(mixed, "clock 4 +5s")
    assert do(mixed, "clear").faults == []
    assert json.loads(moot("chaos", "kill", "1,4", "--json").stdout)["undo"] == "start 1,4"
    reach(mixed, "1 failed")
    for operation, reason in (
        ("kill 4", "moot-4 is not running"),
        ("kill 9", "no member 9"),
        ("restart 2 via 9", "no member 9"),
    ):
        with pytest.raises(ClusterError, match=reason):
            do(mixed, operation)
    do(mixed, "start 1,4")
    reach(mixed, "agreed")
    # if serf's first join ends during a leave, its join intent overrides the leave, and it is listed as failed
    serf_log = Path(mixed.status().directory, "moot-4.log")
    until(lambda: "Join completed" in serf_log.read_text().rpartition("Starting Serf agent")[2], "serf's join")
    do(mixed, "leave 2,4")
    reach(mixed, "2,4 left")
    do(mixed, "start 2,4 fresh")
    reach(mixed, "agreed")


def test_a_flood_reaches_members_until_it_is_ended(mixed: Cluster) -> None:
    log = Path(mixed.status().directory) / "moot-2.log"
    assert do(mixed, "flood 1,2").faults == ["flood moot-1", "flood moot-2"]
    until(lambda: "the stream is not encrypted" in log.read_text(), "a refusal")
    assert do(mixed, "flood 1 off").faults == ["flood moot-2"]
    assert do(mixed, "clear").faults == []
    reach(mixed, "agreed")


@pytest.mark.usefixtures("own_state_folder")
@pytest.mark.parametrize(("label", "effective"), [("", "moot"), ("blue", "blue")])
def test_a_flood_carries_the_label_of_its_victim(label: str, effective: str) -> None:
    with run_cluster(size=1, label=label) as cluster:
        api = ApiClient(cluster.status().agents[0].url)
        assert api.agent().label == effective
        do(cluster, "flood 1")
        until(lambda: api.agent().counters["refutations"] > 0, "a forged message that the agent reads")


def test_random_faults_are_undone_at_the_end_and_on_ctrl_c(mixed: Cluster) -> None:
    options = ["--every", "1s", "--faults", "kill,pause,slow,cut", "--seed", "7"]
    done = moot("chaos", "random", "--for", "3s", *options)
    assert done.returncode == 0, done.stderr
    assert (
        len([line for line in done.stdout.splitlines() if line.split()[1] in ("kill", "pause", "slow", "cut")]) >= 3
    )
    assert is_healthy(mixed)
    for fault in ("kill", "pause", "leave"):
        with Piped(*MOOT, "chaos", "random", "--for", "300s", "--faults", fault, "--members", "2") as chaos:
            until(lambda: not is_healthy(mixed), "the first fault")
            assert chaos.finish(signal.SIGINT)[0] == 130
        assert is_healthy(mixed)
        reach(mixed, "agreed")


def test_logs_are_printed_by_member_and_followed(mixed: Cluster) -> None:
    lines = moot("cluster", "logs", "3-4", "-n", "2").stdout.splitlines()
    assert [line.split(":")[0] for line in lines] == ["moot-3"] * 2 + ["moot-4"] * 2
    assert moot("cluster", "logs", "9").returncode == 2
    with Piped(*MOOT, "cluster", "logs", "1", "-f", "-n", "1") as tail:
        assert tail.stdout.readline()
        do(mixed, "restart 1")
        assert any("moot agent started" in line for line in tail.stdout)
        assert tail.finish(signal.SIGINT)[0] == 130
    reach(mixed, "agreed")


def test_manual_operations_are_saved_as_scenario_and_history(mixed: Cluster, tmp_path: Path) -> None:
    do(mixed, "join 1 2")  # a disturbance, so that the scenario expects `convergence`
    do(mixed, "event deploy v8 by 2")
    scenario, history = tmp_path / "mine.toml", tmp_path / "mine.jsonl"
    for file in (scenario, history):
        assert moot("cluster", "save", str(file)).returncode == 0
    assert "event deploy v8 by moot-2" in scenario.read_text()
    assert moot("lab", "validate", str(scenario)).returncode == 0
    verdicts = moot("lab", "judge", str(history), "--scenario", str(scenario), "--verbose").stdout
    assert "convergence:" in verdicts
    assert "reached:" not in verdicts


def test_agents_that_are_added_after_a_key_rotation_get_the_new_key() -> None:
    with run_cluster(name="rotated", size=1, keys=(KEY,)) as cluster:
        assert moot("keys", "rotate", "--address", cluster.status().members[0].url).returncode == 0
        do(cluster, "add 1")
        reach(cluster, "agreed")


def test_a_clone_does_not_take_the_number_of_an_agent_that_is_added_later() -> None:
    with run_cluster(name="cloned", size=1) as cluster:
        do(cluster, "clone 1")
        do(cluster, "add 1 alone")
        assert do(cluster, "kill 2").agents == [cluster.status().agents[1].name] == ["cloned-2"]


def test_an_unknown_option_is_not_taken_for_a_member() -> None:
    assert "No such option" in moot("chaos", "partition", "1", "2", "--for", "5s").stderr


@pytest.mark.usefixtures("own_state_folder")
def test_a_restart_gives_a_lone_survivor_no_leader() -> None:
    with run_cluster(size=3) as cluster:
        snapshot = cluster.folder / "moot-1.snapshot"
        until(lambda: snapshot.read_text().count("alive: ") >= 3, "the snapshot")
        do(cluster, "kill 2,3")
        do(cluster, "restart 1")
        do(cluster, "restart 1")
        until(lambda: "no leader, because" in (cluster.folder / "moot-1.log").read_text(), "the warning")
        api = ApiClient(cluster.status().agents[0].url)
        assert api.get("/v1/status/leader", str, {"stale": ""}) == ""
        assert "has no quorum without moot-2.global, moot-3.global" in " ".join(moot("why").stdout.split())
        do(cluster, "start 2")
        until(lambda: api.get("/v1/status/leader", str, {"stale": ""}) != "", "a leader")
        do(cluster, "kill 2")
        do(cluster, "restart 1 fresh")
        assert api.get("/v1/status/leader", str, {"stale": ""})


def test_the_shell_prints_an_exact_undo_and_says_what_was_active(mixed: Cluster) -> None:
    moot("chaos", "slow", "1", "1ms")
    replacing = moot("chaos", "slow", "1,2", "2ms")
    assert replacing.stderr == "note: this replaces: `slow moot-1 1ms`\n"
    assert replacing.stdout.endswith("undo: moot chaos slow 1 1ms and slow 2 off\n")
    assert moot(*replacing.stdout.splitlines()[-1].split()[2:]).returncode == 0
    assert mixed.status().faults == ["slow moot-1 1ms"]

    repeated = moot("chaos", "slow", "1", "1ms")
    assert repeated.stderr == "note: already active: `slow moot-1 1ms`\n"
    assert repeated.stdout == "faults: slow moot-1 1ms\nrepair: moot chaos slow 1 off\n"
    missed = moot("chaos", "slow", "2", "off")
    assert missed.returncode == 0
    assert missed.stderr.startswith("warning: this ended nothing")
    assert "`slow moot-1 off`" in missed.stderr
    assert moot("chaos", "cut", "1", "and", "cut", "9").stdout.endswith("undo: moot chaos heal cut 1\n")
    do(mixed, "clear")


def test_the_shell_accepts_an_undo_that_begins_with_a_leave(mixed: Cluster) -> None:
    do(mixed, "leave 2")
    undo = json.loads(moot("chaos", "start", "2", "--json").stdout)["undo"]
    reach(mixed, "agreed")
    assert (undo, moot("chaos", *undo.split()).stdout.splitlines()[-1]) == ("leave 2", "undo: moot chaos start 2")
    do(mixed, "start 2")
    reach(mixed, "agreed")
