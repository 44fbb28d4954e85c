"""Streams: the events of the pool as Server-Sent Events, and the agent's log.

A slow client delays neither the agent nor other clients. All event streams read from one shared ring buffer, and each
log stream has its own bounded buffer. A client that falls too far behind is notified that it has missed data.
"""

import json
import math
import re
import time
from base64 import b64encode
from collections.abc import Callable, Iterator
from functools import partial
from typing import Final

import trio

from moot.common.durations import parse_duration
from moot.common.errors import ConfigError
from moot.http.agent import ApiAgent
from moot.http.app import check_query, check_token, read_bool, sent_token
from moot.http.encoding import encode, timestamp
from moot.http.errors import ServerError
from moot.http.event_ring import KINDS, EventRing, StoredEvent
from moot.http.messages import EVENT_STREAM, JSON, HttpError, Parameters, Request, Response, Send, Stream
from moot.http.schema import Event, EventKind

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


class StreamApi:
    """Handlers for the event stream and the log stream."""

    def __init__(self, agent: ApiAgent) -> None:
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
        return Response(content_type=EVENT_STREAM, stream=Stream(write))

    async def monitor(self, request: Request) -> Response:
        """Follow the log of the agent."""
        query = request.query
        agent = self._agent
        level = query.first("log_level") or "INFO"
        if level.strip().lower() not in LEVELS:
            raise HttpError(400, f"Unknown log level: {level}")
        is_json = read_option(query, "log_json", "log json")
        is_plain = read_option(query, "plain", "plain")
        read_option(query, "log_include_location", "log_include_location")  # validated as in Nomad, then ignored
        server = query.first("server_id")
        node = query.first("node_id")
        if server and node:
            raise HttpError(400, "Cannot target node and server simultaneously")
        check_query(query)
        check_token(agent.api.token, sent_token(request))
        if query.first("region") not in ("", agent.identity.region):
            raise ServerError("No path to region")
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
    after = request.query.first("after")
    since = request.query.first("since")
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
    if run == ring.run and re.fullmatch("[0-9]{1,15}", number) and int(number) <= ring.last:
        return int(number)
    return None


async def write_events(
    ring: EventRing, position: int | None, is_wanted: Callable[[StoredEvent], bool], follow: bool, send: Send
) -> None:
    """Send the events after a position, and report any gaps."""
    at = position or 0
    out = f"retry: {RETRY}\nid: {ring.id_of(at)}\n\n".encode()
    if position is None:
        at = ring.first - 1
        out += _gap(ring, at, "restart", None)
    while True:
        if at < ring.first - 1:
            lost = ring.first - 1 - at
            at += lost
            out += _gap(ring, at, "overrun", lost)
        for event in ring.after(at, BATCH):
            at = event.number
            if is_wanted(event):
                out += _encode_event(ring, at, event.data)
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
            out = f": still here\nid: {ring.id_of(at)}\n\n".encode()


def _encode_event(ring: EventRing, number: int, data: bytes) -> bytes:
    return b"id: %b\ndata: %b\n\n" % (ring.id_of(number).encode(), data)


def _gap(ring: EventRing, number: int, reason: str, lost: int | None) -> bytes:
    """Encode a `gap` event, which reports that events up to the given sequence number were lost."""
    gap = Event(id=ring.id_of(number), time=timestamp(time.time()), kind=EventKind.GAP, reason=reason, lost=lost)
    return _encode_event(ring, number, encode(gap))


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
            now = timestamp(time.time())
            text = "lines dropped, the reader is too slow"
            line = f"{now} [WARN]  http.monitor: {text}: count={self._lost}".encode()
            if self._is_json:
                entry = {"@timestamp": now, "@level": "warn", "@module": "http.monitor", "@message": text}
                line = encode(entry | {"count": self._lost})
            lines += line + b"\n"
        self._lost = 0
        self.filled = trio.Event()
        return lines


async def write_log(tail: LogTail, is_plain: bool, send: Send) -> None:
    """Send the log as lines or as concatenated JSON frames. While idle, send an empty frame every second."""
    while True:
        with trio.move_on_after(math.inf if is_plain else LOG_HEARTBEAT) as waiting:
            await tail.filled.wait()
        if waiting.cancelled_caught:
            await send(b"{}")
            continue
        await trio.sleep(LOG_BATCH_DELAY)
        for piece in pieces(tail.take(), LOG_PIECE):
            await send(piece if is_plain else _frames(piece))


def _frames(text: bytes) -> bytes:
    return b"".join(b'{"Data":"%b","FileEvent":"log"}' % b64encode(part) for part in pieces(text, LOG_FRAME))


def pieces(text: bytes, size_max: int) -> Iterator[bytes]:
    """Split text at line ends into pieces of at most `size_max` bytes. Longer lines are split too."""
    start = 0
    while start < len(text):
        newline = text.rfind(b"\n", start, start + size_max)
        end = start + size_max if newline < 0 else newline + 1
        yield text[start:end]
        start = end
