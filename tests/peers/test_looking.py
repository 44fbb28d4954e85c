"""`moot members`, `moot why` and `moot ui` read from real Nomad and Consul, and send only GET requests."""

import json
import re
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from functools import partial
from pathlib import Path

import pytest

from tests.cli.commands import moot
from tests.cli.lab.test_ui import served
from tests.peers.programs import Peer, Site
from tests.support.certificates import Authority
from tests.support.processes import until

pytestmark = [pytest.mark.live, pytest.mark.slow, pytest.mark.usefixtures("own_state_folder")]
CONSUL_TOKEN = "a-consul-token"


@contextmanager
def only_reads(agent: Peer) -> Iterator[None]:
    """Assert that the agent logs requests during the block, and that all are GET requests."""
    start = len(agent.log_text())
    yield
    assert set(re.findall(r"[Rr]equest \w+: method=(\w+)", agent.log_text()[start:])) == {"GET"}


def statuses(*options: str, **variables: str) -> dict[str, str]:
    """The statuses that `moot members` lists, or nothing if it fails."""
    done = moot("members", "--json", *options, **variables)
    members = json.loads(done.stdout)["members"] if done.returncode == 0 else []
    return {member["Name"]: member["Status"] for member in members}


def problems(*options: str, **variables: str) -> dict[str, Mapping[str, str]]:
    """The problems that `moot why` finds, by situation."""
    done = moot("why", "--json", *options, **variables)
    assert done.returncode in (0, 1), done.stderr
    return {problem["situation"]: problem for problem in json.loads(done.stdout)["problems"]}


def test_nomad_with_a_token_from_a_healthy_cluster_to_a_lost_leader(monkeypatch: pytest.MonkeyPatch) -> None:
    with Site() as site:
        servers = site.nomad_servers(3, acl={"enabled": True})
        client = site.nomad_client(9, servers)
        leader = next(server for server in servers if server.get("/v1/status/leader") == f"{server.host}:4647")
        observer, other = (server for server in servers if server is not leader)
        token = leader.request("POST", "/v1/acl/bootstrap").json()["SecretID"]
        all_alive = {f"{server.name}.global": "alive" for server in servers}
        with only_reads(observer):
            assert "set NOMAD_TOKEN" in moot("members", NOMAD_ADDR=observer.url).stderr
            monkeypatch.setenv("NOMAD_TOKEN", token)
            until(lambda: statuses(NOMAD_ADDR=observer.url) == statuses(NOMAD_ADDR=client.url) == all_alive, "lists")
            assert problems(NOMAD_ADDR=observer.url) == problems(NOMAD_ADDR=client.url) == {}
            for command in ("force-leave --prune s1", "join 127.0.0.1", "leave", "keys rotate", "event deploy"):
                assert "real Nomad" in moot(*command.split(), NOMAD_ADDR=observer.url).stderr
            row = {"observer": f"{observer.name}.global", "subject": f"{other.name}.global", "status": "alive"}
            served("--address", observer.url, wanted=lambda record: row.items() <= record.items())

            leader.pause()
            other.kill()
            problem = problems(NOMAD_ADDR=observer.url)["leaderless"]
            assert statuses(NOMAD_ADDR=observer.url) == all_alive  # gossip needs at least 30 s to notice
        assert f"{leader.name}.global ({leader.host}:4648) does not answer" in problem["evidence"]
        assert f"{other.name}.global ({other.host}:4648) refuses connections" in problem["evidence"]
        assert problem["command"] == f"nomad operator raft list-peers -address={observer.url} -stale"


