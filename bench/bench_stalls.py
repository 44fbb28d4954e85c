"""Measure how long a real agent in a large pool leaves pings unanswered, and print a table in Markdown.

One moot agent joins a nomad pool, whose other members are all played by one process. While the agent merges a member
list or serves a request, it is pinged all the time. A stall is the CPU time that the agent uses between a ping and
its ack. Before each request, one member changes its tags, so that no cached response can be used.
"""

import http.client
import multiprocessing
import socket
import subprocess
import sys
import time
from collections import defaultdict
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing
from functools import partial
from itertools import count
from select import select
from typing import Final

import click
import msgpack

from bench.fake_peers import fake_peers, peer, push_pull_of, read_to_end
from bench.peer.machine import cpu_seconds, isolate
from bench.peer.table import summary
from bench.sections import Table, write_option
from moot.gossip.address import Address
from moot.gossip.config import WireConfig
from moot.gossip.messages.swim import Alive, Ping
from moot.gossip.serf.pools import pool_wire
from moot.gossip.wire.packet import PacketCodec
from moot.gossip.wire.stream import frame
from moot.http.client.api import ApiClient
from tests.support.processes import within

HOST: Final = "127.9.0.1"
HTTP_PORT, RPC_PORT, GOSSIP_PORT, SERF_RPC_PORT = 4646, 4647, 4648, 7373
NOMAD_RPC: Final = b"\x01"
"""The first byte of a connection to Nomad's RPC."""
WIRE: Final = pool_wire("nomad", WireConfig())
CODEC: Final = PacketCodec(WIRE, None)
PATHS: Final = (
    "agent/members",
    "agent/members?pretty",
    "agent/self",
    "agent/health",
    "agent/servers",
    "status/peers",
    "metrics",
    "moot/agent",
    "moot/view",
    "moot/view?pretty",
)
TIMEOUT: Final = 120.0
RESEND_AFTER: Final = 10.0
"""Seconds after which a ping counts as lost, as it is if other packets have filled the agent's queue."""


def join(size: int) -> None:
    client = ApiClient(HOST, timeout=TIMEOUT)
    client.join([str(peer(0).address)])
    assert within(TIMEOUT, lambda: client.agent().members["alive"] == size), "the agent did not merge all members"


def push_pull(request: bytes) -> None:
    with socket.create_connection((HOST, GOSSIP_PORT), TIMEOUT) as connection:
        connection.sendall(request)
        read_to_end(connection)
    time.sleep(5.0)  # the merge continues after the reply


def get(path: str) -> None:
    with closing(http.client.HTTPConnection(HOST, HTTP_PORT, timeout=TIMEOUT)) as connection:
        connection.request("GET", f"/v1/{path}", headers={"Accept-Encoding": "gzip"})
        response = connection.getresponse()
        assert response.read(), "the response is empty"
        assert response.status == 200, response.status


def call(port: int, request: bytes, reply_count: int) -> None:
    """Send RPC requests, and read `reply_count` msgpack objects. The last one must have the members."""
    with socket.create_connection((HOST, port), TIMEOUT) as connection, connection.makefile("rb", 0) as stream:
        connection.sendall(request)
        replies = msgpack.Unpacker(stream)
        for _ in range(reply_count - 1):
            replies.skip()
        before = replies.tell()
        replies.skip()
        assert replies.tell() - before > 100, "the reply has no members"


def operations(size: int) -> Iterator[tuple[str, Callable[[], None]]]:
    yield "join", partial(join, size)
    for path in PATHS:
        yield f"`/v1/{path}`", partial(get, path)
    nomad = [{"ServiceMethod": "Status.Members", "Seq": 1}, {"Region": "global"}]
    yield "members over Nomad's RPC", partial(call, RPC_PORT, NOMAD_RPC + b"".join(map(msgpack.packb, nomad)), 2)
    serf = [{"Command": "handshake", "Seq": 1}, {"Version": 1}, {"Command": "members", "Seq": 2}]
    yield "members over Serf's RPC", partial(call, SERF_RPC_PORT, b"".join(map(msgpack.packb, serf)), 3)
    for title, incarnation in (("push/pull", 1), ("push/pull that changes all members", 1000)):
        yield title, partial(push_pull, frame(push_pull_of(size, incarnation), WIRE, None, dialer=True))


def longest_stall(pid: int, udp: socket.socket, operation: Callable[[], None]) -> float:
    """Ping the agent during an operation. Returns the most CPU time that it used before an ack, in seconds."""
    ping = CODEC.encode([Ping(1, "me.global", Address.parse(*udp.getsockname()), "bench")], False)
    worker = multiprocessing.get_context("fork").Process(target=operation)
    worker.start()
    longest = 0.0
    while worker.is_alive():
        before = cpu_seconds(pid)
        udp.send(ping)
        if not select([udp], [], [], RESEND_AFTER)[0]:
            udp.send(ping)
        udp.recv(2048)
        longest = max(longest, cpu_seconds(pid) - before)
        time.sleep(0.001)
    if worker.exitcode:
        raise click.ClickException("an operation failed")
    return longest


def is_listening() -> bool:
    with socket.socket() as probe:
        return probe.connect_ex((HOST, HTTP_PORT)) == 0


def stalls(size: int) -> Iterator[tuple[str, float]]:
    """Start an agent, and yield each operation with its longest stall in seconds."""
    command = [sys.executable, "-m", "moot", "agent", "--dev", "--log-level=info", "--node=me", "--profile=lan"]
    command += [f"--bind={HOST}", f"--ipc-addr={HOST}:{SERF_RPC_PORT}"]
    with ExitStack() as stack:
        stack.enter_context(fake_peers(size, WIRE))
        agent = stack.enter_context(subprocess.Popen(command, stdout=subprocess.DEVNULL))
        stack.callback(agent.kill)
        if not within(30.0, is_listening):
            raise click.ClickException("the agent did not start")
        get("metrics")  # the first request imports a library in a thread, which uses CPU time but is no stall
        udp = stack.enter_context(socket.socket(type=socket.SOCK_DGRAM))
        udp.settimeout(TIMEOUT)
        udp.connect((HOST, GOSSIP_PORT))
        for incarnation, (title, operation) in zip(count(2), operations(size)):
            udp.send(CODEC.encode([Alive(peer(1, incarnation))], False))
            yield title, longest_stall(agent.pid, udp, operation)


@click.command(help=__doc__)
@click.option("--size", type=click.IntRange(3, 60_000), default=10_000, show_default=True, help="The pool's size.")
@click.option("--repeats", type=click.IntRange(1), default=3, show_default=True, help="How many agents to measure.")
@write_option
def main(size: int, repeats: int, write: bool) -> None:
    if not isolate():
        raise click.ClickException("cannot create a network namespace, which this benchmark needs for its addresses")
    samples = defaultdict(list)
    for _ in range(repeats):
        for title, seconds in stalls(size):
            samples[title].append(1000 * seconds)
    table = Table("stalls", "| | longest stall, ms |\n| --- | ---: |")
    for title, milliseconds in samples.items():
        table.add(title, summary(milliseconds))
    if write:
        table.save()


if __name__ == "__main__":
    main()
