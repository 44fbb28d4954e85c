"""A session of Serf's client RPC without sockets, and a scripted node and events for it."""

import math
import socket
import threading
from collections.abc import AsyncIterator, Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import asynccontextmanager, contextmanager, suppress
from io import StringIO
from types import SimpleNamespace
from typing import Any, cast

import msgpack
import trio
import trio.testing

from moot.agent.client_requests import ClientRequests
from moot.agent.delivery import Delivery, Event, EventFilter
from moot.agent.logs import Log, Logs
from moot.agent.serf_rpc.session import LogHistory, ServedAgent, Session
from moot.gossip.address import Address
from moot.gossip.errors import CommandError
from moot.gossip.messages.member import VERSIONS, Member, SwimStatus
from moot.gossip.messages.serf import Coordinate, KeyOperation, Query, QueryParams, UserEvent
from moot.gossip.net.node import Node
from moot.gossip.net.targets import JoinOutcome
from moot.gossip.serf.events import KeyReport, QueryAcked, QueryAnswered, QueryReceived, UserEventReceived
from moot.gossip.serf.members import MemberStatus, SerfMember, encode_tags
from moot.gossip.serf.reports import Stats
from tests.support.serf import SerfDriver

ADDRESS = Address(b"\x7f\0\0\1", 7946)


def serf_member(
    name: str,
    ip: bytes = ADDRESS.ip,
    port: int = ADDRESS.port,
    tags: Mapping[str, str] | None = None,
    status: str = "alive",
    versions: bytes = VERSIONS,
) -> SerfMember:
    """A member as a node would list it."""
    meta = encode_tags(tags or {})
    return SerfMember(Member(name, Address(ip, port), 1, SwimStatus.ALIVE, meta, versions), MemberStatus(status))


def user_event(name: str, payload: bytes = b"", ltime: int = 5, *, coalesce: bool = False) -> UserEventReceived:
    return UserEventReceived(UserEvent(ltime, name, payload, coalesce))


def query_event(name: str, payload: bytes = b"", ltime: int = 6, deadline: float = math.inf) -> QueryReceived:
    return QueryReceived(Query(ltime, 7, ADDRESS, "a", (), 0, 0, 10**9, name, payload), deadline)


class RecordingLog(Log):
    """A log that keeps its lines."""

    def __init__(self) -> None:
        self.lines: list[str] = []

    def _write(self, text: str, /, **fields: object) -> None:
        self.lines.append(" ".join([text, *(f"{key}={value}" for key, value in fields.items())]))

    debug = info = warn = error = _write


class FakeAgent:
    """The node, the deliveries and the log behind a session.

    `calls` lists the commands received; `refusals` has errors to raise, by command.
    """

    def __init__(self) -> None:
        self.calls: list[tuple[Any, ...]] = []
        self.refusals: dict[str, list[str]] = {}
        self.serf = SerfDriver().serf
        self.settings = SimpleNamespace(name="a1")
        self.listing: Sequence[SerfMember] = ()
        self.outcomes: Sequence[JoinOutcome] = (JoinOutcome("a", ADDRESS, None),)
        self.reports: list[KeyReport] = []
        self.statistics = self.serf.stats()
        self.tags: Mapping[str, str] = {}
        self.handlers: Mapping[str, str] = {}
        self.coordinates: dict[str, Coordinate] = {}
        self.replies: Sequence[QueryAcked | QueryAnswered] = ()
        self.open_queries: list[trio.MemorySendChannel[QueryAcked | QueryAnswered]] = []
        """Channels for further replies. Closing a channel ends its query."""
        self.hold_queries = False
        """Keep queries open after the prepared replies."""
        self.feeds: list[tuple[EventFilter, trio.MemorySendChannel[Event]]] = []
        self.proceed = trio.Event()
        """Joins and leaves block until this event is set."""
        self.proceed.set()
        self.ended = trio.Event()
        self.log = RecordingLog()
        logs = Logs(level="trace", as_json=False, stream=StringIO())
        self.monitored = logs.logger("agent")
        """The log that monitors show."""
        self.served = ServedAgent(
            node=cast(Node, self),
            requests=ClientRequests(cast(Node, self), RecordingLog()),
            delivery=cast(Delivery, self),
            log=self.log,
            log_history=LogHistory(logs),
            end=self.ended.set,
            set_tags=self.set_tags,
            handlers=lambda: self.handlers,
        )

    def _record(self, name: str, *arguments: object) -> None:
        self.calls.append((name, *arguments))
        waiting = self.refusals.get(name)
        if waiting and (text := waiting.pop(0)):
            raise CommandError(text)

    def missing_members(self) -> set[str]:
        return set()

    def member(self, name: str) -> SerfMember | None:
        return next((member for member in self.listing if member.name == name), None)

    def members(self) -> Sequence[SerfMember]:
        return self.listing

    async def join(self, addresses: Sequence[str], *, replay: bool) -> Sequence[JoinOutcome]:
        self._record("join", list(addresses), replay)
        await self.proceed.wait()
        return self.outcomes

    async def leave(self) -> None:
        self._record("leave")
        await self.proceed.wait()

    async def force_leave(self, name: str, *, prune: bool) -> None:
        self._record("force_leave", name, prune)

    async def set_tags(self, tags: Mapping[str, str]) -> None:
        self._record("set_tags", tags)

    def user_event(self, name: str, payload: bytes, *, coalesce: bool) -> None:
        self._record("user_event", name, payload, coalesce)

    @contextmanager
    def query(self, params: QueryParams) -> Iterator[trio.MemoryReceiveChannel[QueryAcked | QueryAnswered]]:
        self._record("query", params)
        send, receive = trio.open_memory_channel[QueryAcked | QueryAnswered](1000)
        for reply in self.replies:
            send.send_nowait(reply)
        if self.hold_queries:
            self.open_queries.append(send)
        else:
            send.close()
        try:
            yield receive
        finally:
            receive.close()
            self.calls.append(("query ended", params.name))

    def respond(self, query: Query, payload: bytes) -> None:
        self._record("respond", query.id, payload)

    async def change_keys(self, operation: KeyOperation, key: bytes) -> KeyReport:
        if operation != "list":
            self._record("key", key)
        return self.reports.pop(0) if self.reports else KeyReport(KeyOperation.LIST, 0, {}, (), "")

    def stats(self) -> Stats:
        return self.statistics

    def coordinate(self, name: str) -> Coordinate | None:
        return self.coordinates.get(name)

    @contextmanager
    def subscribe(self, client: str, wanted: EventFilter) -> Iterator[trio.MemoryReceiveChannel[Event]]:
        """As `Delivery.subscribe`."""
        send, receive = trio.open_memory_channel[Event](512)
        entry = (wanted, send)
        self.feeds.append(entry)
        try:
            yield receive
        finally:
            self.feeds.remove(entry)
            receive.close()


