"""Measure what it costs to run other programs in namespaces. Prints a table in Markdown.

It needs `nomad` and `consul`, and unprivileged user namespaces.
"""

import socket
import statistics
import time
from pathlib import Path

import click

from bench.peer.machine import cpu_seconds
from bench.peer.table import Samples
from bench.sections import Table, repeats_option, write_option
from moot.lab.cluster.client import Cluster
from moot.lab.history.records import Life
from moot.lab.language.errors import ClusterError
from moot.lab.language.goals import Agreed
from moot.lab.language.spec import build_spec
from tests.support.namespaces import HostSockets, children_of

NAME = "bench-programs"
ROUND_TRIPS = 2000
PAUSE = 0.002
"""Seconds between round trips. The switch falls asleep in between, as it does between real gossip packets."""
IDLE_SECONDS = 20
READY_TIMEOUT = 120.0


def start_agents(cluster: Cluster) -> None:
    cluster.start_agents(READY_TIMEOUT)
    if cluster.wait(Agreed(), READY_TIMEOUT, starting=True) is None:
        raise ClusterError(f"the agents do not agree after {READY_TIMEOUT:g} s")


def round_trip_ms(client: socket.socket, server: socket.socket) -> float:
    """The median time for a datagram of 100 bytes and its echo."""
    client.connect(server.getsockname())
    server.connect(client.getsockname())
    times = []
    for _ in range(ROUND_TRIPS):
        time.sleep(PAUSE)
        began = time.perf_counter()
        client.send(bytes(100))
        server.send(server.recv(100))
        client.recv(100)
        times.append(time.perf_counter() - began)
    return 1000 * statistics.median(times)


def measure_switch(samples: Samples) -> None:
    """Compare a round trip between two hosts with one that stays on a host."""
    with Cluster.start(build_spec(size=2, network="namespaces"), NAME) as cluster:
        start_agents(cluster)
        with HostSockets(cluster, "moot-1") as one, HostSockets(cluster, "moot-2") as two:
            added = round_trip_ms(one.udp(), two.udp()) - round_trip_ms(one.udp(), one.udp())
    samples.add("the switch adds to a round trip, median, ms", added)


def measure_start(samples: Samples) -> None:
    """Nomad is ready when it has a leader, and all servers see each other."""
    began = time.monotonic()
    with Cluster.start(build_spec(size=5, program="nomad"), NAME) as cluster:
        start_agents(cluster)
        samples.add("five Nomad servers are ready, s", time.monotonic() - began)


def measure_polling(samples: Samples) -> None:
    with Cluster.start(build_spec(size=30, program="consul"), NAME) as cluster:
        start_agents(cluster)
        supervisor = cluster.status().pid
        (switch,) = [pid for pid in children_of(supervisor) if name_of(pid) == "moot-switch"]
        before = cpu_seconds(supervisor) + cpu_seconds(switch)
        time.sleep(IDLE_SECONDS)
        used = cpu_seconds(supervisor) + cpu_seconds(switch) - before
        interval = max(life.capabilities.interval for life in cluster.history().of(Life))
    samples.add("30 Consul servers: time between the polls of each, s", interval)
    samples.add("30 Consul servers: supervisor and switch, % of a core", 100 * used / IDLE_SECONDS)


def name_of(pid: int) -> str:
    return Path(f"/proc/{pid}/comm").read_text().strip()


@click.command(help=__doc__)
@repeats_option
@write_option
def main(repeats: int, write: bool) -> None:
    samples = Samples()
    for _ in range(repeats):
        measure_switch(samples)
        measure_start(samples)
        measure_polling(samples)
    table = Table("programs", "|  | measured |\n| --- | ---: |")
    for row in samples.rows():
        table.add(*row)
    if write:
        table.save()


if __name__ == "__main__":
    main()
