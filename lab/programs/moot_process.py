"""Runs an agent in a cluster. The agent receives faults from its supervisor, and reports what it observes.

Both directions use lines of JSON. The supervisor sends `FaultUpdate` messages. The agent confirms each update with
its version number, and sends history records.
"""

import contextlib
import dataclasses
import os
import socket
import sys
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, Final

import trio
from msgspec import Struct
from msgspec.json import decode

from moot.agent.agent import Agent
from moot.agent.config.files import load
from moot.agent.logs import Logs
from moot.agent.output import run_with_queued_output
from moot.gossip.config import SerfConfig, SwimConfig
from moot.gossip.errors import CommandError
from moot.gossip.faults.model import Faults
from moot.gossip.join_policy import UNTIL_JOINED
from moot.gossip.net.node import Node
from moot.gossip.record import Address
from moot.lab.cluster.faulty import FaultInjector, FaultyMachine
from moot.lab.model.history import SAMPLE_INTERVAL, Record, Recorder, Sample, encode_record

BATCH_TIME: Final = 0.005
"""How long to collect records before sending them, in seconds. A pool produces hundreds of records at startup."""
GATE_TIMEOUT: Final = 10.0
"""How long to wait at startup for the other agents, in seconds."""

Send = Callable[[str], Awaitable[None]]


class FaultUpdate(Struct):
    """The active faults, sent by the supervisor to each agent. `version` increases with every update."""

    version: int
    faults: Faults
    addresses: dict[str, list[tuple[str, int]]]
    """The gossip addresses of each agent, as host and port."""
    serf_pids: dict[str, int] = {}
    """The pids of real serf agents. These agents cannot inject faults, so their peers do it for them."""


def apply_faults(injector: FaultInjector, update: FaultUpdate) -> None:
    """Replace the injector's faults."""
    addresses = {name: [Address.parse(*pair) for pair in pairs] for name, pairs in update.addresses.items()}
    injector.owner = lambda source, here: dialling_process(source, here, update.serf_pids)
    injector.update(update.faults, addresses, frozenset(update.serf_pids))


def run_agent(
    name: str, settings: dict[str, Any], engine: dict[str, Any], channel: socket.socket, gate: Sequence[int]
) -> int:
    """Run an agent and return its exit code.

    `settings` holds configuration values, and `engine` overrides SwimConfig and SerfConfig fields. `channel` connects
    to the supervisor. `gate` is a pipe that reaches EOF once all agents in the same batch are listening.
    """

    def run() -> int:
        channel.recv(1, socket.MSG_PEEK)  # wait for the first FaultUpdate, which is sent after all agents are forked
        injector = FaultInjector(name)
        peers = settings.pop("server.retry_join", [])
        config = load(options=settings)
        logs = Logs(level=config.log_level.general, levels=config.log_level.modules, as_json=config.log_json)
        agent = Agent(
            config,
            logs,
            reread=lambda: config,
            machine=FaultyMachine(injector),
            protocol=_override(*config.protocol(), engine),
        )
        return trio.run(_run, agent, injector, channel, peers, gate)

    return run_with_queued_output(run)


def _override(swim: SwimConfig, serf: SerfConfig, fields: Mapping[str, Any]) -> tuple[SwimConfig, SerfConfig]:
    swim_fields = {name: value for name, value in fields.items() if hasattr(swim, name)}
    serf_fields = {name: value for name, value in fields.items() if name not in swim_fields}
    return dataclasses.replace(swim, **swim_fields), dataclasses.replace(serf, **serf_fields)


async def _join(agent: Agent, peers: Sequence[str], gate: Sequence[int]) -> None:
    """Wait until all agents of the batch are listening, then join the peers."""
    await agent.wait_until_listening()
    reading, writing = gate
    os.close(writing)
    with trio.move_on_after(GATE_TIMEOUT):
        await trio.lowlevel.wait_readable(reading)
    os.close(reading)
    if peers:
        with contextlib.suppress(CommandError):  # the agent is leaving or stopping
            await agent.pool.joining.retry_join(peers, UNTIL_JOINED)


