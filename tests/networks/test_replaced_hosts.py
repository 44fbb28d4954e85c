"""A member's name appears at a new address."""

import time

import pytest

from tests.networks.pools import problems, start_pool, wait_until_agreed
from tests.support.networks.agents import start_member
from tests.support.networks.network import Network
from tests.support.processes import until, within

pytestmark = [pytest.mark.slow, pytest.mark.live]


def test_a_replaced_pod_takes_over_its_name_once_the_old_entry_has_failed(network: Network) -> None:
    *peers, old = start_pool(network, 3)
    old.host.shell("ip link delete eth0")
    old.process.kill()
    new = start_member(network.add_host(4), name=old.name, join=peers[0].host.ip)

    def is_replaced() -> bool:
        return all(peer.alive().get(old.name) == new.host.ip for peer in peers)

    until(lambda: is_replaced() or all(old.name in peer.failures() for peer in peers), "the old entry has failed")
    assert within(15, is_replaced)  # a periodic push/pull or reconnect would take 30 s
    wait_until_agreed(*peers, new)
    assert "name" not in [problem["situation"] for problem in problems(peers[0])]


def test_a_paused_member_keeps_its_name(network: Network) -> None:
    *peers, paused = start_pool(network, 3)
    paused.process.pause()
    until(lambda: all(paused.name in peer.failures() for peer in peers), "the paused member has failed")

    twin = start_member(network.add_host(4), name=paused.name, join=peers[0].host.ip)
    time.sleep(8)  # long enough for a takeover
    assert [peer.members()[paused.name].address.host for peer in peers] == [paused.host.ip] * 2

    twin.process.kill()
    paused.process.resume()
    wait_until_agreed(*peers, paused)
