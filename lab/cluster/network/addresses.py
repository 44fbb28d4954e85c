"""Finds free addresses in 127.0.0.0/8 for a cluster."""

import contextlib
import socket
from collections.abc import Mapping
from typing import Final

from moot.gossip.errors import ConfigError
from moot.lab.cluster.directory import IP_PREFIXES
from moot.lab.cluster.network import Endpoint

NETWORKS: Final = [f"{prefix}{number}" for prefix in IP_PREFIXES for number in range(250)]
FALLBACK_OFFSET: Final = 20_000
"""If a port is taken on all addresses, as by a real Nomad agent, an agent's ports are shifted by this much."""
CLAIM_PORT: Final = 24_649
ATTACKER_HOST: Final = 253
"""The last octet of the IP address that `flood` sends from."""
CLAIM_HOST: Final = 254
"""A cluster reserves its /24 network by binding a socket to the address with this last octet."""


class AddressAllocator:
    """Reserves an unused 127.x.y.0/24 network, and gives each agent an address in it. Raises ConfigError."""

    def __init__(self) -> None:
        self._network, self._claim = _claim_network()
        self._numbers = iter(range(1, ATTACKER_HOST))
        self.attacker = f"{self._network}.{ATTACKER_HOST}"

    def next(self, ports: Mapping[str, int]) -> Endpoint:
        """The next address at which these ports are free, or else their fallbacks. Raises ConfigError."""
        spare = f"{self._network}.{CLAIM_HOST}"  # no agent listens there, so only a wildcard can have its ports
        if not all(is_free(spare, port) for port in ports.values()):
            ports = {name: (port + FALLBACK_OFFSET) % 65_536 for name, port in ports.items()}
        if taken := [port for port in ports.values() if not is_free(spare, port)]:
            raise ConfigError(f"port {taken[0]} is not available on this machine; choose another one")
        for number in self._numbers:
            host = f"{self._network}.{number}"
            if all(is_free(host, port) for port in ports.values()):
                return Endpoint(host, dict(ports))
        raise ConfigError("this cluster has no free address left")


def _claim_network() -> tuple[str, socket.socket]:
    """Return an unused network, and the socket that reserves it. Raises ConfigError."""
    for network in NETWORKS:
        claim = socket.socket()
        with contextlib.suppress(OSError):
            claim.bind((f"{network}.{CLAIM_HOST}", CLAIM_PORT))
            return network, claim
        claim.close()
    raise ConfigError("no free addresses in 127.0.0.0/8")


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