async def _run(
    agent: Agent, injector: FaultInjector, channel: socket.socket, peers: Sequence[str], gate: Sequence[int]
) -> int:
    stream, ready, sending = trio.SocketStream(trio.socket.from_stdlib_socket(channel)), trio.Event(), trio.Lock()

    async def send(line: str) -> None:
        async with sending:
            await stream.send_all(line.encode() + b"\n")

    async def follow_faults() -> None:
        async for lines in read_lines(stream):
            update = decode(lines[-1], type=FaultUpdate)
            apply_faults(injector, update)
            ready.set()
            await send(str(update.version))

    async with trio.open_nursery() as nursery:
        nursery.start_soon(follow_faults)
        await ready.wait()
        reporter = None if agent.member is None else Reporter(agent.node, injector.me, send)
        if reporter is not None:
            nursery.start_soon(reporter.run)
        nursery.start_soon(_join, agent, peers, gate)
        code = await agent.run()
        if reporter is not None:
            await reporter.send_records()
        nursery.cancel_scope.cancel()
    return code


async def read_lines(stream: trio.SocketStream) -> AsyncIterator[list[bytes]]:
    """Yield complete lines from a stream, in batches as they arrive."""
    partial = b""
    with contextlib.suppress(trio.BrokenResourceError):  # a peer that dies with unread data resets the connection
        async for data in stream:
            *lines, partial = (partial + data).split(b"\n")
            if lines:
                yield lines


class Reporter:
    """Sends what an agent observes to the supervisor. Times are seconds on the machine's monotonic clock."""

    def __init__(self, node: Node, me: str, send: Send) -> None:
        self._node = node
        self._me = me
        self._send = send
        self._waiting: list[Record] = []
        self._recorder = Recorder(self._waiting.append)
        self._arrived = trio.Event()
        node.listen(self._observe)

    def _observe(self, event: object) -> None:
        self._recorder.event(time.monotonic(), self._me, event)
        self._arrived.set()

    async def run(self) -> None:
        """Send new records in batches, and the agent's metrics every second."""
        sample_at = trio.current_time()
        while True:
            with trio.move_on_at(sample_at):
                await self._arrived.wait()
                await trio.sleep(BATCH_TIME)
            if trio.current_time() >= sample_at:
                sample_at = trio.current_time() + SAMPLE_INTERVAL
                with contextlib.suppress(CommandError):  # the node has not started yet
                    self._waiting.append(_sample(self._node, self._me))
                self._recorder.keys(time.monotonic(), self._me, self._node.keys)
            await self.send_records()

    async def send_records(self) -> None:
        self._arrived = trio.Event()
        lines = [encode_record(record) for record in self._waiting]
        self._waiting.clear()
        if lines:
            await self._send("\n".join(lines))


def _sample(node: Node, me: str) -> Sample:
    stats, counters = node.stats(), node.counters
    return Sample(
        time.monotonic(),
        me,
        bytes=counters.bytes_out,
        messages=counters.packets_out,
        health=stats.health_score,
        ltime=stats.member_time,
    )


def dialling_process(source: Address, here: Address, pids: Mapping[str, int]) -> str | None:
    """The name of the process in `pids` that connected from `source` to `here`, or None."""
    ends = [_proc_address(source), _proc_address(here)]
    for fields in map(str.split, Path("/proc/net/tcp").read_text().splitlines()):
        if fields[1:3] == ends:
            link = f"socket:[{fields[9]}]"
            return next((name for name, pid in pids.items() if link in _open_files(pid)), None)
    return None


def _proc_address(address: Address) -> str:
    """An IPv4 address as in /proc/net/tcp, such as `0100007F:1F90`."""
    return f"{int.from_bytes(address.ip, sys.byteorder):08X}:{address.port:04X}"


def _open_files(pid: int) -> Iterator[str]:
    """The link targets of a process's open files. Yields nothing if the process has exited or is not accessible."""
    with contextlib.suppress(OSError):
        for path in Path(f"/proc/{pid}/fd").iterdir():
            with contextlib.suppress(OSError):  # the file was closed meanwhile
                yield os.readlink(path)
