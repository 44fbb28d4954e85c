"""The part that all services share: JSON over UDP, a timer, and `GET /status`, all in one thread."""

import argparse
import enum
import json
import os
import select
import socket
import time
from abc import ABC, abstractmethod
from contextlib import suppress
from typing import Any, TypeAlias

Message: TypeAlias = dict[str, Any]

PORT = 7000
HTTP_PORT = 8000


def planted[Bug: enum.Enum](bugs: type[Bug]) -> Bug | None:
    name = os.environ.get("PLANTED_BUG")
    return bugs(name) if name else None


class Service(ABC):
    """All members have the same ports, so a host is a whole address."""

    interval = 1.0
    """Seconds between the calls of `tick`."""

    def __init__(self) -> None:
        parser = argparse.ArgumentParser()
        parser.add_argument("name")
        parser.add_argument("host")
        parser.add_argument("peers", nargs="*")
        options = parser.parse_args()
        self.name: str = options.name
        self.host: str = options.host
        self.peers: list[str] = options.peers
        self._udp = socket.socket(type=socket.SOCK_DGRAM)
        self._udp.bind((self.host, PORT))

    @abstractmethod
    def tick(self, now: float) -> None:
        """Do the periodic work."""

    @abstractmethod
    def receive(self, now: float, sender: str, message: Message) -> None:
        """Handle a message from the host `sender`."""

    @abstractmethod
    def status(self, now: float) -> Message:
        """The response to `GET /status`."""

    def send(self, host: str, **message: object) -> None:
        with suppress(OSError):  # the host is unreachable
            self._udp.sendto(json.dumps(message).encode(), (host, PORT))

    def run(self) -> None:
        listener = socket.create_server((self.host, HTTP_PORT))
        connections: list[socket.socket] = []
        due = time.monotonic()
        while True:
            readable, _, _ = select.select(
                [self._udp, listener, *connections], [], [], max(0, due - time.monotonic())
            )
            now = time.monotonic()
            if now >= due:
                due = now + self.interval
                self.tick(now)
            for each in readable:
                if each is self._udp:
                    data, (sender, _) = each.recvfrom(65536)
                    self.receive(now, sender, json.loads(data))
                elif each is listener:
                    connections.append(listener.accept()[0])
                elif not self._respond(each, now):
                    connections.remove(each)
                    each.close()

    def _respond(self, connection: socket.socket, now: float) -> bool:
        """Returns whether the connection is still open."""
        with suppress(OSError):
            if connection.recv(65536):
                body = json.dumps(self.status(now)).encode()
                connection.sendall(b"HTTP/1.1 200 OK\r\nContent-Length: %d\r\n\r\n%s" % (len(body), body))
                return True
        return False
