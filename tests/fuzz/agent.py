"""A real agent in virtual time, with connections in memory, for the targets that call HTTP and the two RPCs."""

import dataclasses
import errno
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from io import StringIO
from itertools import cycle
from pathlib import Path
from random import Random
from typing import Any, Final, TypeAlias, cast
from unittest.mock import patch

import trio
import trio.testing

from moot.agent.agent import Agent
from moot.agent.config.loading import load
from moot.agent.logs import Logs
from moot.gossip.address import Address
from moot.gossip.counters import Counters
from moot.gossip.messages.swim import Dead, PacketMessage
from moot.gossip.net.machine import Machine
from moot.gossip.net.node import Node, NodeSettings
from moot.gossip.net.sockets import Zones
from moot.gossip.net.transport import PacketHandler, Transport
from moot.gossip.serf.members import encode_tags
from moot.gossip.wire import codec, packet
from moot.lab.page.bundle import ASSETS
from tests.fuzz.sandbox import sandbox
from tests.http.fakes import server_tags
from tests.support.pool import ScriptedResolver
from tests.support.swim import address, alive
from tests.support.wire import ring

Options: TypeAlias = Mapping[str, object]
"""Configuration keys and their values."""

KEY: Final = "cg8StVXbQJ0gPvMd9o7yrg=="
TOKEN: Final = "token-of-the-agent"
COMMON: Final[Options] = {"name": "moot-1", "moot.profile": "lan", "telemetry.prometheus_metrics": True}
OWN, HTTP, CLIENT = address(1, 4648), address(1, 4646), address(9, 50_000)
PEERS: Final = {"moot-2.global": "global", "moot-3.global": "global", "moot-4.mars": "mars"}
"""The region of each member. The last member of the agent's region has failed."""
PAUSE: Final = 0.1
"""Seconds between the segments that a client sends."""
DEADLINE: Final = 3600.0
"""Seconds of virtual time after which the agent must have finished with its client."""
RECEIVED_BYTES_MAX: Final = 8 * 1024 * 1024


class ScriptedStream(trio.abc.HalfCloseableStream):
    """A connection whose peer sends these segments and then disconnects. It also stands in for its own socket."""

    def __init__(self, segments: Sequence[bytes]) -> None:
        self.socket = self
        self.received = bytearray()
        """The bytes that the peer has received."""
        self._segments = [segment for segment in segments if segment]

    async def receive_some(self, max_bytes: int | None = None) -> bytes:
        await trio.sleep(PAUSE)
        if not self._segments:
            return b""
        segment = self._segments.pop(0)
        if max_bytes and len(segment) > max_bytes:
            self._segments.insert(0, segment[max_bytes:])
        return segment[:max_bytes]

    async def send_all(self, data: bytes | bytearray | memoryview) -> None:
        await trio.lowlevel.checkpoint()
        self.received += data
        assert len(self.received) <= RECEIVED_BYTES_MAX, "the agent floods its client"

    async def wait_send_all_might_not_block(self) -> None:
        await trio.lowlevel.checkpoint()

    send_eof = aclose = wait_send_all_might_not_block

    def getpeername(self) -> tuple[str, int]:
        return CLIENT.host, CLIENT.port

    def getsockname(self) -> tuple[str, int]:
        return OWN.host, 4647

    def shutdown(self, how: int) -> None:
        """The peer disconnects by itself."""

    def fileno(self) -> int:
        raise BlockingIOError  # makes the HTTP server use `send_all` instead of writing to the descriptor


class SilentTransport:
    """Takes the place of a node's sockets. Packets are lost, and connections are refused."""

    deliver: PacketHandler
    """Passes a datagram to the node."""

    def __init__(self) -> None:
        self.address = OWN
        self.zones = Zones()

    async def receive_packets(self, handle: PacketHandler, *_: object) -> None:
        self.deliver = handle

    async def accept_streams(self, *_: object) -> None:
        """No peer connects."""

    async def dial(self, to: Address) -> None:
        raise OSError(errno.ECONNREFUSED, "Connection refused")

    def _ignore(self, *_: object) -> None:
        """There is no socket to act on."""

    send_packet = report_refusals = drain = close = _ignore