def test_consul_with_a_token_from_a_healthy_cluster_to_a_lost_leader(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    acl = {"enabled": True, "default_policy": "deny", "tokens": {"master": CONSUL_TOKEN, "agent": CONSUL_TOKEN}}
    with Site() as site:
        *servers, client = site.consul_agents(4, servers=3, acl=acl)
        leader = next(server for server in servers if server.get("/v1/status/leader") == f"{server.host}:8300")
        observer, other = (server for server in servers if server is not leader)
        all_alive = dict.fromkeys(["c1", "c2", "c3", "c4"], "alive")
        monkeypatch.setenv("CONSUL_HTTP_ADDR", f"{observer.host}:8500")
        (token_file := tmp_path / "token").write_text(f"{CONSUL_TOKEN}\n")
        until(lambda: statuses(CONSUL_HTTP_TOKEN_FILE=str(token_file)) == all_alive, "the members")

        # a token that may read nodes, but not the agent's own name
        admin = {"X-Consul-Token": CONSUL_TOKEN}
        policy = {"Name": "nodes", "Rules": 'node_prefix "" { policy = "read" }'}
        until(lambda: leader.request("PUT", "/v1/acl/policy", policy, admin).status == 200, "a policy")
        reader = leader.request("PUT", "/v1/acl/token", {"Policies": [{"Name": "nodes"}]}, admin).json()["SecretID"]
        until(lambda: moot("members", CONSUL_HTTP_TOKEN=reader).stderr.startswith(f"{observer.name} ("), "a list")

        with only_reads(observer):
            assert "set CONSUL_HTTP_TOKEN" in moot("members").stderr
            monkeypatch.setenv("CONSUL_HTTP_TOKEN", CONSUL_TOKEN)
            assert problems() == {}
            rows = [line.split() for line in moot("members").stdout.splitlines()[1:]]
            assert sorted(row[3] for row in rows) == ["client", "server", "server", "server"]
            assert "real Consul" in moot("force-leave", "c4").stderr

            client.kill()
            row = {"observer": observer.name, "subject": "c4", "status": "failed"}
            addresses = [
                "--address",
                observer.url,
                "--address",
                client.url,
            ]  # one of them is down
            served(*addresses, wanted=lambda record: row.items() <= record.items())
            assert problems()["failed"]["command"] == f"consul force-leave -http-addr={observer.url} c4"

            leader.pause()
            other.pause()
            problem = problems()["leaderless"]
        assert f"{leader.name} ({leader.host}:8301) does not answer" in problem["evidence"]
        assert problem["command"] == f"consul operator raft list-peers -http-addr={observer.url} -stale"


def test_servers_that_each_start_their_own_cluster_are_reported() -> None:
    with Site() as site:
        first, second = (site.consul_agent(number, 2, bootstrap_expect=1) for number in (1, 2))
        until(lambda: bool(first.get("/v1/status/leader")), "a leader")
        until(lambda: "separate-clusters" in problems("--address", first.url), "the diagnosis")
        evidence = problems("--address", first.url)["separate-clusters"]["evidence"]
        assert evidence.endswith(f"{first.host}:8300 does not include {second.name}")


def test_each_product_is_reached_with_its_own_tls_variables(tmp_path: Path) -> None:
    variables: dict[str, str] = {}
    files = {}
    for prefix, server_name in (("NOMAD", "server.global.nomad"), ("CONSUL", "server.dc1.consul")):
        authority = Authority(tmp_path, prefix)
        files[prefix] = authority.block(authority.issue(server_name, names=[server_name]))
        user = authority.issue(f"{prefix}-user")
        variables |= {
            f"{prefix}_CACERT": authority.ca_file,
            f"{prefix}_TLS_SERVER_NAME": server_name,
            f"{prefix}_CLIENT_CERT": user.cert_file,
            f"{prefix}_CLIENT_KEY": user.key_file,
        }

    def is_healthy(url: str) -> bool:
        return moot("why", "--address", url, **variables).returncode == 0

    with Site() as nomad_site, Site() as consul_site:
        server = nomad_site.nomad_server(1, tls={"http": True, "verify_https_client": True, **files["NOMAD"]})
        agent = consul_site.consul_agent(1, 1, ports={"https": 8443}, verify_incoming_https=True, **files["CONSUL"])
        nomad_url, consul_url = f"https://{server.host}:4646", f"https://{agent.host}:8443"
        for url, name in ((nomad_url, "s1.global"), (consul_url, "c1")):
            until(partial(is_healthy, url), "a leader")
            assert statuses("--address", url, **variables) == {name: "alive"}

        without_scheme = {"CONSUL_HTTP_ADDR": f"{agent.host}:8443", "CONSUL_HTTP_SSL": "true"}
        assert statuses(**variables, **without_scheme) == {"c1": "alive"}
        assert "CONSUL_CACERT sets the CA file" in moot("members", **without_scheme).stderr
        unverified = {name: value for name, value in variables.items() if "CLIENT" in name}
        assert statuses(CONSUL_HTTP_SSL_VERIFY="false", **unverified, **without_scheme) == {"c1": "alive"}
