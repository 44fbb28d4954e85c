"""Distributes events to any number of readers without waiting for them."""

from collections.abc import Callable, Hashable, Iterator
from contextlib import contextmanager
from typing import Literal, TypeAlias

import trio
from msgspec import Struct

from moot.gossip.counters import Counters
from moot.gossip.messages.serf import Query
from moot.gossip.rate_limit import RateLimiter, per_subject
from moot.gossip.record import Address
from moot.gossip.serf.events import Event, QueryAcked, QueryAnswered, QueryDone

BUFFER = 1024
"""Default size of a reader's event buffer. It is big enough for the burst caused by joining a large pool."""
REPORT_INTERVAL = 60.0
"""Minimum number of seconds between reports of the same error from the same address."""
REPORTS_MAX = 16
"""Maximum number of errors reported per REPORT_INTERVAL, so that forged source addresses cannot flood the log."""


class PeerUnreadable(Struct, frozen=True):
    """A peer's messages cannot be decrypted, because the peer uses a different key or no encryption."""

    peer: Address


class StreamRefused(Struct, frozen=True):
    """A stream was refused because its label or encryption does not match this node's settings."""

    peer: Address
    reason: str
    mismatch: Literal["key", "label"]


class EventsLost(Struct, frozen=True):
    """The reader was too slow and missed `count` events. This event takes their place."""

    count: int


class SnapshotNote(Struct, frozen=True):
    """A log message about the node's snapshot file."""

    text: str


NodeEvent: TypeAlias = Event | EventsLost | SnapshotNote | PeerUnreadable | StreamRefused
"""All events that subscribers can receive."""


class ErrorReports:
    """Publishes errors caused by peers, at most `REPORTS_MAX` per minute on average."""

    def __init__(self, publish: Callable[[NodeEvent], None]) -> None:
        self._publish = publish
        self._total = RateLimiter(REPORTS_MAX / REPORT_INTERVAL, REPORTS_MAX)
        self._limiter_for = per_subject(1 / REPORT_INTERVAL, 1)

    def add(self, event: PeerUnreadable | StreamRefused, key: Hashable) -> None:
        """Publish an error if the rate limit allows, but at most once a minute for the same `key`."""
        now = trio.current_time()
        if self._total.due(now) <= now and self._limiter_for(key).allow(now):
            self._total.use(now)
            self._publish(event)


class EventFeed:
    """Publishes events without waiting: a reader whose buffer is full receives EventsLost instead of the events."""

    def __init__(self, counters: Counters) -> None:
        self._counters = counters
        self._lost: dict[trio.MemorySendChannel[NodeEvent], int] = {}
        """The number of events that each subscriber has lost since the last one that it received."""
        self._closed = False
        self.listeners: list[Callable[[NodeEvent], object]] = []
        """Callbacks that receive every event. They must not block or raise exceptions."""

    @contextmanager
    def subscribe(self, buffer: int = BUFFER) -> Iterator[trio.MemoryReceiveChannel[NodeEvent]]:
        """Open a channel of all future events. The channel ends when the `with` block ends or the feed closes."""
        send, receive = trio.open_memory_channel[NodeEvent](buffer)
        with send:  # closing `receive` would raise an exception in a task that is still reading
            if self._closed:
                send.close()
            else:
                self._lost[send] = 0
            try:
                yield receive
            finally:
                self._lost.pop(send, None)

    def publish(self, event: NodeEvent) -> None:
        for listener in self.listeners:
            listener(event)
        for channel, lost in self._lost.items():
            try:
                if lost:
                    channel.send_nowait(EventsLost(lost))
                    self._lost[channel] = 0
                channel.send_nowait(event)
            except trio.WouldBlock:
                self._lost[channel] += 1
                self._counters.events_lost += 1
            except trio.BrokenResourceError:
                continue  # the reader closed the channel; `subscribe` will remove it

    def close(self) -> None:
        """Close all channels. Readers still receive the buffered events."""
        self._closed = True
        for channel in self._lost:
            channel.close()
        self._lost.clear()


Reply: TypeAlias = QueryAcked | QueryAnswered


class Answers:
    """An asynchronous iterator over the replies to a query. Iteration stops when the query ends or the node stops."""

    def __init__(self, query: Query, replies: trio.MemoryReceiveChannel[Reply | QueryDone]) -> None:
        self.query = query
        self.is_complete = False
        """Whether the query has ended, because all members have replied or its deadline has passed."""
        self._replies = replies

    def __aiter__(self) -> "Answers":
        return self

    async def __anext__(self) -> Reply:
        reply = await anext(self._replies)
        if isinstance(reply, QueryDone):
            self.is_complete = True
            raise StopAsyncIteration
        return reply
