"""The user's configuration supplies the location, and loses only the settings that the cluster decides."""

import json
import select
import socket
import subprocess
import urllib.request
from pathlib import Path
from typing import Any

import pytest

from moot.agent.config import hcl
from moot.agent.serf_rpc.client import RpcClient
from moot.common.errors import ConfigError
from moot.lab.language.spec import Group, NetworkKind, build_spec
from moot.lab.programs.description import config_warnings, local_spec, network_warnings
from moot.lab.programs.group_files import with_location
from moot.lab.programs.user_config import UserConfig
from tests.cli.commands import moot
from tests.conftest import require_tool
from tests.support.agents import KEY, OTHER_KEY, do, reach, run_cluster
from tests.support.machine import without_root
from tests.support.processes import MOOT

IGNORES = ["dir", "server.join"]


@pytest.mark.parametrize(
    ("text", "rest"),
    [
        ('dir = "x" # why\nkept = "dir = ${a}"', 'kept = "dir = ${a}"'),
        ('a = 1, "DIR" = "x",', "a = 1"),
        ("dir = <<END\nx\nEND\na = <<END\ndir = 1\nEND\n", "a = <<END dir = 1 END"),
        (
            'server {\r\n  join = [\r\n"a",\r\n]\r\n}\r\nserver { join { a = 1 } dir = 2 }',
            "server { } server { dir = 2 }",
        ),
        ('server "join" { a = 1 }\nserver "other" { join = 1 }', 'server "other" { join = 1 }'),
        ('{"server": {"{": {"b": 1}, "c": {}, "join": 1}}', '{"server": {"{": [{"b": 1}], "c": {} }}'),
        ('{"a": "${", "dir": 1, "b": "}"}', '{"a": "${", "b": "}"}'),
        ("server = [{ join = 1 }]", "server = [{ }]"),
        ('{"dir": 1, "a": "\\/", "a": null, "dir": [], "d\\u0069r": {}}', '{ "a": "\\/", "a": null }'),
        ('{"server": [{"join": 1}, {"a": 1.5e3, "join": 2}], "dir": 3}', '{"server": [{ }, {"a": 1.5e3 }] }'),
    ],
)
def test_keys_are_removed_however_they_are_written(text: str, rest: str) -> None:
    result, found = hcl.without(text, IGNORES)
    assert " ".join(result.split()) == rest
    assert result.count("\n") == text.count("\n")
    assert found


def test_the_copy_of_a_directory_follows_the_original(tmp_path: Path) -> None:
    original = tmp_path / "conf.d"
    original.mkdir()
    for name, text in {"a.hcl": "dir = 1", "b.json": "{}", "notes.txt": "?"}.items():
        (original / name).write_text(text)
    UserConfig(original, IGNORES).copy_to(tmp_path)
    (original / "b.json").unlink()
    config = UserConfig(original, IGNORES)
    config.copy_to(tmp_path)
    assert {file.name: file.read_text().strip() for file in config.path_in(tmp_path).iterdir()} == {"a.hcl": ""}
    assert config.ignored == {"dir"}
    (original / "c.hcl").write_text("server {")
    with pytest.raises(ConfigError, match=r"c\.hcl: line 1.*closing \} is missing"):
        UserConfig(original, IGNORES)


@pytest.mark.parametrize(
    ("name", "text", "copy"),
    [("consul.conf", "a = 1", "consul.conf.hcl"), ("agent", " {}", "agent.json"), ("a.hcl", "{}", "a.hcl")],
)
def test_the_copy_of_a_file_has_a_suffix_that_consul_reads(name: str, text: str, copy: str, tmp_path: Path) -> None:
    (tmp_path / name).write_text(text)
    config = UserConfig(tmp_path / name, IGNORES)
    config.copy_to(tmp_path)
    assert (config.path_in(tmp_path).name, config.path_in(tmp_path).read_text()) == (copy, text)


@pytest.mark.parametrize(
    ("program", "network", "count"),
    [("nomad", "loopback", 1), ("serf", "loopback", 1), ("moot", "loopback", 0), ("nomad", "namespaces", 0)],
)
def test_other_programs_on_the_loopback_network_get_a_warning(program: str, network: NetworkKind, count: int) -> None:
    spec = build_spec(in_scenario=False, program=program, network=network)
    assert len(network_warnings(spec, spec.groups)) == count


