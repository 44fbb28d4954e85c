"""Helpers that the tests on real networks share."""

import json
from typing import Any

from tests.support.networks.agents import HostAgent, Member, all_agree, start_member
from tests.support.networks.network import Network
from tests.support.processes import MOOT, until


def start_pool(network: Network, size: int, *options: str) -> list[Member]:
    """Start the members h1, h2 and so on in the first LAN, and wait until they see each other."""
    hosts = [network.add_host(number) for number in range(1, size + 1)]
    members = [start_member(hosts[0], *options)]
    members += [start_member(host, *options, join=hosts[0].ip) for host in hosts[1:]]
    wait_until_agreed(*members)
    return members


def wait_until_agreed(*members: Member) -> None:
    until(lambda: all_agree(members), "all members see each other as alive")


def problems(agent: HostAgent) -> list[dict[str, Any]]:
    """The problems that `moot why` finds on the agent's host."""
    result = agent.host.run(*MOOT, "why", "--json")
    assert result.returncode in (0, 1), result.stderr
    return list(json.loads(result.stdout)["problems"])
