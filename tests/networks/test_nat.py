"""Members whose packets have another source than the address that they advertise."""

import json

import pytest

from tests.networks.pools import problems, wait_until_agreed
from tests.support.networks.agents import Member, start_member
from tests.support.networks.hosts import Rule
from tests.support.networks.network import Network
from tests.support.processes import MOOT, until

pytestmark = [pytest.mark.slow, pytest.mark.live]

PUBLIC_IP = "198.51.100.2"


def test_members_that_advertise_a_second_address_get_acks_and_coordinates(network: Network) -> None:
    members: list[Member] = []
    for number in (1, 2, 3):
        host, second_ip = network.add_host(number), f"10.9.1.{100 + number}"
        host.shell(f"ip address add {second_ip}/24 dev eth0")  # packets still leave from the first address
        members.append(start_member(host, bind="0.0.0.0", advertise=second_ip, join="10.9.1.101" if members else ""))
    wait_until_agreed(*members)
    newest = members[-1]
    assert newest.acks(timeout=15) == {"h1", "h2", "h3"}
    until(lambda: newest.has_coordinate("h1") and newest.has_coordinate("h2"), "h3 has its peers' coordinates")


def test_a_member_that_cannot_reach_its_own_public_address_is_healthy(network: Network) -> None:
    outside, inside = network.add_host(1), network.add_host(2, lan=2)
    network.router.apply(
        Rule("prerouting", f"iifname lan1 ip daddr {PUBLIC_IP}", f"dnat ip to {inside.ip}"),
        Rule("postrouting", f"oifname lan1 ip saddr {inside.ip}", f"snat ip to {PUBLIC_IP}"),
    )
    handler = "--event-handler=query=echo hello"
    peer = start_member(outside, handler)
    hidden = start_member(inside, handler, bind="0.0.0.0", advertise=PUBLIC_IP, join=outside.ip)
    wait_until_agreed(peer, hidden)

    lines = inside.run(*MOOT, "query", "load", "--timeout=15s", "--json").stdout.splitlines()
    assert {reply["from"] for reply in map(json.loads, lines) if reply["type"] == "response"} == {"h1", "h2"}
    assert problems(hidden) == problems(peer) == []
