"""The commands of members, and those on their hosts, stay in their cluster, whatever the user has exported."""

import json
import subprocess

import pytest

from moot.testing import BlockingCluster
from tests.support.processes import MOOT, TIMEOUT, until

pytestmark = [pytest.mark.slow, pytest.mark.live, pytest.mark.usefixtures("own_state_folder")]
OWN = {
    "PGDATA": "/mine",
    "MOOT_CLUSTER": "mine",
    "NOMAD_ADDR": "http://mine.invalid",
    "SERF_RPC_ADDR": "mine.invalid",
}


@pytest.fixture(autouse=True)
def _in_the_users_shell(monkeypatch):
    for name, value in (OWN | {"PGUSER": "me"}).items():
        monkeypatch.setenv(name, value)


def variables_in(text):
    return dict(line.partition("=")[::2] for line in text.splitlines())


def own_variables_in(found):
    return [name for name, value in OWN.items() if found.get(name) == value]


@pytest.mark.parametrize("program", ["moot", "serf"])
def test_the_moot_commands_of_a_handler_act_on_its_own_cluster(program, tmp_path, request):
    if program == "serf":
        request.getfixturevalue("serf_binary")
    out = tmp_path / "out"
    handlers = {"event_handlers": [f"user:go=(env; moot members) > {out}.new; mv {out}.new {out}"]}
    (config := tmp_path / "c.json").write_text(json.dumps({"moot": handlers} if program == "moot" else handlers))
    with BlockingCluster(1, program=program, config=config, network="loopback") as cluster:
        cluster.do("event go")
        until(out.exists, "the handler")
        found = variables_in(out.read_text())
        assert (found["MOOT_CLUSTER"], found["PGUSER"], own_variables_in(found)) == (cluster.cluster.name, "me", [])
        assert f"{cluster.agent(1).host}:" in out.read_text().splitlines()[-1]


def test_a_recipe_gets_no_cluster_that_would_outrank_its_own_address(tmp_path):
    (recipe := tmp_path / "env.toml").write_text("""command = ["sh", "-c", "env; echo end; exec sleep 600"]""")
    with BlockingCluster(1, program=str(recipe), network="loopback") as cluster:
        until(lambda: cluster.log(1).endswith("end\n"), "the member's variables")
        assert not OWN.keys() & variables_in(cluster.log(1))


@pytest.mark.parametrize("network", ["loopback", "namespaces"])
def test_a_recipe_unsets_variables_for_its_members_and_its_commands(network, tmp_path, monkeypatch, request):
    if network == "namespaces":
        request.getfixturevalue("user_namespaces")
    for name in ("GONE", "REPLACED"):
        monkeypatch.setenv(name, "mine")
    (recipe := tmp_path / "env.toml").write_text("""
        command = ["sh", "-c", "echo $${GONE-unset} $$REPLACED $$PGUSER; exec sleep 600"]
        unset = ["GONE", "REPLACED"]
        environment = { REPLACED = "new" }
        operations.look = { run = "env -u PGUSER A=1 sh -c 'echo $${GONE-unset} $$REPLACED $$A > seen'" }
    """)
    with BlockingCluster(1, program=str(recipe), network=network) as cluster:
        cluster.do("call look")
        until(lambda: cluster.log(1) == "unset new me\n", "the member's variables")
        assert (cluster.cluster.folder / "agents/moot-1/seen").read_text() == "unset new 1\n"


@pytest.mark.usefixtures("user_namespaces", "serf_binary")
def test_exec_drops_what_members_drop_and_points_each_program_to_a_running_member(tmp_path):
    groups = '[{ name = "m", size = 2 }, { name = "s", program = "serf" }]'
    (tmp_path / "mixed.toml").write_text(f'name = "mixed"\ncluster = {{ network = "namespaces", group = {groups} }}')
    script = "env > outside; moot chaos kill m-1 >&2; moot cluster exec s-1 -- sh -c 'env; moot members'"
    command = [*MOOT, "cluster", "run", "mixed.toml", "--", "sh", "-ec", script]
    done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, timeout=3 * TIMEOUT)
    assert done.returncode == 0, done.stderr
    inside = variables_in(done.stdout)
    assert (own_variables_in(inside), inside["PGUSER"]) == ([], "me")
    assert (inside["NOMAD_ADDR"].endswith(".2:4646"), inside["SERF_RPC_ADDR"].endswith(".3:7373")) == (True, True)
    assert own_variables_in(variables_in((tmp_path / "outside").read_text())) == ["PGDATA"]
