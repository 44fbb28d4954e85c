"""The CPU time, memory and traffic that agents and commands use."""

import base64
import contextlib
import os
import socket
import statistics
import subprocess
import sys
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

from bench.peer import machine
from bench.peer.pool import PROGRAMS, MeasuredPool, Plan
from bench.peer.table import Row
from moot.gossip.address import Address
from moot.gossip.config import WireConfig
from moot.gossip.messages.swim import Ping
from moot.gossip.wire.keyring import Keyring
from moot.gossip.wire.packet import PacketCodec
from moot.http.client.api import ApiClient, ApiError
from moot.lab.cluster.client import Cluster
from moot.lab.cluster.status import ClusterAgent
from moot.lab.language.goals import Agreed
from moot.lab.programs.description import local_spec
from tests.support.processes import GOSSIP_PORT, SERF_RPC_PORT

PINGS = 20_000
PINGS_IN_FLIGHT = 32
IDLE_SECONDS = 10.0


def start(plan: Plan) -> Iterator[Row]:
    """Measure how long a new agent takes to answer its first RPC request, and its memory use a second later."""

    def measure(program: str) -> tuple[float, float, float]:
        with MeasuredPool(plan.poller, [program], fork=False) as pool:
            cpu = pool.cpu_seconds()
            plan.poller.sleep(1.0)
            return pool.start_seconds, cpu, pool.memory_mib()

    runs = [[measure(program) for program in PROGRAMS] for _ in range(plan.repeats)]
    for index, title in enumerate(("first response, s", "CPU until then, s", "memory, MiB")):
        yield Row(title, [(moot[index], serf[index]) for moot, serf in runs])


def cluster(plan: Plan) -> Iterator[Row]:
    """Compare `moot cluster up` with starting and joining serf agents, until each responds with all members."""
    size = plan.size or 100
    spec = local_spec(size=size, profile="lan", pool="nomad")
    times, memory = [], []
    for _ in range(plan.repeats):
        with Cluster.start(spec, f"bench-{os.getpid()}") as moot:
            began = time.monotonic()
            moot.start_agents()
            agents = moot.status().agents
            with ThreadPoolExecutor(size) as threads:
                list(threads.map(partial(_await_members, size), agents))
            seconds = time.monotonic() - began
            moot.wait(Agreed(), 120.0)
            plan.poller.sleep(5.0)
            mib = statistics.mean(machine.memory_mib(agent.pid) for agent in agents)
        with MeasuredPool(plan.poller, ["serf"] * size) as serf:
            times.append((seconds, serf.start_seconds + serf.join()))
            plan.poller.sleep(2.0)
            memory.append((mib, serf.memory_mib()))
    yield Row(f"all respond, {size}, s", times)
    yield Row(f"memory per agent, {size}, MiB", memory)


def _await_members(size: int, agent: ClusterAgent) -> None:
    client = ApiClient(agent.url, timeout=30.0)
    while True:
        with contextlib.suppress(ApiError):
            if client.agent().members.get("alive") == size:
                return
        time.sleep(0.02)


def idle(plan: Plan) -> Iterator[Row]:
    """Measure the CPU time, memory and traffic of an agent in an idle pool."""
    size = plan.size or 30
    agent_seconds = size * IDLE_SECONDS
    with plan.pools(size, fork=False) as pools:
        plan.poller.sleep(IDLE_SECONDS)
        hosts = [{agent.host for agent in pool.agents} for pool in pools]
        cpu, memory, packets, payload = [], [], [], []
        for _ in range(plan.repeats):
            before = {pool: pool.cpu_seconds() for pool in pools}
            plan.poller.sleep(IDLE_SECONDS)
            cpu.append([100 * (pool.cpu_seconds() - before[pool]) / agent_seconds for pool in pools])
            memory.append([pool.memory_mib() for pool in pools])
            traffic = machine.count_udp(IDLE_SECONDS, GOSSIP_PORT, hosts)  # the capture costs the agents CPU time
            packets.append([count / agent_seconds for count, _ in traffic])
            payload.append([size / agent_seconds for _, size in traffic])
    yield Row(f"CPU per agent, {size}, % of a core", cpu)
    yield Row(f"memory per agent, {size}, MiB", memory)
    yield Row("UDP packets per agent per second", packets)
    yield Row("UDP bytes per agent per second", payload)


def ping(plan: Plan) -> Iterator[Row]:
    """Measure the CPU time that an agent needs to answer a ping."""
    for title, key in (("plain", b""), ("encrypted", bytes(range(32)))):
        keyring = Keyring([key], lambda: os.urandom(12)) if key else None
        options = [f"-encrypt={base64.b64encode(key).decode()}"] if key else []
        with plan.pools(1, "lan", *options, fork=False) as pools:
            _warm_up, *times = [[_ping_us(pool, keyring) for pool in pools] for _ in range(plan.repeats + 1)]
        yield Row(f"{title}, µs of CPU", times)


def _ping_us(pool: MeasuredPool, keyring: Keyring | None) -> float:
    """Keep the agent busy with pings, and return its CPU time per ping in µs. Raises TimeoutError on lost acks."""
    (agent,) = pool.agents
    before = pool.cpu_seconds()
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as sock:
        sock.settimeout(5)
        sock.connect((agent.host, GOSSIP_PORT))
        message = Ping(1, agent.name, Address.parse(*sock.getsockname()), "bench")
        data = PacketCodec(WireConfig(), keyring).encode([message], False)
        for _ in range(PINGS_IN_FLIGHT):
            sock.send(data)
        for received in range(PINGS):
            sock.recv(2000)
            if received < PINGS - PINGS_IN_FLIGHT:
                sock.send(data)
    return (pool.cpu_seconds() - before) / PINGS * 1e6


def members(plan: Plan) -> Iterator[Row]:
    """Compare the run times of `moot members` and `serf members`."""
    size = plan.size or 100
    with plan.pools(size) as (moot, serf):
        commands = [
            [str(Path(sys.executable).with_name("moot")), "members", "--address", moot.agents[0].host],
            ["serf", "members", f"-rpc-addr={serf.agents[0].host}:{SERF_RPC_PORT}"],
        ]
        times = [[_command_ms(command, size) for command in commands] for _ in range(6 * plan.repeats)]
    yield Row(f"run time of the CLI, {size}, ms", times)


def _command_ms(command: Sequence[str], count: int) -> float:
    began = time.perf_counter()
    done = subprocess.run(command, capture_output=True, check=True)
    spent = time.perf_counter() - began
    if done.stdout.count(b"alive") < count:
        raise RuntimeError(f"{command[0]} members lists fewer than {count} live members")
    return spent * 1000


BENCHMARKS = (start, cluster, idle, ping, members)
