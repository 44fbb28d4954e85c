"""Scenarios on real agents: the verdicts are those of the simulator, and no agent is left."""

import json
import os
import signal
import time
from pathlib import Path

import pytest

from moot.lab.checks.results import Trial
from moot.lab.cluster.client import find
from moot.lab.cluster.discovery import running_clusters
from moot.lab.history.history import History
from moot.lab.history.records import EventDelivered, HttpProbe, KeyState, Life, Sample, Seen
from moot.lab.runs import real as lab
from moot.lab.runs.library import history_of
from moot.lab.runs.scenario_file import load
from tests.cli.commands import moot
from tests.support.agents import do, run_cluster
from tests.support.processes import MOOT, Piped, is_running, until

pytestmark = [pytest.mark.slow, pytest.mark.live, pytest.mark.usefixtures("own_state_folder")]
QUICK = """
name = "quick"
[cluster]
size = 4
keys = ["first"]
snapshots = true
[cluster.settings]
suspicion_mult = 2
push_pull_interval = "2s"
dead_node_reclaim_time = "200ms"
[[step]]
do = ["event deploy one by 1", "event deploy two by 2", "key install second by 1", "partition 1,2 3,4"]
for = "500ms"
background = true
allow_failure = true  # the partition can overtake the key, and 4 is killed before it can confirm
[[step]]
after = "600ms"
do = ["pause 3", "kill 4"]
[[step]]
after = "500ms"
do = ["resume 3", "query ping by 2"]
[[step]]
until = "4 failed"
[[step]]
after = "500ms"
do = ["force-leave nobody by 1", "move 4"]
[[step]]
until = "agreed"
[[step]]
after = "3s"
do = "leave 2"
[[step]]
until = "2 left"
[[step]]
do = ["flood 1", "join 3 1"]
allow_failure = true  # on a busy machine, the restart can overtake the join
for = "500ms"
background = true
[[step]]
after = "1s"
do = "restart 1"
[[step]]
until = "agreed"
[[expect]]
check = "goals-reached"
[[expect]]
check = "left-stays-left"
within = "4s"
[[expect]]
check = "monotonic-incarnations"
[[expect]]
check = "http-responds"
within = "10s"
backend = "real"
"""
MIXED = """
name = "mixed"
cluster.group = [{name = "moot", size = 2}, {name = "moot", size = 2, program = "serf"}]
[[step]]
at = "3s"
do = ["event deploy one by 4", "event deploy two by 2", "kill 1"]
[[step]]
until = "1 failed"
[[step]]
do = "pause 4"
for = "500ms"
background = true
[[step]]
after = "1s"
do = "force-leave 1 by 3"
[[step]]
until = "1 left"
[[step]]
do = "leave 3"
[[step]]
until = "3 left"
"""


def play(text: str, report: Path) -> History:
    """Play a scenario on real agents. Its verdicts must be as expected, and each agent must have a log."""
    (run,) = lab.run_on_agents([Trial(load(text), 3)], 1, print, lab.RunOptions(report=report))
    assert run.error == ""
    assert run.exit_code == 0, run.verdicts
    assert [name for name, path in run.logs.items() if path.read_text()] == run.history.names
    return run.history


def test_all_operations_are_applied_to_real_agents_and_recorded(tmp_path: Path) -> None:
    history = play(QUICK, tmp_path)
    lives = [(life.agent, life.what.value) for life in history.of(Life)]
    for life in (("moot-4", "killed"), ("moot-3", "paused"), ("moot-3", "resumed"), ("moot-2", "left")):
        assert life in lives
    assert lives.count(("moot-4", "started")) == lives.count(("moot-1", "started")) == 2
    assert {seen.observer for seen in history.of(Seen)} == set(history.names)
    assert {seen.observer for seen in history.of(Seen) if (seen.subject, seen.status) == ("moot-4", "failed")}
    assert {event.agent for event in history.of(EventDelivered)} >= {"moot-1", "moot-2"}  # gossip may miss others
    assert {len(state.keys) for state in history.of(KeyState)} == {1, 2}
    assert any(probe.seconds for probe in history.of(HttpProbe))
    assert any(sample.bytes for sample in history.of(Sample))
    assert [record.at for record in history.records] == sorted(record.at for record in history.records)
    assert running_clusters() == []


@pytest.mark.usefixtures("user_namespaces")
def test_real_serf_agents_are_observers_and_subjects_too(serf_binary: str, tmp_path: Path) -> None:
    history = play(MIXED, tmp_path)
    seen = {(record.observer, record.subject, record.status) for record in history.of(Seen)}
    assert {("moot-4", "moot-1", "failed"), ("moot-4", "moot-1", "left"), ("moot-2", "moot-3", "left")} <= seen
    assert {event.agent for event in history.of(EventDelivered)} >= {"moot-2", "moot-4"}
    assert {sample.agent for sample in history.of(Sample)} == set(history.names)


def test_two_scenarios_run_side_by_side_with_the_results_of_the_simulator(tmp_path: Path) -> None:
    report, began = tmp_path / "report", time.time()
    done = moot(
        "lab", "run", "one-name-twice", "two-pools-merge", "--quick", "--jobs", "2", "--report", str(report), "--json"
    )
    assert (done.returncode, len(json.loads(done.stdout)["runs"])) == (0, 2), done
    assert (report / "logs" / "two-pools-merge-real-1" / "moot-6.log").read_text()
    # the page needs the run's start time to place log lines
    assert history_of(report / "two-pools-merge-real-1.jsonl").began > began
    assert running_clusters() == []


