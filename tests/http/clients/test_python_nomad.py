"""python-nomad. It sends POST for changes, asks for gzip, and returns the JSON as it is."""

from collections.abc import Callable
from typing import Any

import nomad
import pytest
from nomad.api import exceptions

from moot.http.unserved import NO_WORKLOADS
from tests.http.clients.conftest import Federation, SecuredAgent
from tests.support.agents import Agent, Pool
from tests.support.processes import TIMEOUT

pytestmark = pytest.mark.live


def client(agent: Agent, **options: str) -> nomad.Nomad:
    return nomad.Nomad(address=agent.url, timeout=TIMEOUT, **options)


def refused(call: Callable[[], object], kind: type[Exception] = exceptions.BaseNomadException) -> tuple[int, str]:
    """The status and body of the error that a call raises, which is of exactly this kind."""
    with pytest.raises(kind) as caught:
        call()
    assert type(caught.value) is kind
    answer: Any = vars(caught.value)["nomad_resp"]
    return answer.status_code, answer.text


def test_an_agent_describes_itself_and_the_pool(federation: Federation) -> None:
    api = client(federation.e1)
    itself = api.agent.get_agent()
    assert itself["config"]["AdvertiseAddrs"]["HTTP"] == federation.e1.started["http"]
    assert (itself["member"]["Name"], itself["stats"]["serf"]["encrypted"]) == ("e1.europe", "true")
    listed = api.agent.get_members()
    assert (listed["ServerName"], listed["ServerRegion"], listed["ServerDC"]) == ("e1", "europe", "fra")
    addresses = {member["Name"]: f"{member['Addr']}:{member['Tags']['port']}" for member in listed["Members"]}
    agents = (federation.e1, federation.g1, federation.g2)
    assert addresses == {agent.started["name"]: agent.started["rpc"] for agent in agents}
    gauges = {
        (gauge["Name"], *gauge["Labels"].values()): gauge["Value"] for gauge in api.metrics.get_metrics()["Gauges"]
    }
    assert gauges["moot_members", "alive"] == 3


def test_a_client_agent_has_a_list_of_servers(federation: Federation) -> None:
    agent = client(federation.c1).agent
    servers = sorted([federation.g1.started["rpc"], federation.g2.started["rpc"]])
    assert agent.update_servers(servers) == 200
    assert agent.get_servers() == servers
    status, text = refused(lambda: agent.update_servers([servers[0], "a:x"]), exceptions.BadRequestNomadException)
    assert (status, "address x: invalid port" in text) == (400, True)
    assert agent.get_servers() == servers
    assert refused(lambda: agent.force_leave("g1.global")) == (501, "Invalid method")
    assert refused(client(federation.g1).agent.get_servers) == (501, "Invalid method")


def test_leaders_peers_and_regions(federation: Federation) -> None:
    g1, g2, e1 = (agent.started["rpc"] for agent in (federation.g1, federation.g2, federation.e1))
    api = client(federation.g2)
    assert (api.status.leader.get_leader(), api.status.peers.get_peers()) == (g1, sorted([g1, g2]))
    assert (g2 in api.status.peers, e1 in api.status.peers) == (True, False)
    assert (list(api.regions), "asia" in api.regions) == (["europe", "global"], False)
    there = client(federation.g2, region="europe").status
    assert (there.leader.get_leader(), there.peers.get_peers()) == (e1, [e1])
    nowhere = client(federation.g2, region="asia").status
    assert refused(nowhere.leader.get_leader) == (500, "No path to region")


def test_a_member_joins_fails_and_is_forced_to_leave() -> None:
    with Pool() as pool:
        a, b = pool.start("a", 1), pool.start("b", 2)
        agent = client(a).agent
        missed = agent.join_agent("127.0.0.1:1")
        assert missed["num_joined"] == 0
        assert "Failed to join 127.0.0.1: dial tcp 127.0.0.1:1: connect: connection refused" in missed["error"]
        assert agent.join_agent([b.started["gossip"], "127.0.0.1:1"]) == {"num_joined": 1, "error": ""}
        b.process.kill()
        a.wait_for_status("b.global", "failed")
        assert agent.force_leave("b.global") == 200
        a.wait_for_status("b.global", "left")


def test_each_kind_of_error_has_its_class(federation: Federation) -> None:
    api = client(federation.g1)
    bad = exceptions.BadRequestNomadException
    assert refused(lambda: api.agent.join_agent([]), bad) == (400, "missing address to join")
    assert refused(api.jobs.get_jobs, exceptions.URLNotFoundNomadException) == (404, NO_WORKLOADS)


def test_tokens_and_certificates_are_sent(secured: SecuredAgent, monkeypatch: pytest.MonkeyPatch) -> None:
    cert = (secured.pair.cert_file, secured.pair.key_file)
    anonymous = nomad.Nomad(address=secured.url, verify=secured.ca_file, cert=cert, timeout=TIMEOUT)
    denied = exceptions.URLNotAuthorizedNomadException
    assert refused(anonymous.agent.get_members, denied) == (403, "Permission denied")
    with pytest.raises(exceptions.BaseNomadException):
        nomad.Nomad(address=secured.url, token=secured.token, verify=secured.ca_file).agent.get_members()
    for variable, value in secured.environment().items():
        monkeypatch.setenv(variable, value)
    assert nomad.Nomad(verify=secured.ca_file).agent.get_members()["ServerName"] == "s"
