"""Finds free ports for a cluster whose agents share one IP address, as on macOS."""

import socket
from collections.abc import Collection, Iterator, Mapping
from typing import Final

from moot.common.errors import ConfigError
from moot.lab.cluster.status import Endpoint
from moot.lab.network.addresses import is_free

BLOCK_SIZE: Final = 100
BLOCKS: Final = range(20_000, 32_000, BLOCK_SIZE)
"""A cluster reserves a block of ports by binding a socket to the first one. The kernel assigns only higher ports."""


class PortAllocator:
    """Like `AddressAllocator`, but gives each agent its own ports on `host`. Raises ConfigError.

    No agent gets a standard port such as 4646, where other programs would take it for the machine's real agent.
    """

    def __init__(self, host: str, former: Mapping[str, Endpoint], avoid: Collection[Endpoint]) -> None:
        self.attacker = self._host = host
        self._former = dict(former)
        self._claims: list[socket.socket] = []
        for block in _blocks_of(former.values()):
            if not self._claim(block):
                self.close()
                ports = f"{block} to {block + BLOCK_SIZE - 1}"
                raise ConfigError(f"another cluster is using the ports {ports}; shut it down first")
        self._free = self._free_ports(_blocks_of(avoid))

    def next(self, name: str, ports: Mapping[str, int]) -> Endpoint:
        """An endpoint with a free port for each name in `ports`. Raises ConfigError."""
        kept = self._former.pop(name).ports if name in self._former else {}
        if taken := [port for port in kept.values() if not is_free(self._host, port)]:
            raise ConfigError(f"{name} needs port {taken[0]} again, but another program is using it")
        missing = [port for port in ports if port not in kept]
        chosen = dict(zip(missing, self._free, strict=False))
        if len(chosen) < len(missing):
            raise ConfigError(f"{self._host} has no free ports left from {BLOCKS.start} to {BLOCKS.stop - 1}")
        return Endpoint(self._host, kept | chosen)

    def close(self) -> None:
        """Give up the reserved ports."""
        for claim in self._claims:
            claim.close()

    def _free_ports(self, avoid: Collection[int]) -> Iterator[int]:
        for block in BLOCKS:
            if block not in avoid and self._claim(block):
                yield from (port for port in range(block + 1, block + BLOCK_SIZE) if is_free(self._host, port))

    def _claim(self, block: int) -> bool:
        claim = socket.socket()
        try:
            claim.bind((self._host, block))
        except OSError:
            claim.close()
            return False
        self._claims.append(claim)
        return True


def _blocks_of(endpoints: Collection[Endpoint]) -> set[int]:
    return {port - port % BLOCK_SIZE for endpoint in endpoints for port in endpoint.ports.values()}
