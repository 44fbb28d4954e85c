"""Streams: the events of the pool as Server-Sent Events, and the agent's log.

A slow client delays neither the agent nor other clients. All event streams read from one shared ring buffer, and each
log stream has its own bounded buffer. A client that falls too far behind is notified that it has missed data.
"""

import contextlib
import json
import re
import time
from base64 import b64encode
from collections import Counter
from collections.abc import Callable, Iterator
from datetime import UTC, datetime
from functools import partial
from typing import TYPE_CHECKING, Final, NamedTuple

import trio

from moot.gossip.durations import parse_duration
from moot.gossip.errors import ConfigError
from moot.http.app import check_query, check_token, encode, read_bool, sent_token
from moot.http.messages import JSON, HttpError, Parameters, Request, Response, Send, Stream

if TYPE_CHECKING:  # avoids a circular import
    from moot.http.agent import ApiAgent

KINDS: Final = (
    *("joined", "suspected", "refuted", "failed", "leaving", "staying", "left", "updated", "flapped", "conflict"),
    *("refused", "reaped", "pruned", "user-event", "query"),
)
RETRY: Final = 2000
"""How long browsers wait before reconnecting, in milliseconds."""
HEARTBEAT: Final = 10.0
"""Interval between keep-alive comments on an idle event stream, in seconds."""
BATCH_DELAY: Final = 0.05
"""How long to collect events before writing them, in seconds. A large pool can produce thousands in a burst."""
BATCH: Final = 16
"""Maximum number of events per write."""
MEMBERS_MAX: Final = 256

LOG_HEARTBEAT: Final = 1.0
LOG_BATCH_DELAY: Final = 0.2
LOG_FRAME: Final = 1024
"""Maximum number of log bytes per frame, as in Nomad."""
LOG_PIECE: Final = 16 * 1024
LOG_BUFFER_MAX: Final = 256 * 1024
LEVELS: Final = ("trace", "debug", "info", "warn", "error", "off")


class StoredEvent(NamedTuple):
    """An event in the ring. `member` names its subject, or the sender of a query. `at` is Unix time."""

    number: int
    kind: str
    member: str
    at: float
    data: bytes


class EventRing:
    """A ring buffer of the latest events, limited to 4,096 entries and 4 MiB.

    The id of an event is `RUN.NUMBER`. RUN is chosen at random when the agent starts, so an id from before a restart
    can be recognized.
    """

    def __init__(self, run: str, *, events_max: int = 4096, bytes_max: int = 4 * 1024 * 1024) -> None:
        self.run = run
        self.last = 0
        """Sequence number of the newest event, or 0 if there have been no events."""
        self.counts = Counter(dict.fromkeys(KINDS, 0))
        """The number of events of each kind since the agent started."""
        self.size = 0
        self._events_max = events_max
        self._bytes_max = bytes_max
        self._events: dict[int, StoredEvent] = {}
        self._readers = trio.lowlevel.ParkingLot()

    @property
    def first(self) -> int:
        """Sequence number of the oldest buffered event, or `last + 1` if the buffer is empty."""
        return self.last + 1 - len(self._events)

    def add(self, kind: str, name: str, /, **fields: object) -> None:
        """Add an event about the named member. Fields with empty values are omitted."""
        self.last += 1
        self.counts[kind] += 1
        now = time.time()
        head = {"id": f"{self.run}.{self.last}", "kind": kind, "time": timestamp(now)}
        data = encode(head | {key: value for key, value in fields.items() if value})
        self._events[self.last] = StoredEvent(self.last, kind, name, now, data)
        self.size += len(data)
        while len(self._events) > self._events_max or self.size > self._bytes_max:
            self.size -= len(self._events.pop(self.first).data)
        self._readers.unpark_all()

    def after(self, number: int, count: int) -> list[StoredEvent]:
        """Return up to `count` events that follow the given sequence number, oldest first."""
        start = max(number + 1, self.first)
        return [self._events[index] for index in range(start, min(start + count, self.last + 1))]

    def since(self, at: float) -> int:
        """The sequence number of the last event before the given Unix time."""
        return next((event.number - 1 for event in self._events.values() if event.at >= at), self.last)

    async def wait(self, number: int) -> None:
        """Wait until there is an event after the given sequence number."""
        while self.last <= number:
            await self._readers.park()


