"""Looks into a cluster in namespaces: sockets on its hosts, which send packets like a member, and its processes."""

import socket
import sys
from contextlib import suppress
from pathlib import Path
from subprocess import run

from moot.lab.cluster.client import Cluster
from tests.support.processes import MOOT, TIMEOUT

SOCKETS_OF_EACH_KIND = 24
SEND_SOCKETS = f"""
import socket
kinds = [socket.SOCK_STREAM, socket.SOCK_DGRAM]
sockets = [socket.socket(type=kind) for kind in kinds for _ in range({SOCKETS_OF_EACH_KIND})]
socket.send_fds(socket.socket(fileno=0), [b"."], [each.fileno() for each in sockets])
"""


def receive_sockets(channel: socket.socket) -> list[socket.socket]:
    """The sockets from one run of `SEND_SOCKETS`."""
    _, descriptors, _, _ = socket.recv_fds(channel, 1, 2 * SOCKETS_OF_EACH_KIND)
    return [socket.socket(fileno=descriptor) for descriptor in descriptors]


class HostSockets:
    """A supply of sockets that `moot cluster exec` has opened on a member's host. Leaving the block closes them."""

    def __init__(self, cluster: Cluster, name: str) -> None:
        self.agent = next(agent for agent in cluster.status().agents if agent.name == name)
        ours, theirs = socket.socketpair()
        with ours, theirs:
            command = [*MOOT, "cluster", "exec", "--name", cluster.name, name, "--", sys.executable]
            run([*command, "-c", SEND_SOCKETS], stdin=theirs.fileno(), check=True, timeout=TIMEOUT)
            self._all = receive_sockets(ours)
        self._unused = list(self._all)

    def __enter__(self) -> HostSockets:
        return self

    def __exit__(self, *_: object) -> None:
        for each in self._all:
            each.close()

    def udp(self, port: int = 0, host: str | None = None) -> socket.socket:
        return self._take(socket.SOCK_DGRAM, host or self.agent.host, port)

    def tcp(self) -> socket.socket:
        return self._take(socket.SOCK_STREAM, self.agent.host, 0)

    def _take(self, kind: socket.SocketKind, host: str, port: int) -> socket.socket:
        taken = next(each for each in self._unused if each.type == kind)
        self._unused.remove(taken)
        taken.settimeout(TIMEOUT)
        taken.bind((host, port))
        return taken


def children_of(pid: int) -> list[int]:
    children = []
    for entry in Path("/proc").iterdir():
        if entry.name.isdecimal():
            with suppress(OSError):  # the process has exited
                _state, parent, *_ = (entry / "stat").read_bytes().rpartition(b")")[2].split()
                if int(parent) == pid:
                    children.append(int(entry.name))
    return children
