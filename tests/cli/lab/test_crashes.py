"""Whichever part of the lab dies, the data and the logs remain, and no process does."""

import json
import os
import shutil
import signal
import subprocess
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

import pytest

from moot.lab.cluster import client
from moot.lab.cluster.client import find
from moot.lab.cluster.discovery import HISTORY, PID, Phase, clusters_in, running_clusters, state_folder
from moot.lab.cluster.status import HostLocation
from moot.lab.language.errors import ClusterError
from tests.cli.commands import moot
from tests.support.processes import MOOT, TIMEOUT, Piped, is_running, until
from tests.support.stopping import low_networks_taken

pytestmark = [pytest.mark.slow, pytest.mark.live, pytest.mark.linux, pytest.mark.usefixtures("own_state_folder")]

MEMBER = """
hold() { until [ -e "$HERE/may-$1" ]; do sleep 0.05; done; }
trap 'echo stopping; hold stop; echo flushed; exit' TERM
[ -e data ] || echo $$ > data
sleep 600 &
echo starting; hold start; touch ready
wait
"""
RECIPE = """
command = ["sh", "$here/member.sh"]
ports = { gossip = 7000 }
environment = { HERE = "$here" }
ready = { run = ["test", "-e", "$here/may-start"] }
"""
"""A program with data and a child. It starts and stops only when the test lets it."""


@pytest.fixture
def recipe(tmp_path: Path) -> Path:
    (tmp_path / "member.sh").write_text(MEMBER)
    (tmp_path / "member.toml").write_text(RECIPE)
    (tmp_path / "may-start").touch()
    (tmp_path / "may-stop").touch()
    return tmp_path / "member.toml"


def up(recipe: Path, *options: str) -> tuple[str, ...]:
    return ("cluster", "up", "2", "--program", str(recipe), "--detach", *options)


def supervisor() -> int:
    return int((state_folder() / "moot" / PID).read_text())


def children(pid: int) -> list[int]:
    threads = Path(f"/proc/{pid}/task").iterdir()
    return [int(child) for thread in threads for child in (thread / "children").read_text().split()]


def descendants(pid: int) -> list[int]:
    with suppress(FileNotFoundError, ProcessLookupError):
        return [each for child in children(pid) for each in (child, *descendants(child))]
    return []


def logged(line: str) -> int:
    return sum(log.read_text().splitlines().count(line) for log in state_folder().glob("moot/moot-*.log"))


def data() -> list[str]:
    return [file.read_text() for file in sorted(state_folder().glob("moot/agents/*/data"))]


def helper(number: int) -> int:
    return int(Path(f"/proc/{supervisor()}/task/{supervisor()}/children").read_text().split()[number])


VICTIMS: dict[str, Callable[[Piped], int]] = {
    "command": lambda command: command.pid,
    "supervisor": lambda _: supervisor(),
    "switch": lambda _: helper(0),
    "fork server": lambda _: helper(1),
}


@pytest.mark.usefixtures("user_namespaces")
@pytest.mark.parametrize("victim", VICTIMS)
def test_a_kill_during_up_stop_or_start_loses_nothing(recipe: Path, victim: str) -> None:
    def kill_during(arguments: tuple[str, ...], hold: str, line: str) -> None:
        before = logged(line)
        (recipe.parent / f"may-{hold}").unlink()
        with Piped(*MOOT, *arguments) as command:
            until(lambda: logged(line) == before + 2, f"{line} in both logs")
            processes = [supervisor(), *descendants(supervisor())]
            os.kill(VICTIMS[victim](command), signal.SIGKILL)
            if hold == "stop":
                (recipe.parent / "may-stop").touch()
            until(lambda: not any(map(is_running, processes)), "the end of all processes")
            (recipe.parent / f"may-{hold}").touch()
            command.finish()
        assert line in moot("cluster", "logs").stdout

    def start() -> None:
        before = logged("starting")
        done = moot("cluster", "start")
        assert done.returncode == 0, done
        until(lambda: logged("starting") == before + 2, "both members")

    with low_networks_taken(110 + list(VICTIMS).index(victim)):
        kill_during(up(recipe), "start", "starting")
    first = data()
    assert (len(first), clusters_in(Phase.DEAD)) == (2, ["moot"])
    start()
    assert "died because" in moot("cluster", "save", "--last", str(recipe.parent / "crash.jsonl")).stderr
    kill_during(("cluster", "stop"), "stop", "stopping")
    kill_during(("cluster", "start"), "start", "starting")
    assert clusters_in(Phase.STOPPED) == ["moot"]
    start()
    assert data() == first


def test_a_dead_cluster_says_why_and_keeps_its_last_operation(recipe: Path, tmp_path: Path) -> None:
    assert moot(*up(recipe, "--network", "loopback")).returncode == 0
    assert moot("cluster", "add").returncode == 0
    processes = descendants(supervisor())
    os.kill(helper(0), signal.SIGSTOP)  # the fork server, which must still end the members
    os.kill(supervisor(), signal.SIGKILL)
    until(lambda: not any(map(is_running, processes)), "the end of all processes")

    status = moot("cluster", "status")
    assert status.returncode == 1
    assert status.stdout.startswith("cluster moot has died, because its supervisor was killed")
    assert "has died" in moot("chaos", "kill", "1").stderr
    assert moot("cluster", "down").returncode == 1
    assert len(data()) == 3

    (tmp_path / "typo.toml").write_text('command = "false"')
    assert moot(*up(tmp_path / "typo.toml", "--network", "loopback")).returncode == 1
    assert len(data()) == 3
    assert "replaced cluster moot, which had died" in moot("cluster", "up", "1", "--detach").stderr
    assert "moot-3: starting" in moot("cluster", "logs", "--last").stdout
    moot("cluster", "save", "--last", str(tmp_path / "run.jsonl"))
    *_, added, ended = map(json.loads, (tmp_path / "run.jsonl").read_text().splitlines())
    assert added["operation"]["verb"] == "add"
    assert ended["abort_reason"].startswith("the cluster died")


