"""Distributes events to any number of readers without waiting for them."""

from collections.abc import Callable, Hashable, Iterator
from contextlib import contextmanager
from typing import Literal, TypeAlias

import trio
from msgspec import Struct

from moot.common.rate_limit import RateLimiter, per_subject
from moot.gossip.address import Address
from moot.gossip.counters import Counters
from moot.gossip.messages.serf import Query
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


type NodeEvent = Event | EventsLost | SnapshotNote | PeerUnreadable | StreamRefused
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


class Subscription:
    """An asynchronous iterator over one reader's events. EventsLost replaces those that did not fit its buffer."""

    def __init__(self, buffer: int) -> None:
        self._send, self._receive = trio.open_memory_channel[NodeEvent](buffer)
        self._lost = 0
        """The number of events that were dropped after the last one in the buffer."""

    def put(self, event: NodeEvent) -> bool:
        """Add an event. Returns False if it was dropped."""
        try:
            if self._lost:
                self._send.send_nowait(EventsLost(self._lost))
                self._lost = 0
            self._send.send_nowait(event)
        except trio.WouldBlock:
            self._lost += 1
            return False
        return True

    def end(self) -> None:
        """End the iteration after the buffered events."""
        self._send.close()

    def take_waiting(self) -> list[NodeEvent]:
        """Remove and return the buffered events. In a burst, this costs much less than awaiting each one."""
        return [self._receive.receive_nowait() for _ in range(self._receive.statistics().current_buffer_used)]

    def __aiter__(self) -> Subscription:
        return self

    async def __anext__(self) -> NodeEvent:
        if self._lost and not self._receive.statistics().current_buffer_used:
            lost, self._lost = self._lost, 0
            return EventsLost(lost)
        return await anext(self._receive)


class EventFeed:
    """Publishes events without waiting: a reader whose buffer is full receives EventsLost instead of the events."""

    def __init__(self, counters: Counters) -> None:
        self._counters = counters
        self._subscriptions: set[Subscription] = set()
        self._closed = False
        self.listeners: list[Callable[[NodeEvent], object]] = []
        """Callbacks that receive every event. They must not block or raise exceptions."""

    @contextmanager
    def subscribe(self, buffer: int = BUFFER) -> Iterator[Subscription]:
        """Subscribe to all future events, until the `with` block ends or the feed closes."""
        subscription = Subscription(buffer)
        if self._closed:
            subscription.end()
        else:
            self._subscriptions.add(subscription)
        try:
            yield subscription
        finally:
            self._subscriptions.discard(subscription)
            subscription.end()

    def publish(self, event: NodeEvent) -> None:
        for listener in self.listeners:
            listener(event)
        for subscription in self._subscriptions:
            if not subscription.put(event):
                self._counters.events_lost += 1

    def close(self) -> None:
        """End all subscriptions. Readers still receive the buffered events."""
        self._closed = True
        while self._subscriptions:
            self._subscriptions.pop().end()


Reply: TypeAlias = QueryAcked | QueryAnswered


class Answers:
    """An asynchronous iterator over the replies to a query. Iteration stops when the query ends or the node stops."""

    def __init__(self, query: Query, replies: trio.MemoryReceiveChannel[Reply | QueryDone]) -> None:
        self.query = query
        self.is_complete = False
        """Whether the query has ended, because all members have replied or its deadline has passed."""
        self._replies = replies

    def __aiter__(self) -> Answers:
        return self

    async def __anext__(self) -> Reply:
        reply = await anext(self._replies)
        if isinstance(reply, QueryDone):
            self.is_complete = True
            raise StopAsyncIteration
        return reply
