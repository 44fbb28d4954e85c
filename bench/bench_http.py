"""Measure how many member lists moot and a real Nomad server each serve per CPU second.

Each agent runs alone in a private network namespace, and joins a pool whose other members are played by one process.
"""

import json
import shutil
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass
from http.client import HTTPConnection
from pathlib import Path
from statistics import median
from typing import Final

import click
from httptools import HttpResponseParser

from bench.fake_peers import fake_peers, peer
from bench.peer.machine import cpu_seconds, isolate
from bench.peer.table import number, summary
from bench.sections import Table, repeats_option, write_option
from moot.gossip.config import WireConfig
from moot.gossip.serf.pools import pool_wire
from tests.support.processes import HTTP_PORT, TIMEOUT, until

HOST: Final = "127.9.0.1"
PATH: Final = "/v1/agent/members"
SIZES: Final = (5, 100, 1000)
CONNECTIONS: Final = 8
SAMPLE_SECONDS: Final = 2.0
KEEP_ALIVE: Final = {"kept open": True, "new for each request": False}
# The region differs from the peers', so that Nomad does not add them to Raft.
CONFIG: Final = f"""
name = "me"
region = "bench"
bind_addr = "{HOST}"
log_level = "error"
disable_update_check = true
advertise {{
  http = "{HOST}"
  rpc = "{HOST}"
  serf = "{HOST}"
}}
server {{
  enabled = true
  bootstrap_expect = 1
  retry_join = ["{peer(0).address}"]
}}
"""


@dataclass(frozen=True)
class Program:
    command: tuple[str, ...]
    wire: WireConfig


MOOT: Final = Program((sys.executable, "-m", "moot"), pool_wire("nomad", WireConfig()))
NOMAD: Final = Program(("nomad",), WireConfig())


def alive_members() -> int:
    """How many members the agent lists as alive, or 0 if it is not listening yet."""
    with closing(HTTPConnection(HOST, HTTP_PORT, timeout=TIMEOUT)) as connection:
        try:
            connection.request("GET", PATH)
        except ConnectionRefusedError:
            return 0
        return sum(member["Status"] == "alive" for member in json.load(connection.getresponse())["Members"])


@contextmanager
def agent_in_pool(program: Program, size: int) -> Iterator[int]:
    """Run an agent that lists `size` members as alive, and yield its pid."""
    with tempfile.TemporaryDirectory() as folder, fake_peers(size, program.wire):
        config = Path(folder, "agent.hcl")
        config.write_text(CONFIG)
        command = [*program.command, "agent", f"-config={config}", f"-data-dir={folder}/data"]
        with subprocess.Popen(command, stdout=subprocess.DEVNULL) as agent:
            try:
                until(lambda: alive_members() == size, "the agent lists all members")
                time.sleep(3)  # Nomad is still electing itself
                yield agent.pid
                assert alive_members() == size, "the list has changed during the measurement"
            finally:
                agent.kill()


class Client:
    """Requests the member list. `http.client` is slower than the agents, which would then waste CPU on waking up."""

    def __init__(self, keep_alive: bool) -> None:
        self._keep_alive = keep_alive
        connection = "keep-alive" if keep_alive else "close"
        self._request = f"GET {PATH} HTTP/1.1\r\nHost: {HOST}\r\nConnection: {connection}\r\n\r\n".encode()
        self._socket: socket.socket | None = None
        self._is_complete = False

    def send(self) -> None:
        if self._socket is None:
            self._socket = socket.socket()
            self._socket.settimeout(TIMEOUT)
            self._socket.connect((HOST, HTTP_PORT))
        self._socket.sendall(self._request)

    def receive(self) -> None:
        assert self._socket is not None
        parser, self._is_complete = HttpResponseParser(self), False
        while not self._is_complete:
            data = self._socket.recv(1 << 16)
            assert data, "the response was cut short"
            parser.feed_data(data)
        assert parser.get_status_code() == 200, parser.get_status_code()
        if not self._keep_alive:
            self.close()

    def on_message_complete(self) -> None:
        """The parser calls this."""
        self._is_complete = True

    def close(self) -> None:
        if self._socket is not None:
            self._socket.close()
            self._socket = None


def responses_per_cpu_second(pid: int, keep_alive: bool) -> float:
    """Keep one request outstanding on each of several connections."""
    with ExitStack() as stack:
        clients = [stack.enter_context(closing(Client(keep_alive))) for _ in range(CONNECTIONS)]
        responses, before, end = 0, cpu_seconds(pid), time.monotonic() + SAMPLE_SECONDS
        for client in clients:
            client.send()
        while time.monotonic() < end:
            for client in clients:
                client.receive()
                client.send()
            responses += CONNECTIONS
        for client in clients:
            client.receive()
        return (responses + CONNECTIONS) / (cpu_seconds(pid) - before)


def measure(program: Program, size: int, repeats: int) -> dict[str, list[float]]:
    """The samples for each key of KEEP_ALIVE."""
    with agent_in_pool(program, size) as pid:
        return {
            kind: [responses_per_cpu_second(pid, keep_alive) for _ in range(repeats)]
            for kind, keep_alive in KEEP_ALIVE.items()
        }


@click.command(help=__doc__)
@repeats_option
@write_option
def main(repeats: int, write: bool) -> None:
    if shutil.which("nomad") is None:
        raise click.ClickException("nomad is not installed; conda-forge has it")
    if not isolate():
        raise click.ClickException("cannot create a network namespace, which this benchmark needs for its addresses")
    table = Table("http", "| members | connection | moot | Nomad | ratio |\n| ---: | --- | ---: | ---: | ---: |")
    for size in SIZES:
        moot, nomad = measure(MOOT, size, repeats), measure(NOMAD, size, repeats)
        for kind in KEEP_ALIVE:
            ratio = median(moot[kind]) / median(nomad[kind])
            table.add(f"{size:,}", kind, summary(moot[kind]), summary(nomad[kind]), number(ratio))
    if write:
        table.save()


if __name__ == "__main__":
    main()
