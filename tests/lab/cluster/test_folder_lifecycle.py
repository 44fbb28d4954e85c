"""The life of a cluster's folder. No process runs here: releasing a folder is what a crash does."""

import os
from pathlib import Path

import pytest

from moot.common.errors import ConfigError
from moot.lab.cluster import discovery
from moot.lab.cluster.discovery import (
    RUN,
    RUNNING,
    Phase,
    Purpose,
    clusters_in,
    default_clusters,
    running_clusters,
    state_folder,
)
from moot.lab.cluster.folder_lifecycle import RUNS_MAX, ClusterFolder, discard, take_over
from moot.lab.cluster.saved import last_run, load_cluster


@pytest.fixture(autouse=True)
def _own_state_folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))


def running(name: str, purpose: Purpose = Purpose.USER, *, numbered: bool = False) -> ClusterFolder:
    folder = ClusterFolder.create(name, purpose, numbered=numbered)
    folder.listener.close()
    (folder.path / "agents/1/read-only").mkdir(parents=True)
    for file in (RUN, RUNNING, "1.log", "agents/1/read-only/data"):
        (folder.path / file).touch()
    (folder.path / "agents/1/read-only").chmod(0o500)
    return folder


def files(name: str) -> list[str]:
    """The logs and the data in all folders of a name."""
    found = (path for pattern in ("*.log", "**/data") for path in state_folder().glob(f"{name}*/{pattern}"))
    return sorted(f"{path.relative_to(state_folder()).parts[0]}: {path.name}" for path in found)


def test_looking_creates_nothing_and_a_folder_that_others_can_read_is_refused() -> None:
    assert running_clusters() == []
    assert not state_folder().exists()
    running("a").release()
    state_folder().chmod(0o750)
    with pytest.raises(ConfigError, match="must be your own folder with mode 0700"):
        running_clusters()


def test_a_name_is_taken_while_its_cluster_runs_or_is_stopped() -> None:
    folder = running("a")
    with pytest.raises(ConfigError, match="cluster a is running"):
        running("a")
    experiment = running("a", Purpose.EXPERIMENT, numbered=True)
    assert (running_clusters(), default_clusters()) == (["a", "a-2"], ["a"])
    experiment.remove()
    folder.mark_stopped()
    folder.release()
    with pytest.raises(ConfigError, match="cluster a is stopped"):
        running("a")
    discard("a")
    assert files("a") == ["a: 1.log"]


def test_a_dead_cluster_is_the_previous_run_until_its_successor_leaves_one() -> None:
    running("a").release()
    running("a", Purpose.COMMAND, numbered=True).remove()
    assert (clusters_in(Phase.DEAD), files("a")) == (["a"], ["a: 1.log", "a: data"])
    running("a").remove()  # as after a typo in --program
    assert (clusters_in(Phase.DEAD), files("a")) == (["a"], ["a: 1.log", "a: data"])
    successor = running("a")
    assert files("a") == ["a.previous: 1.log", "a.previous: data", "a: 1.log", "a: data"]
    successor.end_as_old_run()
    assert files("a") == ["a: 1.log"]


def test_killed_experiments_become_old_runs_and_only_those_are_limited() -> None:
    running("dead").release()
    stopped = running("stopped")
    stopped.mark_stopped()
    stopped.release()
    for number in range(RUNS_MAX + 2):
        folder = running(f"lab{number}", Purpose.EXPERIMENT)
        os.utime(folder.path / RUN, (2e9 + number, 2e9 + number))
        folder.release()
    running("next").remove()
    assert files("lab") == [f"lab{number}: 1.log" for number in range(2, RUNS_MAX + 2)]
    assert clusters_in(Phase.DEAD, Phase.STOPPED) == ["dead", "stopped"]


def test_a_supervisor_whose_folder_was_replaced_leaves_the_new_one_alone(tmp_path: Path) -> None:
    old = running("a")
    old.path.rename(tmp_path / "moved")
    new = running("a")
    assert not old.is_reachable
    old.end_as_old_run()
    old.remove()
    assert files("a") == ["a: 1.log", "a: data"]
    new.release()


def test_a_folder_that_moot_did_not_make_is_never_removed() -> None:
    running("a").release()
    (state_folder() / "notes").mkdir()
    (state_folder() / "notes/data").touch()
    with pytest.raises(ConfigError, match="is not the folder of a cluster"):
        running("notes")
    assert files("notes") == ["notes: data"]


def move_to(host: str, monkeypatch: pytest.MonkeyPatch) -> None:
    """Another host sees no locks, so to it a folder that was released looks like one that is in use."""
    monkeypatch.setattr(discovery, "this_host", lambda: host)


@pytest.mark.parametrize("purpose", Purpose)
def test_a_cluster_of_another_host_is_left_alone_until_it_is_taken_over(
    purpose: Purpose, monkeypatch: pytest.MonkeyPatch
) -> None:
    move_to("first", monkeypatch)
    running("a", purpose).release()
    move_to("second", monkeypatch)
    with pytest.raises(ConfigError, match=r"on the host first.*moot cluster take-over --name a"):
        running("a")
    for change in (discard, ClusterFolder.reopen):
        with pytest.raises(ConfigError):
            change("a")
    for each in Purpose:
        running("a", each, numbered=True).remove()
    assert (files("a"), last_run("a")) == (["a: 1.log", "a: data"], None)
    take_over("a")
    assert clusters_in(Phase.DEAD if purpose is Purpose.USER else Phase.ENDED) == ["a"]
    with pytest.raises(ConfigError, match="no other host has a cluster a"):
        take_over("a")


def test_stopped_clusters_and_old_runs_belong_to_no_host(monkeypatch: pytest.MonkeyPatch) -> None:
    running("ended").end_as_old_run()
    folder = running("a")
    folder.mark_stopped()
    folder.release()
    move_to("second", monkeypatch)
    assert clusters_in(Phase.ELSEWHERE) == []
    folder = ClusterFolder.reopen("a")
    folder.listener.close()
    folder.begin_run()
    folder.release()
    move_to("third", monkeypatch)
    assert clusters_in(Phase.ELSEWHERE) == ["a"]


def test_a_name_that_another_host_takes_at_the_same_moment_stays_with_that_host(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    def this_host() -> str:  # it is first called once the name has been chosen
        if not (state_folder() / "a").exists():
            (state_folder() / "a").mkdir()
            (state_folder() / "a" / discovery.HOST).write_text("first")
        return "second"

    monkeypatch.setattr(discovery, "this_host", this_host)
    running("a", Purpose.COMMAND, numbered=True).release()
    assert (clusters_in(Phase.ELSEWHERE), clusters_in(Phase.ENDED)) == (["a"], ["a-2"])


def test_the_advice_for_an_unreadable_cluster_keeps_its_data() -> None:
    running("a").release()
    with pytest.raises(ConfigError, match=r"running\.json: Expecting value.*keep the members"):
        load_cluster("a")
