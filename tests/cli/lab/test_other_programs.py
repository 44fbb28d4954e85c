"""What commands say about a user's program, which has no agent API."""

import json
import shlex
import subprocess
from pathlib import Path

import pytest

from moot.testing import BlockingCluster
from tests.cli.commands import moot
from tests.support.processes import MOOT

pytestmark = [pytest.mark.slow, pytest.mark.live, pytest.mark.usefixtures("user_namespaces", "own_state_folder")]


def recipe(folder: Path, rest: str = "") -> str:
    """A program that only waits, and so listens on no port."""
    file = folder / "idle.toml"
    file.write_text(f'command = "sleep 600"\n{rest}')
    return str(file)


def test_the_list_of_scenarios_says_why_one_does_not_apply(tmp_path: Path) -> None:
    program = recipe(tmp_path, 'members = { run = ["printf", "moot-1\\\\nmoot-2"], lines = true }')
    done = moot("lab", "list", "--program", program, "--json")
    listed = {entry["name"]: entry for entry in json.loads(done.stdout)}
    assert listed["dark-host"]["applies"]
    assert not listed["udp-cut"]["applies"]
    assert "which idle does not use" in listed["udp-cut"]["reason"]


def test_members_explains_why_it_has_no_list_to_show(tmp_path: Path) -> None:
    with BlockingCluster(1, program=recipe(tmp_path)) as cluster:
        name = cluster.cluster.name
        assert "runs idle, and reports no member list" in moot("members", MOOT_CLUSTER=name).stderr
        cluster.do("kill 1")
        assert f"no agent of cluster {name} is running" in moot("members", MOOT_CLUSTER=name).stderr


def test_no_command_takes_an_ambiguous_number_for_something_else(tmp_path: Path) -> None:
    program = recipe(tmp_path, 'ports = { gossip = 7000 }\n[clients]\ncommand = "sleep 601"')
    assert moot("cluster", "up", "1", "--program", program, "--clients", "1", "--detach").returncode == 0
    assert moot("cluster", "add").returncode == 0
    for command in ("chaos kill 2", "force-leave 1-2", "join moot-1,2", "members --address 2", "cluster logs 2"):
        assert "2 is ambiguous; write moot-2 or moot-client-1" in moot(*command.split()).stderr, command
    for links, is_arrow in {"1>2": True, "1>2,moot-1": True, "1>!2": True, "1 > 20270104": False}.items():
        command = f"{shlex.join(MOOT)} chaos loss 10% {links}"
        done = subprocess.run(command, shell=True, cwd=tmp_path, capture_output=True, text=True, check=False)
        assert ("the shell took the arrow for a redirection" in done.stderr) == is_arrow, links