def test_a_stop_resumes_members_and_names_those_that_it_kills(recipe: Path) -> None:
    assert moot(*up(recipe, "--network", "loopback")).returncode == 0
    until(lambda: logged("starting") == 2, "both members")
    moot("chaos", "pause", "1")
    assert (moot("cluster", "stop").stderr, logged("flushed")) == ("", 2)

    (recipe.parent / "may-stop").unlink()
    assert moot(*up(recipe, "--network", "loopback", "--name", "slow")).returncode == 0
    until(lambda: len(list(state_folder().glob("slow/agents/*/ready"))) == 2, "both members")
    assert moot("cluster", "stop", "--timeout", "0.2").stderr.startswith("warning: killed slow-1, slow-2, which")


@pytest.mark.usefixtures("user_namespaces")
def test_members_save_their_data_before_a_reboot_even_if_the_helpers_are_paused(recipe: Path) -> None:
    (recipe.parent / "may-stop").unlink()
    assert moot(*up(recipe)).returncode == 0
    until(lambda: logged("starting") == 2, "both members")
    processes = [supervisor(), helper(0), helper(1), *(agent.pid for agent in find().status().agents)]
    for pid in processes[1:3]:
        os.kill(pid, signal.SIGSTOP)
    for pid in reversed(processes):
        os.kill(pid, signal.SIGTERM)
    until(lambda: logged("stopping") >= 2, "both members")
    (recipe.parent / "may-stop").touch()
    until(lambda: not any(map(is_running, processes)), "the end of all processes")
    assert logged("flushed") == 2
    assert "because its supervisor received SIGTERM" in moot("cluster", "status").stdout


def test_a_supervisor_whose_folder_is_removed_ends_its_cluster() -> None:
    assert moot("cluster", "up", "1", "--detach").returncode == 0
    processes = [supervisor(), *descendants(supervisor())]
    shutil.rmtree(state_folder(), ignore_errors=True)
    until(lambda: not any(map(is_running, processes)), "the end of all processes")


def test_a_paused_supervisor_is_reported_and_gets_no_request(monkeypatch: pytest.MonkeyPatch) -> None:
    assert moot("cluster", "up", "1", "--detach").returncode == 0
    cluster = find()
    os.kill(supervisor(), signal.SIGSTOP)
    try:
        with monkeypatch.context() as patch:
            patch.setattr(client, "SILENCE_MAX", 0.2)
            patch.setattr(client, "EXIT_TIMEOUT", 0.0)
            assert f"does not respond; `kill -CONT {supervisor()}`" in moot("cluster", "status").stdout
            with pytest.raises(client.Unresponsive):
                cluster.shut_down(keeps_run=False)
    finally:
        os.kill(supervisor(), signal.SIGCONT)
    assert cluster.status().agents[0].is_running


def test_a_cluster_of_another_version_is_an_error_and_keeps_its_history(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert moot("cluster", "up", "1", "--detach").returncode == 0
    cluster = find()
    with monkeypatch.context() as patch:
        patch.setattr(client, "HistoryLocation", HostLocation)  # the answer lacks a field that is required here
        with pytest.raises(ClusterError, match="did another version of moot start it"):
            cluster.history()
    assert moot("cluster", "stop").returncode == 0
    file = cluster.folder / HISTORY
    file.write_text(file.read_text().replace('"capabilities"', '"coverage"'))
    saved = moot("cluster", "save", str(tmp_path / "run.jsonl"))
    assert "history.jsonl: Object contains unknown field `coverage`" in saved.stderr


@pytest.mark.usefixtures("user_namespaces")
def test_a_capture_that_cannot_be_written_ends_only_itself(tmp_path: Path) -> None:
    os.mkfifo(pipe := tmp_path / "packets.pcap")
    with subprocess.Popen(["head", "-c", "1", pipe], stdout=subprocess.DEVNULL):
        done = moot("cluster", "up", "2", "--network", "namespaces", "--capture", str(pipe), "--detach")
    assert done.returncode == 0, done
    until(lambda: "has ended early: Broken pipe" in moot("cluster", "status").stderr, "the warning")
    assert running_clusters() == ["moot"]


def test_a_report_is_written_although_nobody_reads_the_output(tmp_path: Path) -> None:
    read_end, write_end = os.pipe()
    os.close(read_end)
    with open(write_end) as closed:
        command = [*MOOT, "lab", "run", "udp-cut", "tcp-cut", "--sim", "--jobs", "1", "--report", str(tmp_path)]
        assert subprocess.run(command, stdout=closed, stderr=closed, timeout=TIMEOUT, check=False).returncode == 0
    assert len(list(tmp_path.glob("*.jsonl"))) == 2
