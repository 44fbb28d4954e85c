"""A UDP proxy in front of an agent, which drops the packets of selected senders."""

import selectors
import socket
import threading
from collections.abc import Iterator
from contextlib import contextmanager

from tests.support.processes import GOSSIP_PORT

END = b""
"""The packet that ends the tap."""


class Tap:
    """Forwards packets to the agent at `inside`, which advertises `outside`, and returns its responses."""

    def __init__(self, outside: str, inside: str) -> None:
        self._outside, self._inside = (outside, GOSSIP_PORT), (inside, GOSSIP_PORT)
        self._cut: frozenset[str] = frozenset()
        self._selector = selectors.DefaultSelector()
        self._front = self._open(self._outside, None)
        self._routes: dict[tuple[str, int], socket.socket] = {}
        """By sender: the socket from which the agent receives its packets."""

    def _open(self, address: tuple[str, int], sender: tuple[str, int] | None) -> socket.socket:
        pools = socket.socket(type=socket.SOCK_DGRAM)
        pools.bind(address)
        self._selector.register(pools, selectors.EVENT_READ, sender)
        return pools

    def cut(self, *hosts: str) -> None:
        """Drop the packets of these hosts."""
        self._cut = frozenset(hosts)

    def run(self) -> None:
        while True:
            for key, _ in self._selector.select():
                assert isinstance(key.fileobj, socket.socket)
                packet, sender = key.fileobj.recvfrom(65536)
                if packet == END and sender == self._outside:
                    return
                if key.data is not None:
                    self._front.sendto(packet, key.data)
                elif sender[0] not in self._cut:
                    if sender not in self._routes:
                        self._routes[sender] = self._open((self._outside[0], 0), sender)
                    self._routes[sender].sendto(packet, self._inside)

    def end(self) -> None:
        self._front.sendto(END, self._outside)

    def close(self) -> None:
        for each in (self._front, *self._routes.values()):
            each.close()
        self._selector.close()


@contextmanager
def tap(outside: str, inside: str) -> Iterator[Tap]:
    """A tap that runs during the block."""
    pools = Tap(outside, inside)
    thread = threading.Thread(target=pools.run, name="tap")
    thread.start()
    try:
        yield pools
    finally:
        pools.end()
        thread.join()
        pools.close()
