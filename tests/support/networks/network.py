"""Two LANs and a router, to which tests add hosts."""

import shutil
from contextlib import ExitStack
from functools import cache

from tests.support.networks.hosts import Host, NetworkError, Rule, search_path

LANS = (1, 2)
PACKAGES = {"ip": "iproute2", "nft": "nftables", "unshare": "util-linux", "nsenter": "util-linux", "mount": "mount"}
"""The programs that a network needs, and their packages in Debian."""
FORWARD_IPV4 = "echo 1 >/proc/sys/net/ipv4/ip_forward"


class Network(ExitStack):
    """The LANs 10.9.1.0/24 and 10.9.2.0/24, which are also fd09:1::/64 and fd09:2::/64, and a router between them.

    The router's firewall sees only packets that it routes. Leaving the `with` block ends all hosts and their
    processes. Networks are independent of each other, so all can use the same addresses.
    """

    def __init__(self) -> None:
        super().__init__()
        self.router = Host("router")
        self.callback(self.router.close)
        self.hosts: list[Host] = []
        try:
            self._set_up_router()
        except NetworkError:
            self.close()
            raise

    def _set_up_router(self) -> None:
        self.router.shell(
            FORWARD_IPV4,
            "echo 1 >/proc/sys/net/ipv6/conf/all/forwarding",
            "for file in /proc/sys/net/bridge/bridge-nf-call-*; do test ! -e $file || echo 0 >$file; done",
        )
        for lan in LANS:
            self.router.shell(
                f"ip link add lan{lan} up type bridge mcast_snooping 0",
                f"ip address add {gateway(lan)}/24 dev lan{lan}",
                f"ip address add {gateway6(lan)}/64 dev lan{lan} nodad",
            )

    def add_bare_host(self, name: str) -> Host:
        """Add a host that has only a loopback interface."""
        host = Host(name, sibling=self.router)
        self.callback(host.close)
        self.hosts.append(host)
        return host

    def add_host(self, number: int, lan: int = 1) -> Host:
        """Add the host hNUMBER, with 10.9.LAN.NUMBER and fd09:LAN::NUMBER on eth0, and with default routes."""
        host = self.add_bare_host(f"h{number}")
        host.ip, host.ip6 = f"10.9.{lan}.{number}", f"fd09:{lan}::{number}"
        self.plug(host, "eth0", f"{host.ip}/24", f"{host.ip6}/64", lan=lan)
        host.shell(f"ip route add default via {gateway(lan)}", f"ip route add default via {gateway6(lan)}")
        return host

    def plug(self, host: Host, interface: str, *addresses: str, lan: int = 1) -> None:
        """Connect a new interface of a host to a LAN. Addresses have a prefix length, as in 10.9.1.7/24."""
        port = f"{host.name}-{interface}"
        self.router.shell(_veth(port, host, interface), f"ip link set {port} master lan{lan}")
        _configure(host, interface, *addresses)

    def add_container(self, number: int, host: Host) -> Host:
        """Add the host cNUMBER at 172.17.NUMBER.2, behind `host`. Other hosts need NAT rules to reach it."""
        container = self.add_bare_host(f"c{number}")
        container.ip, host_ip = f"172.17.{number}.2", f"172.17.{number}.1"
        host.shell(FORWARD_IPV4, _veth(container.name, container, "eth0"))
        _configure(host, container.name, f"{host_ip}/24")
        _configure(container, "eth0", f"{container.ip}/24")
        container.shell(f"ip route add default via {host_ip}")
        return container


def gateway(lan: int) -> str:
    """The router's IPv4 address in a LAN."""
    return f"10.9.{lan}.254"


def gateway6(lan: int) -> str:
    """The router's IPv6 address in a LAN."""
    return f"fd09:{lan}::fffe"


def _veth(name: str, peer: Host, peer_name: str) -> str:
    """The command that creates a pair of interfaces, of which one is on `peer`."""
    return f"ip link add {name} up type veth peer name {peer_name} netns /proc/{peer.pid}/ns/net"


def _configure(host: Host, interface: str, *addresses: str) -> None:
    commands = [
        f"ip address add {address} dev {interface} {'nodad' if ':' in address else ''}" for address in addresses
    ]
    host.shell(*commands, f"ip link set {interface} up")


@cache
def why_unavailable() -> str | None:
    """The reason why this user cannot build networks on this machine, or None if a trial succeeds."""
    for program, package in PACKAGES.items():
        if shutil.which(program, path=search_path()) is None:
            return f"{program} is not installed (Debian's package {package})"
    try:
        with Network() as network:
            network.add_host(1).apply(Rule("input", "", "reject"), Rule("postrouting", "", "masquerade"))
    except NetworkError as error:
        return str(error)
    return None
