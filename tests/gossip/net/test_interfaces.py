"""Which address a host advertises, address templates, and sockets that listen on all addresses."""

import errno
import socket
from collections.abc import Callable
from ipaddress import ip_address, ip_interface
from typing import Any, TypeAlias
from unittest.mock import Mock

import pytest

from moot.agent.config.values import ENDPOINT, IP, IPS, parse_ip
from moot.common.errors import ConfigError
from moot.common.syntax import Text
from moot.gossip.address import Address
from moot.gossip.net import interfaces, sockets
from moot.gossip.net.interfaces import InterfaceAddress, advertised
from moot.gossip.net.sockets import bind_socket, listen_socket

WILDCARD = Address.parse("0.0.0.0", 7946)
Configure: TypeAlias = Callable[[str], None]


@pytest.fixture
def configure(monkeypatch: pytest.MonkeyPatch) -> Configure:
    """Pretend to be a host with interfaces such as `eth0 10.0.0.2/24 default, wlan0 10.1.0.2/24 down`.

    An address after those words is the destination of a further route.
    """

    def apply(description: str) -> None:
        rows = [row.split() for row in f"lo 127.0.0.1/8, {description}".split(",")]
        entries = [InterfaceAddress(name, ip_interface(address)) for name, address, *_ in rows]

        def source_address(destination: interfaces.Ip) -> interfaces.Ip | None:
            up = [(entry, row) for entry, row in zip(entries, rows, strict=True) if "down" not in row]
            direct = [
                entry.ip for entry, row in up if destination in entry.address.network or str(destination) in row
            ]
            default = [entry.ip for entry, row in up if "default" in row and entry.ip.version == destination.version]
            return next(iter(direct + default), None)

        routes = {ip_address(word) for row in rows for word in row[2:] if word[0].isdigit()}
        monkeypatch.setattr(interfaces, "route_destinations", lambda: routes | {entry.ip for entry in entries})
        monkeypatch.setattr(interfaces, "source_address", source_address)
        for module in ("moot.gossip.net.interfaces", "moot.agent.config.templates"):
            monkeypatch.setattr(f"{module}.interface_addresses", lambda: entries)

    return apply


@pytest.mark.parametrize(
    ("host", "expected"),
    [
        ("eth1 192.168.0.2/24, bond0 10.0.0.2/24 default", "10.0.0.2"),
        ("docker0 172.17.0.1/16, eth0 10.0.0.2/24", "10.0.0.2"),
        ("eth0 192.168.0.2/24 down, wlan0 10.0.0.2/24", "10.0.0.2"),
        ("eth0 100.96.1.3/32 default", "100.96.1.3"),
        ("eth0 fe80::4/64, eth0 fd00::4/64 default", "fd00::4"),
        ("eth0 fd00::4/64 default, eth0 10.0.0.2/24 default", "10.0.0.2"),
        ("eth0 11.0.0.2/24 default, eth1 10.0.0.2/24", "10.0.0.2"),
        ("docker0 172.17.0.1/16, eth0 2600::2/64 default", "2600::2"),
        ("kube-ipvs0 10.96.0.1/32 down, lo 10.9.0.1/24, eth0 11.0.0.2/24 default", "11.0.0.2"),
        ("eth0 10.0.0.100/32, eth0 10.0.0.2/24 default", "10.0.0.2"),
        ("docker0 172.17.0.1/16", "172.17.0.1"),
        ("eth0 11.0.0.2/24 default, wg0 10.0.0.2/32 10.8.0.0", "10.0.0.2"),
        ("eth0 11.0.0.2/24 default, dummy0 10.0.0.2/32", "11.0.0.2"),
        ("eth1 192.168.0.2/24, eth2 10.0.0.2/16", "10.0.0.2"),
    ],
)
def test_a_wildcard_is_advertised_as_the_most_likely_address(configure: Configure, host: str, expected: str) -> None:
    configure(host)
    assert advertised(None, WILDCARD) == Address.parse(expected, 7946)


@pytest.mark.parametrize(
    "name", ["nomad", "weave", "cilium_host", "tunl0", "vxlan.calico", "vxlan-v6.calico", "wireguard.cali"]
)
def test_the_interfaces_of_container_networks_come_last(configure: Configure, name: str) -> None:
    configure(f"eth0 11.0.0.2/24 default, {name} 172.26.64.1/20, nomad-lan 10.0.0.2/24")
    assert list(map(str, interfaces.usable_addresses())) == ["10.0.0.2", "11.0.0.2", "172.26.64.1"]


def test_a_host_without_a_network_has_nothing_to_advertise(configure: Configure) -> None:
    configure("eth0 10.0.0.2/24 down, eth1 169.254.0.2/16")
    with pytest.raises(ConfigError, match="no address that other hosts can reach"):
        advertised(None, WILDCARD)


