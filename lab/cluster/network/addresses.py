"""Finds free addresses in 127.0.0.0/8 for a cluster."""

import contextlib
import itertools
import socket
from typing import Final

from moot.gossip.errors import ConfigError
from moot.lab.cluster.directory import IP_PREFIXES
from moot.lab.cluster.network import Endpoint

NETWORKS: Final = [f"{prefix}{number}" for prefix in IP_PREFIXES for number in range(250)]
PORTS: Final = ((4646, 4647, 4648), (24646, 24647, 24648))
"""Ports for HTTP, RPC and gossip. The second set is a fallback if a port in the first is taken."""
ATTACKER_HOST: Final = 253
"""The last octet of the IP address that `flood` sends from."""
CLAIM_HOST: Final = 254
"""A cluster reserves its /24 network by binding a socket to the address with this last octet."""


class AddressAllocator:
    """Reserves an unused 127.x.y.0/24 network, and gives each agent an address in it. Raises ConfigError."""

    def __init__(self) -> None:
        network, self._ports, self._claim = _claim_network()
        self._hosts = (f"{network}.{number}" for number in range(1, ATTACKER_HOST))
        self.attacker = f"{network}.{ATTACKER_HOST}"

    def next(self) -> Endpoint:
        """The next free address. Raises ConfigError."""
        for host in self._hosts:
            if all(is_free(host, port) for port in self._ports):
                return Endpoint(host, *self._ports)
        raise ConfigError("this cluster has no free address left")


def _claim_network() -> tuple[str, tuple[int, int, int], socket.socket]:
    """Return an unused network, its free ports, and the socket that reserves it. Raises ConfigError."""
    for ports, network in itertools.product(PORTS, NETWORKS):
        claim = socket.socket()
        with contextlib.suppress(OSError):
            claim.bind((f"{network}.{CLAIM_HOST}", ports[-1]))
            if all(is_free(f"{network}.1", port) for port in ports):
                return network, ports, claim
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
