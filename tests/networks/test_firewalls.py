"""Firewalls that reject packets for a moment, and paths that drop large packets."""

import os
import time

import pytest

from tests.networks.pools import start_pool, wait_until_agreed
from tests.support.networks.agents import GOSSIP, start_member
from tests.support.networks.hosts import Rule
from tests.support.networks.network import Network
from tests.support.processes import until

pytestmark = [pytest.mark.slow, pytest.mark.live]


def test_a_firewall_reload_fails_no_member(network: Network) -> None:
    first, second, reloading = start_pool(network, 3)
    rejected = 0
    for number in range(3):
        rules = reloading.host.apply(Rule("input", GOSSIP, "reject"), seconds=1.5)
        first.send_event(f"deploy-{number}")  # its gossip runs into the firewall
        time.sleep(6)  # the reload, and then the three probe intervals after which refusals count as a crash
        rejected += rules.packets()
    assert rejected > 0
    assert first.failures() + second.failures() + reloading.failures() == []


def test_a_burst_of_events_fits_the_smallest_mtu_of_ipv6(network: Network) -> None:
    near, far = network.add_host(1), network.add_host(2, lan=2)
    tunnel = network.router.apply(Rule("forward", "meta l4proto udp meta length > 1280", "drop"))
    sender, receiver = start_member(near, bind=near.ip6), start_member(far, bind=far.ip6, join=near.ip6)
    wait_until_agreed(sender, receiver)

    names = {f"deploy-{number}" for number in range(120)}
    with sender.rpc() as rpc:
        for number, name in enumerate(names):
            rpc.call("event", Name=name, Payload=os.urandom(20 + number), Coalesce=False)
    until(lambda: receiver.events() == names or tunnel.packets() > 0, "all events have arrived")
    assert tunnel.packets() == 0

    near.send_datagram(far.ip6, 9, bytes(1280 - 40 - 8 + 1))  # one byte too many, with IPv6 and UDP headers
    until(lambda: tunnel.packets() == 1, "the path drops a larger packet")