def test_the_real_interfaces_and_routes_can_be_read() -> None:
    loopback = ip_address("127.0.0.1")
    assert loopback in [entry.ip for entry in interfaces.interface_addresses()]
    assert interfaces.source_address(loopback) == loopback


@pytest.mark.linux
def test_the_real_routes_include_the_loopback_network() -> None:
    assert ip_address("127.0.0.0") in interfaces.route_destinations()


# ---- values in a configuration

HOST = (
    "eth10 10.1.0.2/24, eth1 fd00::2/64, eth1 10.0.0.100/32, eth1 10.0.0.2/24 default, wg0 fe80::9/64, wg0 fd09::2/64"
)


@pytest.mark.parametrize(
    ("kind", "text", "expected"),
    [
        (IP, '{{ GetInterfaceIP "eth1" }}', "10.0.0.2"),
        (IP, "{{- GetInterfaceIP `^wg` -}}", "fd09::2"),
        (IP, "{{GetPrivateIP}}", "10.0.0.2"),
        (IPS, '127.0.0.1 {{ GetInterfaceIP "eth10" }} {{ GetPrivateIP }}', "127.0.0.1 10.1.0.2 10.0.0.2"),
        (ENDPOINT, "{{ GetPrivateIP }}:4647", "10.0.0.2:4647"),
        (ENDPOINT, '{{ GetInterfaceIP "wg0" }}:4647', "[fd09::2]:4647"),
        (ENDPOINT, "[fe80::9%wg0]:4647", "[fe80::9%wg0]:4647"),
    ],
)
def test_templates_are_replaced_by_addresses(configure: Configure, kind: Text[Any], text: str, expected: str) -> None:
    configure(HOST)
    assert kind.show(kind.parse(text)) == expected


@pytest.mark.parametrize(
    ("text", "error"),
    [
        ('{{ GetPrivateInterfaces | attr "address" }}', "unsupported address template {{ GetPrivateInterfaces"),
        ("{{ GetPublicIP }}", "unsupported address template {{ GetPublicIP }}; moot supports only"),
        ('{{ GetInterfaceIP "ens5" }}', "ens5, but on this host only these have an IP address: lo, eth0"),
        ('{{ GetInterfaceIP "(" }}', "invalid interface pattern"),
        ("{{ GetPrivateIP }}", "no private IP address"),
        ("{{ GetPrivateIP", "without its closing"),
    ],
)
def test_an_unusable_template_is_named(configure: Configure, text: str, error: str) -> None:
    configure("eth0 11.0.0.2/24 default")
    with pytest.raises(ValueError, match=error):
        parse_ip(text)


@pytest.mark.parametrize(("records", "expected"), [(["fd00::1"], "fd00::1"), (["fd00::1", "10.0.0.1"], "10.0.0.1")])
def test_a_name_may_have_only_an_ipv6_address(
    monkeypatch: pytest.MonkeyPatch, records: list[str], expected: str
) -> None:
    results = [(socket.AF_INET6 if ":" in ip else socket.AF_INET, 0, 0, "", (ip, 0)) for ip in records]
    monkeypatch.setattr(socket, "getaddrinfo", lambda *arguments, **options: results)
    assert str(parse_ip("one.test")) == expected


def test_a_lack_of_file_descriptors_is_no_error_for_a_link_local_address(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("ifaddr.get_adapters", Mock(side_effect=OSError(errno.EMFILE, "Too many open files")))
    assert not interfaces.is_this_host(Address.parse("fe80::1", 7946))


# ---- sockets


@pytest.mark.skipif(interfaces.source_address(ip_address("::1")) is None, reason="this host has no IPv6")
@pytest.mark.parametrize("wildcard", ["0.0.0.0", "::"])
def test_a_wildcard_serves_both_families(wildcard: str) -> None:
    with listen_socket(wildcard, 0) as listener:
        for host in ("127.0.0.1", "::1"):
            socket.create_connection((host, listener.getsockname()[1]), 5).close()


def test_a_wildcard_serves_ipv4_on_a_host_without_ipv6(monkeypatch: pytest.MonkeyPatch) -> None:
    bind = sockets._bind

    def bind_ipv4(family: socket.AddressFamily, *arguments: Any) -> socket.socket:
        if family == socket.AF_INET6:
            raise OSError(errno.EAFNOSUPPORT, "Address family not supported by protocol")
        return bind(family, *arguments)

    monkeypatch.setattr(sockets, "_bind", bind_ipv4)
    with listen_socket("::", 0) as listener:
        assert listener.getsockname()[0] == "0.0.0.0"


@pytest.mark.parametrize(
    ("host", "error"), [("fe80::1", "as in fe80::1%eth0"), ("fe80::1%none9", "no interface none9")]
)
def test_a_link_local_address_needs_its_interface(host: str, error: str) -> None:
    with pytest.raises(OSError, match=error):
        bind_socket(host, 0, socket.SOCK_DGRAM)
