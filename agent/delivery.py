"""Passes a node's events to their readers: event handlers, and clients of Serf's RPC. A slow reader loses events."""

import contextlib
import math
from collections.abc import AsyncIterator, Callable, Iterable, Iterator, Sequence
from typing import Final, Self, TypeAlias

import trio
from msgspec import Struct

from moot.agent.logs import Log
from moot.gossip.net.event_feed import NodeEvent
from moot.gossip.serf.events import Coalescer, MemberEvents, QueryReceived, UserEventReceived

KINDS: Final = {"member-join", "member-leave", "member-failed", "member-update", "member-reap", "user", "query"}
QUOTA_BYTES: Final = 5 * 1024 * 1024
"""Maximum size of the events that wait for one reader. Deviation: Serf keeps 512, which one push/pull can exceed."""
EVENT_BYTES_MIN: Final = 1024
"""A smaller user event counts as this large, so a quota holds at most 5,120."""
EVENT_BYTES_MAX: Final = 10 * 1024
"""A larger user event, a query or a change of members counts as this large, so a quota holds 512, as in Serf."""
LOSSES_PER_WARNING: Final = 512

Event: TypeAlias = MemberEvents | UserEventReceived | QueryReceived


class EventFilter(Struct, frozen=True):
    """A set of (event kind, event name) pairs. An empty name matches every event of that kind."""

    terms: frozenset[tuple[str, str]]

    def matches(self, kind: str, name: str = "") -> bool:
        return not self.terms.isdisjoint({("*", ""), (kind, ""), (kind, name)})


def parse_filter(text: str) -> EventFilter:
    """Parse a filter; the empty string means `*`. Raises ValueError naming the first unknown term."""
    terms = set()
    for term in (text or "*").split(","):
        kind, colon, name = term.partition(":")
        if term != "*" and (kind not in KINDS or (colon and kind not in ("user", "query"))):
            raise ValueError(f"{term!r} is not an event filter ({', '.join(sorted(KINDS))})")
        terms.add((kind, name))
    return EventFilter(frozenset(terms))


def kind_and_name(event: Event) -> tuple[str, str]:
    """The pair to match against a filter, such as `("member-join", "")` or `("user", "deploy")`."""
    if isinstance(event, MemberEvents):
        return event.change.value, ""
    if isinstance(event, UserEventReceived):
        return "user", event.event.name
    return "query", event.query.name


class Quota:
    """Limits the size of the events that wait in a queue, and logs how many its `readers` lose."""

    def __init__(self, readers: Sequence[str], log: Log) -> None:
        self._readers = readers
        self._log = log
        self._used = 0
        self._lost_count = 0

    def admit(self, event: Event, *, ignores_limit: bool = False) -> bool:
        """Count an event as waiting, or as lost if the quota is used up. Returns whether it may wait."""
        if self._used < QUOTA_BYTES or ignores_limit:
            self._used += _size(event)
            return True
        self._lost_count += 1
        if self._lost_count % LOSSES_PER_WARNING == 1:
            for reader in self._readers:
                self._log.warn("slow reader, dropping events", reader=reader, dropped=self._lost_count)
        return False

    def release(self, event: Event) -> None:
        """Give back the room of an event whose turn has come. After the last one, the losses are reported."""
        self._used -= _size(event)
        if not self._used:
            self.report_losses()

    def report_losses(self) -> None:
        """Log the total of the events that were lost since the last report, if any."""
        if self._lost_count:
            for reader in self._readers:
                self._log.warn("slow reader has lost events", reader=reader, total=self._lost_count)
        self._lost_count = 0


def _size(event: Event) -> int:
    if isinstance(event, UserEventReceived):
        return min(max(len(event.event.name) + len(event.event.payload), EVENT_BYTES_MIN), EVENT_BYTES_MAX)
    return EVENT_BYTES_MAX


class _Subscription:
    """An asynchronous iterator over the events that match a filter and fit into a quota."""

    def __init__(self, wanted: EventFilter, quota: Quota) -> None:
        self._wanted = wanted
        self._quota = quota
        self._send, self._receive = trio.open_memory_channel[Event](math.inf)

    def offer(self, event: Event) -> None:
        if self._wanted.matches(*kind_and_name(event)) and self._quota.admit(event):
            self._send.send_nowait(event)

    def end(self) -> None:
        """End the iteration after the waiting events."""
        self._send.close()
        self._quota.report_losses()

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> Event:
        event = await anext(self._receive)
        self._quota.release(event)
        return event


class Delivery:
    """Coalesces the events of a node, and passes them to listeners and subscribers.

    Call `publish` for each node event, and start `run` as a task. A subscriber that is too slow loses events.
    """

    def __init__(self, coalescer: Coalescer, log: Log) -> None:
        self._coalescer = coalescer
        self._log = log
        self._listeners: list[Callable[[Event], None]] = []
        self._subscriptions: list[_Subscription] = []
        self._is_open = True
        self._added = trio.Event()

    def publish(self, event: NodeEvent) -> None:
        """Deliver an event now, or hold it back for coalescing."""
        now = trio.current_time()
        self._deliver(self._coalescer.flush(now))
        self._deliver(self._coalescer.add(now, event))
        if self._coalescer.due is not None:
            self._added.set()

    async def run(self) -> None:
        """Deliver the coalesced events when they are due, until `close` is called."""
        while self._is_open:
            if self._coalescer.due is None:
                self._added = trio.Event()
                await self._added.wait()
            else:
                await trio.sleep_until(self._coalescer.due)
                self._deliver(self._coalescer.flush(trio.current_time()))

    def close(self) -> None:
        """Deliver any pending events, and end every subscription."""
        self._deliver(self._coalescer.close())
        self._is_open = False
        self._added.set()
        for subscription in self._subscriptions:
            subscription.end()

    def listen(self, listener: Callable[[Event], None]) -> None:
        """Call `listener` for every event. It must not block."""
        self._listeners.append(listener)

    @contextlib.contextmanager
    def subscribe(self, name: str, wanted: EventFilter) -> Iterator[AsyncIterator[Event]]:
        """Yield an iterator over the matching events. `name` identifies the subscriber in the log."""
        subscription = _Subscription(wanted, Quota([name], self._log))
        self._subscriptions.append(subscription)
        if not self._is_open:
            subscription.end()
        try:
            yield subscription
        finally:
            self._subscriptions.remove(subscription)
            subscription.end()

    def _deliver(self, events: Iterable[object]) -> None:
        for event in events:
            if self._is_open and isinstance(event, Event):
                for listener in self._listeners:
                    listener(event)
                for subscription in self._subscriptions:
                    subscription.offer(event)