@pytest.mark.parametrize("program", ["moot", "nomad", "consul"])
@pytest.mark.parametrize("given", [None, "east"])
def test_the_location_in_a_file_is_the_default(program: str, given: str | None, tmp_path: Path) -> None:
    (tmp_path / "agent.hcl").write_text('datacenter = "west"')
    group = Group(name="a", program=program, config=str(tmp_path), datacenter=given)
    spec = local_spec(groups=(group,))
    assert with_location(spec, group).location == {"region": "global", "datacenter": given or "west"}
    overridden = [f"{tmp_path}: the cluster overrides these settings: datacenter"]
    assert config_warnings(spec, group) == (overridden if given else [])


def test_only_the_settings_in_effect_need_their_paths_in_run(tmp_path: Path) -> None:
    (tmp_path / "a.hcl").write_text('dir = "/run/real"\nvolume { path = "/var/run/docker.sock" }\nlog = "/tmp/run/a"')
    assert UserConfig(tmp_path, IGNORES).paths_in_run() == ["/var/run/docker.sock"]


def test_the_keyring_of_a_moot_agent_supplies_the_keys(tmp_path: Path) -> None:
    (tmp_path / "keyring").write_text(json.dumps([KEY, OTHER_KEY]))
    (tmp_path / "agent.hcl").write_text(f'moot {{ keyring_file = "{tmp_path}/keyring" }}')
    assert local_spec(config=str(tmp_path)).keys == (KEY, OTHER_KEY)


def test_serf_does_not_start_unencrypted_if_its_keyring_is_missing(tmp_path: Path) -> None:
    (tmp_path / "serf.json").write_text(json.dumps({"keyring_file": f"{tmp_path}/missing"}))
    spec = build_spec(program="serf", config=str(tmp_path))
    with pytest.raises(ConfigError, match=r"keyring file .*missing.*name a copy"):
        config_warnings(spec, spec.groups[0])


def test_serf_warns_only_about_the_settings_that_have_no_effect(tmp_path: Path) -> None:
    settings = {"encrypt_key": KEY, "tags_file": f"{tmp_path}/not-written-yet", "node_name": "mine"}
    (tmp_path / "serf.json").write_text(json.dumps(settings))
    spec = local_spec(program="serf", config=str(tmp_path))
    assert spec.keys == (KEY,)
    assert config_warnings(spec, spec.groups[0]) == [f"{tmp_path}: the cluster overrides these settings: node_name"]


def test_serf_does_not_start_without_its_tags_if_their_file_is_malformed(tmp_path: Path) -> None:
    (tmp_path / "tags").write_text('{"rack": 7}')
    (tmp_path / "serf.json").write_text(json.dumps({"tags_file": f"{tmp_path}/tags"}))
    spec = build_spec(program="serf", config=str(tmp_path))
    with pytest.raises(ConfigError, match=r"tags file .*: not a JSON object of strings"):
        config_warnings(spec, spec.groups[0])


@pytest.mark.slow
@pytest.mark.live
@pytest.mark.usefixtures("serf_binary", "own_state_folder")
@pytest.mark.parametrize("has_cluster_keys", [True, False])
def test_serf_changes_only_copies_of_its_files_and_joins_no_other_pool(
    has_cluster_keys: bool, tmp_path: Path
) -> None:
    real, config = tmp_path / "real", tmp_path / "serf.json"
    real.mkdir()
    files = {"keyring_file": json.dumps([KEY]), "tags_file": '{"rack": "a"}', "snapshot_path": ""}
    for name, text in files.items():
        (real / name).write_text(text)
    with socket.create_server(("127.0.0.1", 0)) as trap:
        joins = {key: [f"127.0.0.1:{trap.getsockname()[1]}"] for key in ("start_join", "retry_join")}
        paths = {name: str(real / name) for name in files}
        config.write_text(json.dumps({**paths, **joins, "rpc_auth": "secret", "enable_syslog": True}))
        options: dict[str, Any] = {"config": str(config), "network": "loopback", "tags": {"lab": "yes"}}
        if not has_cluster_keys:  # as in a scenario, or with several groups
            options["keys"] = ()
        with run_cluster(size=1, pool="serf", program="serf", **options) as cluster:
            address = cluster.status().agents[0].rpc
            token = cluster.token_for(address)
            assert (cluster.status().encrypted, token != "secret") == (has_cluster_keys, has_cluster_keys)
            assert f"SERF_RPC_AUTH={token}" in moot("cluster", "env").stdout
            with RpcClient(address, token) as client:
                client.call("tags", Tags={"new": "b"}, DeleteTags=[])
            for operation in ("key install new", "key use new", f"key remove {KEY}", "restart 1", "add"):
                do(cluster, operation)
            reach(cluster, "agreed")
            with RpcClient(address, token) as client:
                tags = {member.name: set(member.tags) for member in client.members()}
        assert select.select([trap], [], [], 0)[0] == []
    assert tags == {"moot-1": {"rack", "lab", "new"}, "moot-2": {"rack", "lab"}}
    assert {file.name: file.read_text() for file in real.iterdir()} == files


