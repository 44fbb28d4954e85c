"""Which address an agent advertises, and in which IP families it listens."""

import json

import pytest

from tests.networks.pools import wait_until_agreed
from tests.support.networks.agents import NomadStyleAgent, Program, all_agree, start_member, start_nomad_style
from tests.support.networks.hosts import Host
from tests.support.networks.network import Network
from tests.support.processes import TIMEOUT, until, within

pytestmark = [pytest.mark.slow, pytest.mark.live]

NOMAD_PORTS = (4646, 4647, 4648)


def advertised(agent: NomadStyleAgent) -> str:
    return str(agent.get("/v1/agent/self")[1]["member"]["Addr"])


@pytest.fixture
def docker_host(network: Network) -> Host:
    """A host whose default route uses bond0 (10.9.1.1), which was created after docker0 and a disabled eth0."""
    host = network.add_bare_host("h1")
    network.plug(host, "eth0", "192.168.7.2/24")
    host.shell(
        "ip link set eth0 down", "ip link add docker0 up type bridge", "ip address add 172.17.0.1/16 dev docker0"
    )
    network.plug(host, "bond0", "10.9.1.1/24")
    host.shell("ip route add default via 10.9.1.254")
    return host


def test_a_wildcard_advertises_the_interface_of_the_default_route(docker_host: Host) -> None:
    assert advertised(start_nomad_style(docker_host, "--bind=0.0.0.0")) == "10.9.1.1"


def test_without_a_default_route_a_wildcard_advertises_an_interface_that_is_up(docker_host: Host) -> None:
    docker_host.shell("ip route delete default", "ip link delete docker0")
    assert advertised(start_nomad_style(docker_host, "--bind=0.0.0.0")) == "10.9.1.1"


@pytest.mark.parametrize(
    ("bind", "ip", "prefix", "router"),
    [("0.0.0.0", "100.96.1.3", 24, "100.96.1.1"), ("::", "fd00:99::4", 64, "fd00:99::1")],
)
def test_a_wildcard_advertises_the_only_address(
    network: Network, bind: str, ip: str, prefix: int, router: str
) -> None:
    host = network.add_bare_host("h1")
    network.plug(host, "eth0", f"{ip}/{prefix}")
    host.shell(f"ip route add default via {router}")
    assert advertised(start_nomad_style(host, f"--bind={bind}")) == ip


@pytest.mark.parametrize(
    ("template", "ip"), [('{{ GetInterfaceIP "docker0" }}', "172.17.0.1"), ("{{ GetPrivateIP }}", "10.9.1.1")]
)
def test_an_address_template_selects_an_interface(docker_host: Host, template: str, ip: str) -> None:
    docker_host.file("agent.json").write_text(json.dumps({"bind_addr": template}))
    assert advertised(start_nomad_style(docker_host, "--config=/run/agent.json", "--http-addr=127.0.0.1")) == ip


@pytest.mark.parametrize("bind", ["0.0.0.0", "::"])
def test_a_wildcard_listens_in_both_families_on_all_ports(network: Network, bind: str) -> None:
    server, client = network.add_host(1), network.add_host(2)
    agent = start_nomad_style(server, f"--bind={bind}")
    until(lambda: "agent started" in agent.log(), "the agent has started")
    addresses = [(ip, port) for ip in (server.ip, server.ip6) for port in NOMAD_PORTS]
    assert [address for address in addresses if not client.can_connect(*address)] == []


def test_members_that_advertise_different_families_exchange_packets(network: Network) -> None:
    first, second = network.add_host(1), network.add_host(2)
    ipv4 = start_member(first, bind="0.0.0.0", advertise=first.ip)
    ipv6 = start_member(second, bind="0.0.0.0", advertise=second.ip6, join=first.ip)
    wait_until_agreed(ipv4, ipv6)
    assert ipv4.acks(TIMEOUT) == ipv6.acks(TIMEOUT) == {"h1", "h2"}


def test_a_serf_seed_that_is_bound_to_a_wildcard_is_joined_again_after_a_restart(network: Network) -> None:
    host = network.add_host(1)
    seed = start_member(host, program=Program.SERF, bind="0.0.0.0")
    peers = [start_member(network.add_host(number), join=host.ip) for number in (2, 3)]
    wait_until_agreed(seed, *peers)
    assert len(peers[0].members()[seed.name].address.ip) == 16
    with seed.rpc() as rpc:
        rpc.call("leave")
    until(lambda: not seed.process.is_running(), "the seed has exited")
    restarted = start_member(host, program=Program.SERF, bind="0.0.0.0")
    assert within(30, lambda: all_agree([restarted, *peers]))  # the periodic join would come after a minute


def test_names_with_only_an_ipv6_address_can_be_bound_advertised_and_joined(network: Network) -> None:
    first, second = network.add_host(1), network.add_host(2)
    for host in (first, second):
        host.file("hosts").write_text(f"{first.ip6} one.test\n{second.ip6} two.test\n")
    one = start_member(first, bind="one.test")
    two = start_member(second, bind="::", advertise="two.test", join="one.test")
    wait_until_agreed(one, two)
    assert one.alive() == {"h1": first.ip6, "h2": second.ip6}


def test_link_local_addresses_keep_their_zone(network: Network) -> None:
    first, second = network.add_bare_host("h1"), network.add_bare_host("h2")
    for number, host in enumerate((first, second), start=1):
        network.plug(host, "eth1", lan=2)  # without a zone, the kernel would choose this interface
        network.plug(host, "eth0", f"fe80::{number}/64")
    one = start_member(first, bind="fe80::1%eth0")
    two = start_member(second, "--join=fe80::1%eth0", bind="fe80::2%eth0")
    wait_until_agreed(one, two)
    assert one.acks(TIMEOUT) == two.acks(TIMEOUT) == {"h1", "h2"}