def timestamp(at: float) -> str:
    """Unix time as RFC 3339 in UTC, with milliseconds."""
    return datetime.fromtimestamp(at, UTC).isoformat(timespec="milliseconds").replace("+00:00", "Z")


def payload_facts(payload: bytes) -> dict[str, str]:
    """A payload as base64 and, if it is UTF-8, as text."""
    fields = {"payload": b64encode(payload).decode()}
    with contextlib.suppress(UnicodeDecodeError):
        fields["text"] = payload.decode()
    return fields


class StreamApi:
    """Handlers for the event stream and the log stream."""

    def __init__(self, agent: "ApiAgent") -> None:
        self._agent = agent

    async def events(self, request: Request) -> Response:
        """Follow the events of the pool, as Server-Sent Events."""
        query = request.query
        kinds = {kind for value in query.all("kind") for kind in value.split(",") if kind}
        members = set(query.all("member"))
        if unknown := sorted(kinds.difference(KINDS)):
            raise HttpError(400, f"unknown event kind {unknown[0]}; valid kinds are {', '.join(KINDS)}")
        if len(members) > MEMBERS_MAX:
            raise HttpError(400, f"more than {MEMBERS_MAX} members")
        follow = read_bool(query.first("follow") or "true", "follow must be true or false")

        def is_wanted(event: StoredEvent) -> bool:
            return (not kinds or event.kind in kinds) and (not members or event.member in members)

        ring = self._agent.pool.events
        write = partial(write_events, ring, position_of(request, ring), is_wanted, follow)
        return Response(content_type="text/event-stream", stream=Stream(write))

    async def monitor(self, request: Request) -> Response:
        """Follow the log of the agent."""
        query, agent = request.query, self._agent
        level = query.first("log_level") or "INFO"
        if level.strip().lower() not in LEVELS:
            raise HttpError(400, f"Unknown log level: {level}")
        is_json = read_option(query, "log_json", "log json")
        is_plain = read_option(query, "plain", "plain")
        read_option(query, "log_include_location", "log_include_location")  # validated as in Nomad, then ignored
        server, node = query.first("server_id"), query.first("node_id")
        if server and node:
            raise HttpError(400, "Cannot target node and server simultaneously")
        check_query(query)
        check_token(agent.api.token, sent_token(request))
        if query.first("region") not in ("", agent.identity.region):
            raise HttpError(500, "No path to region")
        if server not in ("", agent.identity.gossip_name):
            raise HttpError(400, f"unknown Nomad server {server}")
        if node not in ("", agent.node_id):
            raise HttpError(404, f'Unknown node "{node}"')
        tail = LogTail(is_json=is_json)
        close = agent.follow_log(tail.add, level=level.strip().lower(), as_json=is_json)
        stream = Stream(partial(write_log, tail, is_plain), close)
        return Response(content_type="text/plain" if is_plain else JSON, stream=stream)


def read_option(query: Parameters, name: str, title: str) -> bool:
    value = query.first(name)
    quoted = json.dumps(value, ensure_ascii=False)
    return read_bool(value, f"Unknown option for {title}: strconv.ParseBool: parsing {quoted}: invalid syntax")


def position_of(request: Request, ring: EventRing) -> int | None:
    """The event number to resume after; None if the client's position predates a restart of the agent."""
    after, since = request.query.first("after"), request.query.first("since")
    if after and since:
        raise HttpError(400, "give either `after` or `since`, not both")
    if after not in ("", "start") and not re.fullmatch(r"[0-9a-f]{1,32}\.[0-9]{1,15}", after):
        raise HttpError(400, "`after` must be an event id or `start`")
    seen = request.headers.get("last-event-id") or after
    if since and not seen:
        try:
            seconds = parse_duration(since)
        except ConfigError:
            raise HttpError(400, "`since` must be a duration such as 5m") from None
        return ring.since(time.time() - seconds)
    if not seen:
        return ring.last
    if seen == "start":
        return 0
    run, _, number = seen.partition(".")
    is_known = run == ring.run and re.fullmatch("[0-9]{1,15}", number) and int(number) <= ring.last
    return int(number) if is_known else None