class SilentMachine(Machine):
    def __init__(self, transport: SilentTransport) -> None:
        self._transport = transport

    def open_transport(self, host: str, port: int, counters: Counters) -> Transport:
        return cast(Transport, self._transport)


def run_agent(
    options: Options,
    client: Callable[[Agent], Awaitable[None]],
    *,
    gossip: bytes = b"",
    responses: Sequence[bytes] = (b"",),
) -> None:
    """Start an agent, let it receive the datagram `gossip`, and run `client`. The agent must log no internal error.

    The agent's calls to other servers over Nomad's RPC get the `responses` in turn.
    """
    transport, errors = SilentTransport(), list[str]()

    async def main(agent: Agent) -> None:
        trio.socket.set_custom_hostname_resolver(ScriptedResolver({"server": ["127.0.0.2", "::1"]}))
        agent.http, agent.http_address = [HTTP], HTTP
        with trio.fail_after(DEADLINE):
            async with trio.open_nursery() as nursery:
                if agent.member is not None:
                    await agent.member.start(nursery, nursery)
                    agent.member.log_events()
                    await trio.testing.wait_all_tasks_blocked()
                    for content in (packet.compound(*map(codec.encode, pool_messages(agent.identity.pool))), gossip):
                        transport.deliver(_wrap(content, agent), address(2, 4648))
                await client(agent)
                nursery.cancel_scope.cancel()

    with sandbox(ASSETS, Path("/proc")), _in_memory(cycle(responses)):  # the metrics come from /proc
        settings = load(options={**COMMON, **options})
        logs = Logs(level="error", as_json=False, stream=StringIO())
        logs.follow(errors.append, level="error", as_json=False)
        agent = Agent(settings, logs, reread=lambda: settings, machine=SilentMachine(transport))
        trio.run(main, agent, clock=trio.testing.MockClock(autojump_threshold=0))
    for line in errors:
        if ": internal error" in line:
            raise AssertionError(line.replace("\\n", "\n").replace('\\"', '"'))


def pool_messages(pool: str) -> list[PacketMessage]:
    """The messages that tell the agent about its peers."""
    messages: list[PacketMessage] = []
    for number, (name, region) in enumerate(PEERS.items(), start=2):
        tags = server_tags(region) if pool == "nomad" else {"role": "web"}
        messages.append(alive(name, at=address(number, 4648), meta=encode_tags(tags)))
    return [*messages, Dead(1, "moot-3.global", "moot-2.global")]


def gossip_seed(pool: str) -> bytes:
    """A datagram that announces one more member."""
    tags = server_tags("mars") if pool == "nomad" else {"role": "db"}
    return codec.encode(alive("new.mars", meta=encode_tags(tags)))


def _wrap(content: bytes, agent: Agent) -> bytes:
    label, keys = agent.settings.moot.label.encode(), agent.node.keys
    return packet.label_header(label) + (ring(*keys).encrypt(content, label) if keys else content)


@contextmanager
def _in_memory(responses: Iterator[bytes]) -> Iterator[None]:
    """Replace the agent's sockets and threads, and fix the random choices of the node and of trio's scheduler."""

    async def connect(*_: Any) -> ScriptedStream:
        return ScriptedStream([next(responses)])

    async def run_without_thread(work: Callable[..., object], *arguments: object, **_: object) -> object:
        return work(*arguments)  # virtual time would not wait for a thread

    def seeded_node(settings: NodeSettings, *, machine: Machine) -> Node:
        return Node(dataclasses.replace(settings, seed=1), machine=machine)

    with (
        patch("trio.to_thread.run_sync", run_without_thread),
        patch("moot.agent.agent._listen_rpc", lambda _: (ScriptedStream(()), address(1, 4647))),
        patch("trio.open_tcp_stream", connect),
        patch("moot.agent.pool_member.Node", seeded_node),
        patch.multiple("trio._core._run", _ALLOW_DETERMINISTIC_SCHEDULING=True, _r=Random(1)),
    ):
        yield
