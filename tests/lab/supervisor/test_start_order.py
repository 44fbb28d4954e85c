"""Clusters in which a service needs a database."""

from pathlib import Path

import pytest

from moot.lab.language.errors import ClusterError
from moot.lab.testing.options import Group
from moot.testing import BlockingCluster
from tests.cli.commands import moot
from tests.support.stopping import low_networks_taken

pytestmark = [pytest.mark.live, pytest.mark.slow, pytest.mark.usefixtures("own_state_folder")]
DATABASE = """
command = ["sh", "-c", "touch $here/$name.up; exec sleep 600"]
ready.run = "ls $here/east-1.up $here/west-1.up"
setup.run = "touch $here/schema"
serving.run = ["sh", "-c", "sleep 0.3; touch $here/serving.up"]
"""
SERVICE = """
command = ["sh", "-c", "ls $here/schema $here/serving.up && exec sleep 600"]
members = { run = "echo $name", lines = true }
"""
CLUSTER = """
cluster.network = "loopback"
cluster.group = [
    { name = "east", program = "db.toml" },
    { name = "app", program = "app.toml" },
    { name = "west", program = "db.toml" },
]
"""
RUNS = 'command = "sleep 600"'
MARKS_ITS_START = 'command = ["sh", "-c", "touch $here/$name.up; exec sleep 600"]'
EXITS = 'command = "false"\nready.run = "false"'
HANGS = f'{RUNS}\nsetup.run = "sleep 600"'


def succeeds(*arguments: str) -> None:
    done = moot(*arguments)
    assert done.returncode == 0, done.stdout + done.stderr


def cluster_of(folder: Path, recipes: dict[str, str], timeout: float = 60.0) -> BlockingCluster:
    """A cluster that has one group for each recipe."""
    for name, text in recipes.items():
        (folder / f"{name}.toml").write_text(text)
    groups = [Group(name=name, program=str(folder / f"{name}.toml")) for name in recipes]
    return BlockingCluster(group=groups, timeout=timeout)


def start_error(folder: Path, recipes: dict[str, str], timeout: float = 60.0) -> str:
    with pytest.raises(ClusterError) as caught, cluster_of(folder, recipes, timeout):
        pass
    return str(caught.value)


def test_all_groups_of_a_database_serve_before_the_service_starts(tmp_path: Path) -> None:
    for name, text in {"db": DATABASE, "app": SERVICE, "cluster": CLUSTER}.items():
        (tmp_path / f"{name}.toml").write_text(text)
    try:
        with low_networks_taken(140):  # no other test takes its addresses during the stop
            succeeds("cluster", "up", str(tmp_path / "cluster.toml"), "--detach")
        succeeds("why")  # although the service does not list the database
        succeeds("cluster", "stop")
        for mark in tmp_path.glob("*.up"):
            mark.unlink()
        succeeds("cluster", "start")

        (tmp_path / "serving.up").unlink()
        moot("chaos", "restart", "all")
        assert not (tmp_path / "serving.up").exists()  # operations do not wait for it
    finally:
        moot("cluster", "down")


@pytest.mark.usefixtures("user_namespaces")
@pytest.mark.parametrize("recipe", [EXITS, HANGS], ids=["exits", "hangs"])
def test_a_program_that_holds_up_later_groups_gets_advice_on_the_order(tmp_path: Path, recipe: str) -> None:
    error = start_error(tmp_path, {"app": recipe, "db": RUNS}, timeout=10.0)
    assert "the later groups (db) were waiting for app, and have not started; list app after" in error


@pytest.mark.usefixtures("user_namespaces")
def test_programs_that_serve_only_together_get_advice_that_works(tmp_path: Path) -> None:
    def serves_with(other: str) -> str:
        return f'{MARKS_ITS_START}\nserving.run = "ls $here/{other}-1.up"'

    error = start_error(tmp_path, {"app": serves_with("db"), "db": serves_with("app")}, timeout=10.0)
    assert "If they need each other, remove `serving` from the recipe of app" in error
    (tmp_path / "app-1.up").unlink()
    with cluster_of(tmp_path, {"app": MARKS_ITS_START, "db": serves_with("app")}):
        pass


@pytest.mark.usefixtures("user_namespaces")
def test_programs_with_member_lists_start_together(tmp_path: Path) -> None:
    member = f'{MARKS_ITS_START}\nmembers = {{ run = ["sh", "-c", "echo old-1; echo new-1"], lines = true }}'
    with cluster_of(tmp_path, {"old": f'{member}\nserving.run = "ls $here/new-1.up"', "new": member}):
        pass


@pytest.mark.usefixtures("user_namespaces")
def test_only_a_cluster_with_one_program_is_advised_to_add_a_database(tmp_path: Path) -> None:
    assert "if it needs a database" in start_error(tmp_path, {"app": EXITS})
    assert start_error(tmp_path, {"db": RUNS, "app": EXITS}).endswith("its log is empty")