async def write_events(
    ring: EventRing, position: int | None, is_wanted: Callable[[StoredEvent], bool], follow: bool, send: Send
) -> None:
    """Send the events after a position, and report any gaps."""
    at = position or 0
    out = b"retry: %d\nid: %b.%d\n\n" % (RETRY, ring.run.encode(), at)
    if position is None:
        at = ring.first - 1
        out += _gap(ring, at, "restart", None)
    while True:
        if at < ring.first - 1:
            lost, at = ring.first - 1 - at, ring.first - 1
            out += _gap(ring, at, "overrun", lost)
        for event in ring.after(at, BATCH):
            at = event.number
            out += _encode_event(ring, at, event.data) if is_wanted(event) else b""
        if out:
            await send(out)
            heartbeat_at = trio.current_time() + HEARTBEAT
        await trio.lowlevel.checkpoint()
        out = b""
        if ring.last > at:
            continue
        if not follow:
            return
        with trio.move_on_at(heartbeat_at) as waiting:
            await ring.wait(at)
            await trio.sleep(BATCH_DELAY)
        if waiting.cancelled_caught:  # include the id, so that a reconnecting client skips filtered-out events
            out = b": still here\nid: %b.%d\n\n" % (ring.run.encode(), at)


def _encode_event(ring: EventRing, number: int, data: bytes) -> bytes:
    return b"id: %b.%d\ndata: %b\n\n" % (ring.run.encode(), number, data)


def _gap(ring: EventRing, number: int, reason: str, lost: int | None) -> bytes:
    """Encode a `gap` event, which reports that events up to the given sequence number were lost."""
    head = {"id": f"{ring.run}.{number}", "kind": "gap", "time": timestamp(time.time())}
    return _encode_event(ring, number, encode({**head, "reason": reason, "lost": lost}))


class LogTail:
    """Log lines buffered for one client, up to 256 KiB."""

    def __init__(self, *, is_json: bool, buffer_max: int = LOG_BUFFER_MAX) -> None:
        self._is_json = is_json
        self._buffer_max = buffer_max
        self._lines = bytearray()
        self._lost = 0
        self.filled = trio.Event()

    def add(self, line: str) -> None:
        """Buffer a log line, which must not end with a newline."""
        data = line.encode("utf-8", "replace") + b"\n"
        if self._lost or len(self._lines) + len(data) > self._buffer_max:
            self._lost += 1
        else:
            self._lines += data
        self.filled.set()

    def take(self) -> bytes:
        """Remove and return all lines. If some were lost, the last line says how many."""
        lines = bytes(self._lines)
        self._lines.clear()
        if self._lost:
            now, text = timestamp(time.time()), "lines dropped, the reader is too slow"
            line = f"{now} [WARN]  http.monitor: {text}: count={self._lost}".encode()
            if self._is_json:
                entry = {"@timestamp": now, "@level": "warn", "@module": "http.monitor", "@message": text}
                line = encode(entry | {"count": self._lost})
            lines += line + b"\n"
        self._lost, self.filled = 0, trio.Event()
        return lines


async def write_log(tail: LogTail, is_plain: bool, send: Send) -> None:
    """Send the log as lines or as concatenated JSON frames. While idle, send an empty frame every second."""
    while True:
        with trio.move_on_after(float("inf") if is_plain else LOG_HEARTBEAT) as waiting:
            await tail.filled.wait()
        if waiting.cancelled_caught:
            await send(b"{}")
            continue
        await trio.sleep(LOG_BATCH_DELAY)
        for piece in pieces(tail.take(), LOG_PIECE):
            frames = (b'{"Data":"%b","FileEvent":"log"}' % b64encode(part) for part in pieces(piece, LOG_FRAME))
            await send(piece if is_plain else b"".join(frames))


def pieces(text: bytes, size_max: int) -> Iterator[bytes]:
    """Split text at line ends into pieces of at most `size_max` bytes. Longer lines are split too."""
    start = 0
    while start < len(text):
        end = text.rfind(b"\n", start, start + size_max) + 1 or start + size_max
        yield text[start:end]
        start = end