def test_a_kept_cluster_has_all_agents_including_restarted_ones(tmp_path: Path) -> None:
    file = tmp_path / "kept.toml"
    file.write_text('name = "kept"\n[cluster]\nsize = 3\n[[step]]\ndo = "restart 2"\n')
    assert moot("lab", "run", str(file), "--keep").returncode == 0
    cluster = find()
    agents = cluster.status().agents
    assert [agent.state for agent in agents] == ["running"] * 3
    cluster.end()
    assert not any(is_running(agent.pid) for agent in agents)


def test_a_run_whose_cluster_dies_fails_and_keeps_its_evidence(tmp_path: Path) -> None:
    file = tmp_path / "long.toml"
    file.write_text('name = "long"\nsettle = "300s"\n[cluster]\nsize = 2\n[[step]]\ndo = "kill 2"\n')
    with Piped(*MOOT, "lab", "run", str(file), "--report", str(tmp_path)) as child:
        assert any("observing" in line for line in child.stderr)
        assert "only scenarios or tests have clusters" in moot("chaos", "kill", "1").stderr
        until(lambda: "killed" in (find("lab").folder / "history.jsonl").read_text(), "the regular save")
        os.kill(find("lab").status().pid, signal.SIGKILL)
        assert child.finish()[0] != 0
    assert history_of(tmp_path / "long-real-1.jsonl").of(Life)[-1].what == "killed"
    assert (tmp_path / "logs/long-real-1/moot-2.log").read_text()
    assert "which died because its supervisor was killed" in moot("cluster", "logs").stderr
    assert moot("cluster", "status").returncode == 0


@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGKILL])
def test_no_agent_outlives_a_run_and_ctrl_c_leaves_a_report(number: signal.Signals, tmp_path: Path) -> None:
    file = tmp_path / "long.toml"
    file.write_text('name = "long"\nsettle = "300s"\n[cluster]\nsize = 2\n')
    with Piped(*MOOT, "lab", "run", str(file), "--report", str(tmp_path)) as child:
        assert any("observing" in line for line in child.stderr)
        pids = [agent.pid for agent in find("lab").status().agents]
        assert all(map(is_running, pids))
        assert child.finish(number)[0] == (130 if number == signal.SIGINT else -number)
    until(lambda: not any(map(is_running, pids)), "the end of all agents")
    until(lambda: not running_clusters(), "the end of the supervisor")
    if number == signal.SIGINT:
        assert "the run was interrupted" in (tmp_path / "long-real-1.html").read_text()
        assert 'errors="1"' in (tmp_path / "junit.xml").read_text()
        history = tmp_path / "long-real-1.jsonl"
        assert history_of(history).of(Seen)
        judged = moot("lab", "judge", str(history))
        assert judged.returncode == 2
        assert "INCONCLUSIVE long (real, seed 1)\n  the run was interrupted" in judged.stdout


def test_an_unsupported_step_is_found_before_any_agent_starts() -> None:
    scenario = load('name = "late"\n[[step]]\ndo = "add 1"\n[[step]]\nafter = "1h"\ndo = "call write by 6"')
    lines: list[str] = []
    (run,) = lab.run_on_agents([Trial(scenario, 1)], 1, lines.append)
    assert run.skip_reason.startswith("the step `call write by 6` cannot run: ")
    assert lines == []


@pytest.mark.usefixtures("user_namespaces")
def test_a_member_that_does_not_start_is_explained_without_its_secrets(tmp_path: Path) -> None:
    (tmp_path / "start.sh").write_text("echo no licence for password=hunter2hunter2; exit 7")
    recipe = tmp_path / "broken.toml"
    recipe.write_text('command = "sh $here/start.sh"\nports.gossip = 7000\nmembers = { run = "true", lines = true }')
    done = moot("lab", "run", "dark-host", "--program", str(recipe))
    assert done.returncode == 2
    assert "no licence for password=***" in done.stdout


def test_a_run_continues_until_its_checkers_are_decided(tmp_path: Path) -> None:
    steps = '[[step]]\ndo = "kill 2"\n[[expect]]\ncheck = "detection"\nwithin = "60s"'
    assert play(f'name = "short"\ncluster = {{ size = 2 }}\n{steps}', tmp_path).of(Seen)[-1].status == "failed"


def test_a_link_fault_warns_of_members_that_the_cluster_did_not_start() -> None:
    with run_cluster(size=2, name="ours") as ours, run_cluster(size=1, name="other") as other:
        assert do(ours, "loss 1% 1").warnings == []
        do(ours, f"join 1 {other.status().agents[0].gossip}")
        until(lambda: "other-1" in str(ours.status().views), "the pools have merged")
        assert "warning: the pool has members" in moot("chaos", "cut", "1", "--name", "ours").stderr


def test_a_run_that_has_failed_does_not_wait_for_other_checks(tmp_path: Path) -> None:
    file = tmp_path / "failed.toml"
    file.write_text("""
        name = "failed"
        cluster = { size = 2, settings = { probe_interval = "1h" } }
        step = [{ do = "pause 2" }, { until = "2 failed", within = "500ms" }]
    """)
    done = moot("lab", "run", str(file))
    assert "FAILED failed" in done.stdout
    assert "not waited for: convergence, detection" in done.stdout
