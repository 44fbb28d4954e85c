"""Measure a large TCP transfer through the switch, and the heartbeats beside it. Prints a table in Markdown.

It needs `ip` and unprivileged user namespaces.
"""

import select
import socket
import subprocess
import sys
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import NamedTuple
from unittest.mock import patch

import click

from bench.peer.table import summary
from bench.sections import Table, repeats_option, write_option
from moot.lab.cluster import client
from moot.lab.cluster.client import Cluster
from moot.lab.history.records import Overload
from moot.lab.language.spec import build_spec
from moot.lab.network.switch.wire import WIRE_BUFFER
from tests.support.namespaces import SEND_SOCKETS, HostSockets, receive_sockets

SECONDS = 5.0
HEARTBEAT_INTERVAL = 0.005
DEFAULT_LIMIT = 212_992
"""Linux's default for net.core.rmem_max."""
CHUNK = 1024 * 1024
SUPERVISOR = """
from moot.lab import supervise
from moot.lab.network.switch import wire
wire.WIRE_BUFFER = {buffer}
supervise.main()
"""
BRIDGE = """
set -e
ip link add bridge type bridge
ip link set bridge up
for host in 1 2 3; do
    unshare --net sleep 60 &
    pids="$pids $!"
    until [ "$(readlink /proc/$!/ns/net)" != "$(readlink /proc/$$/ns/net)" ]; do sleep 0.01; done
    ip link add port$host up master bridge type veth peer eth0 netns $!
    nsenter --net --target $! sh -c "ip address add 10.0.0.$host/24 dev eth0; ip link set eth0 up"
    nsenter --net --target $! "$@"
done
read -r _ || kill $pids
"""
"""Connects three hosts, runs its arguments on each, and waits for the end of its input."""


class Sockets(NamedTuple):
    """Bound sockets: TCP from the first host to the second, and UDP from the first to the third."""

    sender: socket.socket
    listener: socket.socket
    heart: socket.socket
    monitor: socket.socket


class Transfer(NamedTuple):
    """The figures of one run."""

    rate: float
    """In bytes per second."""
    heartbeats: int
    lost_heartbeats: int
    dropped: int | None = None
    """The packets that the switch has dropped, if there is a switch."""


def send(connection: socket.socket) -> None:
    data = bytes(CHUNK)
    end = time.monotonic() + SECONDS
    while time.monotonic() < end:
        connection.sendall(data)
    connection.shutdown(socket.SHUT_WR)


def receive(connection: socket.socket) -> float:
    """The rate in bytes per second."""
    buffer = bytearray(CHUNK)
    total = 0
    began = time.monotonic()
    while size := connection.recv_into(buffer):
        total += size
    return total / (time.monotonic() - began)


def count_arrivals(monitor: socket.socket, silence: float) -> int:
    count = 0
    while select.select([monitor], [], [], silence)[0]:
        monitor.recv(100)
        count += 1
    return count


def measure(sockets: Sockets) -> Transfer:
    sockets.listener.listen()
    sockets.sender.connect(sockets.listener.getsockname())
    with sockets.listener.accept()[0] as accepted, ThreadPoolExecutor(3) as threads:
        sending = threads.submit(send, sockets.sender)
        rate = threads.submit(receive, accepted)
        arrived = threads.submit(count_arrivals, sockets.monitor, silence=1.0)
        sent = 0
        while not sending.done():
            sockets.heart.sendto(bytes(100), sockets.monitor.getsockname())
            sent += 1
            time.sleep(HEARTBEAT_INTERVAL)
        sending.result()
        return Transfer(rate.result(), sent, sent - arrived.result())


@contextmanager
def on_bridge() -> Iterator[Sockets]:
    ours, theirs = socket.socketpair()
    command = ["unshare", "--map-root-user", "--net", "sh", "-c", BRIDGE, "sh", sys.executable, "-c", SEND_SOCKETS]
    with subprocess.Popen(command, stdin=theirs.fileno()), ours:
        theirs.close()
        hosts = [receive_sockets(ours) for _ in range(3)]

        def bound(host: int, kind: socket.SocketKind) -> socket.socket:
            chosen = next(each for each in hosts[host - 1] if each.type == kind)
            chosen.bind((f"10.0.0.{host}", 0))
            return chosen

        tcp, udp = socket.SOCK_STREAM, socket.SOCK_DGRAM
        yield Sockets(bound(1, tcp), bound(2, tcp), bound(1, udp), bound(3, udp))


@contextmanager
def idle_cluster(buffer: int) -> Iterator[Cluster]:
    """Three members that send nothing. The switch asks for queues of `buffer` bytes."""
    supervisor = (sys.executable, "-P", "-c", SUPERVISOR.format(buffer=buffer))
    with TemporaryDirectory() as folder, patch.object(client, "SERVER", supervisor):
        recipe = Path(folder, "idle.toml")
        recipe.write_text('command = "sleep 600"')
        with Cluster.start(build_spec(size=3, program=str(recipe)), "bench-switch") as cluster:
            cluster.start_agents()
            yield cluster


def measure_bridge() -> Transfer:
    with on_bridge() as sockets:
        return measure(sockets)


def measure_switch(buffer: int) -> Transfer:
    with (
        idle_cluster(buffer) as cluster,
        HostSockets(cluster, "moot-1") as one,
        HostSockets(cluster, "moot-2") as two,
        HostSockets(cluster, "moot-3") as three,
    ):
        transfer = measure(Sockets(one.tcp(), two.tcp(), one.udp(), three.udp()))
        dropped = sum(overload.dropped for overload in cluster.history().of(Overload))
    return transfer._replace(dropped=dropped)


def cells(runs: Sequence[Transfer]) -> tuple[str, str, str]:
    """Heartbeats are summed over the runs."""
    drops = [run.dropped for run in runs if run.dropped is not None]
    return (
        summary([run.rate / 1e6 for run in runs]),
        f"{sum(run.lost_heartbeats for run in runs):,} of {sum(run.heartbeats for run in runs):,}",
        summary(drops) if drops else "",
    )


@click.command(help=__doc__)
@repeats_option
@write_option
def main(repeats: int, write: bool) -> None:
    header = "| network | TCP, MB/s | heartbeats lost | drops in the switch |\n| --- | ---: | ---: | ---: |"
    table = Table("switch", header)
    table.add("a Linux bridge", *cells([measure_bridge() for _ in range(repeats)]))
    largest = min(WIRE_BUFFER, int(Path("/proc/sys/net/core/rmem_max").read_text()))
    for buffer in dict.fromkeys([largest, min(largest, DEFAULT_LIMIT)]):
        runs = [measure_switch(buffer) for _ in range(repeats)]
        table.add(f"the switch, with socket buffers of {buffer:,} bytes", *cells(runs))
    if write:
        table.save()


if __name__ == "__main__":
    main()
