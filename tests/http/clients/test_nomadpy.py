"""nomadpy, a port of Nomad's Go client.

It sends PUT for changes, decodes responses into typed objects, adds `region`, `namespace` and `wait` of
its configuration to any call, and treats any status but 200 as an error.
"""

import base64
import signal
from collections.abc import Callable
from datetime import timedelta
from typing import Any

import pytest
from nomadpy import Client, Config, QueryOptions, TLSConfig, UnexpectedResponseError

from tests.http.clients.conftest import Federation, SecuredAgent
from tests.support.agents import Agent, Pool
from tests.support.processes import until

pytestmark = pytest.mark.live


def client(agent: Agent, **options: Any) -> Client:
    return Client(Config(address=agent.url, **options))


def refused(call: Callable[[], object]) -> tuple[int, str]:
    """The status and body of the error that a call raises."""
    with pytest.raises(UnexpectedResponseError) as caught:
        call()
    return caught.value.status_code, caught.value.body


def test_an_agent_describes_itself_and_the_pool(federation: Federation) -> None:
    agent = client(federation.e1).agent
    assert (agent.node_name(), agent.datacenter(), agent.region()) == ("e1.europe", "fra", "europe")
    itself = agent.self()
    assert f"{itself.member.addr}:{itself.member.port}" == federation.e1.started["gossip"]
    assert (itself.member.protocol_cur, itself.stats["serf"]["members"]) == (2, "3")
    assert itself.config["Server"]["Enabled"] is True
    health = agent.health()
    assert (health.server.ok, health.server.message, health.client) == (True, "ok", None)
    listed = agent.members()
    assert (listed.server_name, listed.server_region, listed.server_dc) == ("e1", "europe", "fra")
    assert {member.name: member.status for member in listed.members} == dict.fromkeys(
        ("e1.europe", "g1.global", "g2.global"), "alive"
    )


def test_a_client_agent_has_a_list_of_servers(federation: Federation) -> None:
    agent = client(federation.c1).agent
    member = agent.self().member
    assert (member.name, member.status, member.addr, member.tags) == ("", "none", None, None)
    servers = [federation.g1.started["rpc"], federation.g2.started["rpc"]]
    agent.set_servers(["127.0.0.1:1", servers[1]])
    assert agent.servers() == ["127.0.0.1:1", servers[1]]
    agent.set_servers(servers)
    assert agent.servers() == sorted(servers)
    assert refused(lambda: agent.set_servers([])) == (400, "missing server address")
    assert refused(client(federation.g1).agent.servers) == (501, "Invalid method")


def test_leaders_peers_and_regions(federation: Federation) -> None:
    g1, g2, e1 = (agent.started["rpc"] for agent in (federation.g1, federation.g2, federation.e1))
    api = client(federation.g1)
    assert (api.status.leader(), api.status.region_leader("europe")) == (g1, e1)
    assert api.status.peers() == sorted([g1, g2])
    assert api.regions.list() == ["europe", "global"]
    assert refused(lambda: api.status.region_leader("asia")) == (500, "No path to region")


def test_parameters_that_a_configuration_adds_to_each_call_do_no_harm(federation: Federation) -> None:
    api = client(federation.g1, region="europe", namespace="apps", wait_time=timedelta(seconds=2))
    assert api.agent.node_name() == "g1.global"
    assert api.status.leader() == federation.e1.started["rpc"]
    waiting = QueryOptions(allow_stale=True, wait_index=7, wait_time=timedelta(seconds=30))
    assert len(api.agent.members(waiting).members) == 3


def test_members_join_fail_and_are_pruned() -> None:
    with Pool() as pool:
        a, b = pool.start("a", 1), pool.start("b", 2)
        agent = client(a).agent
        with pytest.raises(
            RuntimeError, match=r"failed joining: 1 error occurred:\n\t\* Failed to join 127\.0\.0\.1: dial"
        ):
            agent.join("127.0.0.1:1")
        assert agent.join(b.started["gossip"], "127.0.0.1:1") == (1, "")
        b.process.kill()
        a.wait_for_status("b.global", "failed")
        agent.force_leave("b.global", prune=True)
        until(lambda: [member.name for member in agent.members().members] == ["a.global"], "the end of the member")


def test_the_log_comes_in_frames(federation: Federation) -> None:
    frames = client(federation.g1).stream_json("/v1/agent/monitor?log_level=debug", timeout=30)
    try:
        text = ""
        while "configuration reloaded" not in text:
            federation.g1.process.send_signal(signal.SIGHUP)
            text += base64.b64decode(next(frames).get("Data", "")).decode()
    finally:
        frames.close()


def test_metrics_come_in_both_forms(federation: Federation) -> None:
    operator = client(federation.g1).operator
    summary, _ = operator.metrics_summary()
    assert [gauge.value for gauge in summary.gauges if gauge.display_labels == {"status": "alive"}] == [3]
    assert "# TYPE " in operator.metrics(QueryOptions(params={"format": "prometheus"})).decode()


def test_tokens_and_certificates_are_sent(secured: SecuredAgent, monkeypatch: pytest.MonkeyPatch) -> None:
    files = {"client_cert": secured.pair.cert_file, "client_key": secured.pair.key_file}
    for name in ("", "server.global.nomad"):
        tls = TLSConfig(ca_cert=secured.ca_file, tls_server_name=name, **files)
        authorized = Client(Config(address=secured.url, secret_id=secured.token, tls_config=tls))
        assert authorized.agent.node_name() == "s.global"
        anonymous = Client(Config(address=secured.url, tls_config=tls))
        assert refused(anonymous.agent.members) == (403, "Permission denied")
    for variable, value in secured.environment().items():
        monkeypatch.setenv(variable, value)
    assert Client().agent.members().server_name == "s"
