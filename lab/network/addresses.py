"""Finds free addresses in 127.0.0.0/8 for a cluster."""

import socket
from collections.abc import Collection, Mapping
from typing import Final

from moot.common.errors import ConfigError
from moot.lab.cluster.discovery import IP_PREFIXES
from moot.lab.cluster.status import Endpoint

NETWORKS: Final = [f"{prefix}{number}" for prefix in IP_PREFIXES for number in range(250)]
FALLBACK_OFFSET: Final = 20_000
"""If a port is taken on all addresses, as by a real Nomad agent, the machine uses one that is higher by this much."""
CLAIM_PORT: Final = 24_649
ATTACKER_HOST: Final = 253
"""The last octet of the IP address that `flood` sends from."""
CLAIM_HOST: Final = 254
"""A cluster reserves its /24 network by binding a socket to the address with this last octet."""


class AddressAllocator:
    """Reserves an unused 127.x.y.0/24 network, and gives each agent an address in it. Raises ConfigError.

    Whenever a network is full, it reserves another one.

    The agents of a cluster that was stopped get their `former` addresses, which are in their snapshots. The networks
    of the addresses in `avoid` are left to other such clusters.
    """

    def __init__(self, former: Mapping[str, Endpoint] | None = None, avoid: Collection[str] = ()) -> None:
        self._former = dict(former or {})
        self._avoid = {_network_of(host) for host in avoid}
        self._claims: list[socket.socket] = []
        hosts = [endpoint.host for endpoint in self._former.values()]
        networks = list(dict.fromkeys(map(_network_of, hosts)))
        for network in networks:
            if not self._reserve(network):
                raise ConfigError(f"another cluster is using the addresses {network}.0/24; shut it down first")
        self._network = networks[-1] if networks else self._reserve_any()
        self._last = max((_number_of(host) for host in hosts if _network_of(host) == self._network), default=0)
        self.attacker = f"{self._network}.{ATTACKER_HOST}"

    def next(self, name: str, ports: Mapping[str, int]) -> Endpoint:
        """The next address at which these ports are free, or else their fallbacks. Raises ConfigError."""
        if former := self._former.pop(name, None):
            ports = {**ports, **former.ports}  # the recipe may have gained a port
            if taken := [port for port in ports.values() if not is_free(former.host, port)]:
                raise ConfigError(f"{name} needs port {taken[0]} again, but another program is using it")
            return Endpoint(former.host, ports)
        spare = f"{self._network}.{CLAIM_HOST}"  # no agent listens there, so only a wildcard can have its ports
        if not all(is_free(spare, port) for port in ports.values()):
            ports = {name: (port + FALLBACK_OFFSET) % 65_536 for name, port in ports.items()}
        if taken := [port for port in ports.values() if not is_free(spare, port)]:
            raise ConfigError(f"port {taken[0]} is not available on this machine; choose another one")
        while True:
            host = self._next_host()
            if all(is_free(host, port) for port in ports.values()):
                return Endpoint(host, dict(ports))

    def next_host(self, name: str) -> str:
        """Like `next`, for an agent whose ports are not those of the machine."""
        return self._former.pop(name).host if name in self._former else self._next_host()

    def _next_host(self) -> str:
        if self._last + 1 == ATTACKER_HOST:
            self._network = self._reserve_any()
            self._last = 0
        self._last += 1
        return f"{self._network}.{self._last}"

    def _reserve(self, network: str) -> bool:
        """Returns False if a cluster already has the network."""
        claim = socket.socket()
        try:
            claim.bind((f"{network}.{CLAIM_HOST}", CLAIM_PORT))
        except OSError:
            claim.close()
            return False
        self._claims.append(claim)
        return True

    def _reserve_any(self) -> str:
        for network in NETWORKS:
            if network not in self._avoid and self._reserve(network):
                return network
        raise ConfigError("no free addresses in 127.0.0.0/8")


def _network_of(host: str) -> str:
    return host.rpartition(".")[0]


def _number_of(host: str) -> int:
    return int(host.rpartition(".")[2])


def is_free(host: str, port: int) -> bool:
    """Whether a port can be bound for both UDP and TCP."""
    for kind in (socket.SOCK_STREAM, socket.SOCK_DGRAM):
        with socket.socket(socket.AF_INET, kind) as probe:
            if kind == socket.SOCK_STREAM:
                probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            try:
                probe.bind((host, port))
            except OSError:
                return False
    return True
