"""A UDP proxy in front of an agent, which drops the packets of selected senders."""

import selectors
import socket
import threading
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from functools import cache

from tests.support.processes import GOSSIP_PORT


@contextmanager
def udp_proxy(outside: str, inside: str) -> Iterator[set[str]]:
    """Relay packets for the agent at `inside`, which advertises `outside`. Yields a set of hosts to block."""
    blocked: set[str] = set()
    finished = threading.Event()

    @cache
    def socket_for(sender: tuple[str, int] | None) -> socket.socket:
        """The socket that represents a sender to the agent, or for None the advertised socket."""
        sock = stack.enter_context(socket.socket(type=socket.SOCK_DGRAM))
        sock.bind((outside, 0 if sender else GOSSIP_PORT))
        selector.register(sock, selectors.EVENT_READ, sender)
        return sock

    def relay() -> None:
        while not finished.is_set():
            for key, _ in selector.select(0.1):
                packet, sender = socket_for(key.data).recvfrom(65536)
                if key.data is not None:
                    front.sendto(packet, key.data)
                elif sender[0] not in blocked:
                    socket_for(sender).sendto(packet, (inside, GOSSIP_PORT))

    with selectors.DefaultSelector() as selector, ExitStack() as stack:
        front = socket_for(None)
        thread = threading.Thread(target=relay)
        thread.start()
        try:
            yield blocked
        finally:
            finished.set()
            thread.join()
