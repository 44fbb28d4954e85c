"""Names that get no DNS response, or whose records are stale."""

import pytest

from tests.support.networks.agents import start_member, start_nomad_style
from tests.support.networks.dns import serve_dns
from tests.support.networks.hosts import Rule
from tests.support.networks.network import Network
from tests.support.processes import until, within

pytestmark = [pytest.mark.slow, pytest.mark.live]

JOIN_TIMEOUT = 10.0
"""Seconds that an agent waits for a name, or for a connection to one address."""


def test_a_name_without_a_response_does_not_delay_other_addresses(network: Network) -> None:
    first, second = network.add_host(1), network.add_host(2)
    with serve_dns(network, {"slow.test": None, "seed.test": [first.ip]}):
        seed = start_member(first)
        start_member(second, "--retry-join=seed.test", join="slow.test")
        assert within(0.7 * JOIN_TIMEOUT, lambda: "h2" in seed.alive())


def test_many_stale_records_cost_about_one_timeout(network: Network) -> None:
    # resolvers sort addresses by their similarity to the client's, which puts the live one last
    live, joining = network.add_host(1, lan=2), network.add_host(2)
    stale = [f"10.9.1.{number}" for number in range(8, 32)]
    joining.shell(*(f"ip route add {ip} via 10.9.1.254" for ip in stale))
    silence = network.router.apply(Rule("forward", f"ip daddr {stale[0]}-{stale[-1]}", "drop"))
    network.router.shell("echo 0 | tee /proc/sys/net/ipv4/conf/*/send_redirects")
    with serve_dns(network, {"pods.test": [*stale, live.ip]}):
        seed = start_member(live)
        start_member(joining, join="pods.test")
        assert within(2 * JOIN_TIMEOUT, lambda: "h2" in seed.alive())
    assert silence.packets() > 0


def test_a_client_tries_all_addresses_of_a_name(network: Network) -> None:
    server, empty, client = network.add_host(1, lan=2), network.add_host(2), network.add_host(3)
    with serve_dns(network, {"servers.test": [empty.ip, server.ip]}):
        start_nomad_style(server, "--bind=0.0.0.0")
        agent = start_nomad_style(client, "--client", "--servers=servers.test")
        until(lambda: agent.get("/v1/agent/servers") == (200, [f"{server.ip}:4647"]), "the client has its server")
        assert agent.get("/v1/agent/health")[0] == 200


def test_a_client_without_a_server_is_unhealthy_and_says_why(network: Network) -> None:
    empty, client = network.add_host(1), network.add_host(2)
    with serve_dns(network, {"servers.test": [empty.ip]}):
        agent = start_nomad_style(client, "--client", "--servers=servers.test")
        until(lambda: "WARN" in agent.log(), "the client has tried its server")
        status, health = agent.get("/v1/agent/health")
    assert (status, health["client"]["ok"]) == (500, False)
    assert "refused" in health["client"]["message"].lower()
