"""The log and `moot why` name the real cause of a problem."""

import json

import pytest

from tests.networks.pools import problems, start_pool, wait_until_agreed
from tests.support.networks.agents import HostAgent, start_member, start_nomad_style
from tests.support.networks.network import Network
from tests.support.processes import MOOT, until

pytestmark = [pytest.mark.slow, pytest.mark.live]

ADDRESS_LOST = "no longer on this host"


def warnings(agent: HostAgent) -> str:
    return "\n".join(line for line in agent.log().splitlines() if "WARN" in line or "ERROR" in line)


def test_a_lost_address_is_named_and_the_pool_heals_when_it_returns(network: Network) -> None:
    peer, moved = start_pool(network, 2)
    moved.host.shell("ip address delete 10.9.1.2/24 dev eth0", "ip address add 10.9.1.22/24 dev eth0")
    until(lambda: ADDRESS_LOST in warnings(moved), "the log names the cause")
    assert ADDRESS_LOST in json.dumps(problems(moved))
    assert ADDRESS_LOST in " ".join(moved.host.run(*MOOT, "why").stdout.split())
    assert "UDP blocked" not in moved.log()

    moved.host.shell("ip address delete 10.9.1.22/24 dev eth0", "ip address add 10.9.1.2/24 dev eth0")
    wait_until_agreed(peer, moved)
    until(lambda: ADDRESS_LOST not in json.dumps(problems(moved)), "the problem is gone")


def test_a_client_warns_if_all_servers_are_in_other_regions(network: Network) -> None:
    server = start_nomad_style(network.add_host(1), "--bind=0.0.0.0", "--region=eu")
    client = start_nomad_style(network.add_host(2), "--client", f"--servers={server.host.ip}")
    until(lambda: "region" in warnings(client), "the client warns")


def test_two_regions_may_share_a_node_name(network: Network) -> None:
    first, second = network.add_host(1), network.add_host(2)
    europe = start_nomad_style(first, "--bind=0.0.0.0", "--region=eu", name="s1")
    start_nomad_style(second, "--bind=0.0.0.0", "--region=us", f"--retry-join={first.ip}", name="s1")
    until(lambda: len(europe.get("/v1/agent/members")[1]["Members"]) == 2, "the regions have joined")
    assert problems(europe) == []


def test_why_does_not_advise_giving_the_label_to_a_stranger(network: Network) -> None:
    member = start_member(network.add_host(1), "--label=ours")
    stranger = start_member(network.add_host(2), "--label=theirs", join=member.host.ip)
    until(lambda: bool(problems(member)), "the member has noticed the stranger")
    (problem,) = problems(member)
    assert problem["members"] == [stranger.host.ip]
    assert "another pool" in problem["text"]