NOMAD = {
    "server.hcl": """
        name = "prod"
        region = "eu"
        enable_syslog = true
        data_dir = "REAL/data"
        log_file = "REAL/nomad.log"
        addresses { http = "192.0.2.1" }
        advertise { rpc = "192.0.2.1" }
        ports { serf = 1 }
        consul { address = "TRAP" }
        server {
          enabled = true
          bootstrap_expect = 5
          data_dir = "REAL/server"
          retry_join = ["TRAP"]
          server_join { start_join = ["TRAP"] }
          raft_multiplier = 2
        }
    """,
    "client.json": """{
        "client": {
            "enabled": true, "state_dir": "REAL/state", "alloc_dir": "REAL/alloc", "servers": ["TRAP"],
            "server_join": {"retry_join": ["TRAP"]}, "host_volume": {"certs": {"path": "/usr"}},
            "meta": {"rack": "kept"}, "reserved": {"cpu": 7}, "no_host_uuid": false
        },
        "server": {"enabled": true, "default_scheduler_config": {"scheduler_algorithm": "spread"}}
    }""",
}
CONSUL = {
    "server.hcl": """
        node_name = "prod"
        node_id = "c69af909-9ad4-4dc1-a098-90e50bf82496"
        datacenter = "west"
        enable_syslog = true
        data_dir = "REAL/data"
        log_file = "REAL/consul.log"
        pid_file = "REAL/consul.pid"
        advertise_addr = "192.0.2.1"
        server = true
        bootstrap = true
        ports { serf_wan = 8302 }
        start_join = ["TRAP"]
        performance { raft_multiplier = 2 }
    """,
    "more.json": '{"retry_join": ["TRAP"], "node_meta": {"rack": "kept"}, "retry_join_wan": ["TRAP"]}',
}


@pytest.mark.slow
@pytest.mark.live
@pytest.mark.parametrize(("program", "files"), [("nomad", NOMAD), ("consul", CONSUL)], ids=["nomad", "consul"])
def test_a_configuration_from_production_reaches_neither_its_data_nor_its_servers(
    program: str, files: dict[str, str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    require_tool(program, f"conda-forge's package {program}")
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    real, config = tmp_path / "real", tmp_path / "conf.d"
    real.mkdir()
    config.mkdir()
    with socket.create_server(("127.0.0.1", 0)) as trap:
        for name, text in files.items():
            address = f"127.0.0.1:{trap.getsockname()[1]}"
            (config / name).write_text(text.replace("REAL", str(real)).replace("TRAP", address))
        options = ["--program", program, "--clients=1", "--network=loopback", "--config", str(config)]
        up = [*MOOT, "cluster", "up", "2", *options, "--timeout=120", "--detach", "--json"]
        done = subprocess.run([*without_root(), *up], capture_output=True, text=True)
        try:
            assert done.returncode == 0, done.stderr
            server, _, client = (own_description(agent["http"]) for agent in json.loads(done.stdout)["agents"])
        finally:
            moot("cluster", "down")
        assert select.select([trap], [], [], 0)[0] == []
    assert list(real.iterdir()) == []
    assert "the cluster overrides these settings: " in done.stderr
    assert "other users of this machine" in done.stderr
    if program == "nomad":
        assert (client["config"]["Region"], client["config"]["EnableSyslog"]) == ("eu", False)
        assert (server["config"]["Client"]["Enabled"], client["config"]["Server"]["Enabled"]) == (False, False)
        assert server["config"]["Server"]["RaftMultiplier"] == 2
        assert server["config"]["Server"]["DefaultSchedulerConfig"]["SchedulerAlgorithm"] == "spread"
        assert client["config"]["Client"]["Meta"]["rack"] == "kept"
        assert client["config"]["Client"]["NoHostUUID"]  # or else all clients would have the same id
        assert [volume["Name"] for volume in client["config"]["Client"]["HostVolumes"]] == ["certs"]
    else:
        assert (client["Config"]["Datacenter"], client["DebugConfig"]["EnableSyslog"]) == ("west", False)
        assert (server["Config"]["Server"], client["Config"]["Server"]) == (True, False)
        assert server["DebugConfig"]["ConsulRaftElectionTimeout"] == "2s"
        assert client["Meta"]["rack"] == "kept"


def own_description(url: str) -> dict[str, Any]:
    with urllib.request.urlopen(f"{url}/v1/agent/self") as response:
        return dict(json.load(response))