def request(command: str, seq: int, **arguments: object) -> bytes:
    """A request with a map of arguments, if there are any."""
    header: bytes = msgpack.packb({"Command": command, "Seq": seq})
    return header + msgpack.packb(arguments, unicode_errors="surrogateescape") if arguments else header


class Caller:
    """The client's end of a session."""

    def __init__(self, stream: trio.abc.HalfCloseableStream) -> None:
        self.stream = stream
        self._objects: Any = msgpack.Unpacker(raw=False, unicode_errors="surrogateescape")

    async def send(self, *requests: bytes) -> None:
        await self.stream.send_all(b"".join(requests))

    async def ask(self, command: str, seq: int, **arguments: object) -> Any:  # noqa: ANN401 - any object
        """Send a request; returns the next object."""
        await self.send(request(command, seq, **arguments))
        return await self.next()

    async def next(self) -> Any:  # noqa: ANN401 - any object
        """The next object, with text as str and binary data as bytes. Raises EndOfChannel at the end."""
        while True:
            for found in self._objects:
                return found
            data = await self.stream.receive_some(65536)
            if not data:
                raise trio.EndOfChannel
            self._objects.feed(data)

    async def take(self, count: int) -> list[Any]:
        return [await self.next() for _ in range(count)]

    async def is_disconnected(self) -> bool:
        """Whether the agent closes the connection without sending anything else."""
        try:
            await self.next()
        except trio.EndOfChannel:
            return True
        return False


@asynccontextmanager
async def session(
    agent: FakeAgent,
    *,
    handshake: bool = True,
    pair: Callable[[], tuple[trio.StapledStream[Any, Any], ...]] = trio.testing.memory_stream_pair,
) -> AsyncIterator[Caller]:
    """A session over a stream in memory, after the handshake unless the test sends it."""
    client, server = pair()

    async def serve() -> None:
        await Session(server, agent.served, "127.0.0.1:5").run()
        await server.aclose()

    async with trio.open_nursery() as nursery:
        nursery.start_soon(serve)
        caller = Caller(client)
        if handshake:
            assert await caller.ask("handshake", 1, Version=1) == {"Seq": 1, "Error": ""}
        yield caller
        await client.aclose()


def canonical(value: object) -> bytes:
    """Encode an object as the RPC does, with sorted map keys."""
    packed: bytes = msgpack.packb(_in_order(value), use_bin_type=True, unicode_errors="surrogateescape")
    return packed


def _in_order(value: object) -> object:
    if isinstance(value, dict):
        return {key: _in_order(value[key]) for key in sorted(value)}
    return [_in_order(item) for item in value] if isinstance(value, list) else value


def unpack_all(data: bytes | Iterable[bytes]) -> list[Any]:
    """All objects in these bytes, with text as str and binary data as bytes."""
    unpacker = msgpack.Unpacker(raw=False, unicode_errors="surrogateescape")
    unpacker.feed(data if isinstance(data, bytes) else b"".join(data))
    return list(unpacker)


@contextmanager
def answering(*responses: bytes, silent: bool = False) -> Iterator[tuple[str, bytearray]]:
    """Send all responses to one client, then disconnect or stay silent. Yields the address and the received bytes."""
    received = bytearray()
    with socket.create_server(("127.0.0.1", 0)) as listener:

        def serve() -> None:
            with listener.accept()[0] as link, suppress(ConnectionError):
                link.sendall(b"".join(responses))
                if not silent:
                    link.shutdown(socket.SHUT_WR)
                while data := link.recv(65536):
                    received.extend(data)

        thread = threading.Thread(target=serve)
        thread.start()
        try:
            yield f"127.0.0.1:{listener.getsockname()[1]}", received
        finally:
            thread.join(10)
