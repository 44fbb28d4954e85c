"""Passes values from the member's thread to any number of readers, without ever waiting for them."""

import threading
import time
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import Future
from contextlib import contextmanager
from typing import Final, Self
from weakref import WeakSet

from moot.gossip.library.lifetime import Lifetime
from moot.gossip.library.values import EventsLost, Query, UserEvent
from moot.gossip.library.waiting import checkpoint, wait

UNREAD_MAX: Final = 1024
"""How many unread user events or queries a stream keeps."""


class Backlog[T]:
    """The values that one reader has yet to read. This base class keeps all of them."""

    def __init__(self) -> None:
        self.unread: deque[T] = deque()
        self.is_closed = False

    def put(self, value: T) -> None:
        self.unread.append(value)

    def take(self) -> T | None:
        return self.unread.popleft() if self.unread else None


class EventBacklog(Backlog[UserEvent | EventsLost]):
    """Keeps the newest user events, and reports the older ones as lost."""

    _lost = 0

    def put(self, value: UserEvent | EventsLost) -> None:
        if len(self.unread) == UNREAD_MAX:
            self.unread.popleft()
            self._lost += 1
        super().put(value)

    def take(self) -> UserEvent | EventsLost | None:
        lost, self._lost = self._lost, 0
        return EventsLost(lost) if lost else super().take()


class QueryBacklog(Backlog[Query]):
    """Keeps the newest queries, and skips those that have expired."""

    def put(self, value: Query) -> None:
        if len(self.unread) == UNREAD_MAX:
            self.unread.popleft()
        super().put(value)

    def take(self) -> Query | None:
        while self.unread and self.unread[0].deadline < time.monotonic():
            self.unread.popleft()
        return super().take()


class Ended(Exception):
    """A stream has no more values."""


class Feed[T]:
    """Publishes values to the backlog of each reader. All methods are safe in any thread.

    With `keeps_early_values`, the first reader also gets the values that were published before it subscribed.
    """

    def __init__(self, lifetime: Lifetime, backlog: Callable[[], Backlog[T]], *, keeps_early_values: bool) -> None:
        self._lifetime = lifetime
        self._new_backlog = backlog
        self._lock = threading.Lock()
        self._unclaimed = backlog() if keeps_early_values else None
        self._backlogs = WeakSet([self._unclaimed] if self._unclaimed else [])
        """Weak references, so that a stream that the program has dropped stops collecting values."""
        self._waiters: set[Future[None]] = set()
        self._has_ended = False

    def subscribe(self, initial: Iterable[T] = ()) -> Backlog[T]:
        self._lifetime.check()
        with self._lock:
            backlog, self._unclaimed = self._unclaimed or self._new_backlog(), None
            backlog.unread.extend(initial)
            self._backlogs.add(backlog)
        return backlog

    def unsubscribe(self, backlog: Backlog[T]) -> None:
        self._lifetime.check_process()
        with self._lock:
            backlog.is_closed = True
            self._backlogs.discard(backlog)
        self._wake_readers()

    def publish(self, value: T) -> None:
        with self._lock:
            for backlog in () if self._has_ended else self._backlogs:
                backlog.put(value)
        self._wake_readers()

    def end(self) -> None:
        """Publish no more values. Readers still get their backlogs."""
        with self._lock:
            self._has_ended = True
        self._wake_readers()

    def take(self, backlog: Backlog[T]) -> T | None:
        """The next value, or None if there is none yet. Raises Ended, or the error that stopped the member."""
        self._lifetime.check_process()
        with self._lock:
            if backlog.is_closed:
                raise Ended
            value = backlog.take()
            if value is None and self._has_ended:
                raise Ended if self._lifetime.failure is None else self._lifetime.error()
        return value

    @contextmanager
    def next_change(self) -> Iterator[Future[None]]:
        """A future that completes at the next change. Enter this before calling `take`, so as not to miss one."""
        self._lifetime.check_process()
        changed = Future[None]()
        with self._lock:
            self._waiters.add(changed)
        try:
            yield changed
        finally:
            self._waiters.discard(changed)  # without the lock, because the garbage collector may run this

    def _wake_readers(self) -> None:
        with self._lock:
            waiters, self._waiters = self._waiters, set()
        for waiter in waiters.copy():
            waiter.set_result(None)


class _Stream[T]:
    def __init__(self, feed: Feed[T], backlog: Backlog[T]) -> None:
        self._feed = feed
        self._backlog = backlog

    def __repr__(self) -> str:
        return f"<moot.{type(self).__name__} with {len(self._backlog.unread)} unread>"

    def close(self) -> None:
        """End the iteration, also for a task or thread that is waiting. A stream that you drop needs no closing."""
        self._feed.unsubscribe(self._backlog)


class AsyncStream[T](_Stream[T]):
    """The result of an `AsyncHandle`'s `watch()`, `events()` and `queries()`. Read it with `async for` or `anext`.

    A cancelled read loses no value. The iteration ends when the member leaves. If an error has stopped the member,
    the iteration raises that error.
    """

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> T:
        await checkpoint()
        try:
            while True:
                with self._feed.next_change() as changed:
                    if (value := self._feed.take(self._backlog)) is not None:
                        return value
                    await wait(changed)
        except Ended:
            raise StopAsyncIteration from None


class BlockingStream[T](_Stream[T]):
    """The result of a `BlockingHandle`'s `watch()`, `events()` and `queries()`. Read it with `for` or `next`.

    The iteration ends when the member leaves. If an error has stopped the member, the iteration raises that error.
    """

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> T:
        return self.next()

    def next(self, timeout: float | None = None) -> T:
        """Return the next value. Raises `TimeoutError` after `timeout` seconds, and `StopIteration` at the end."""
        began = time.monotonic()
        try:
            while True:
                with self._feed.next_change() as changed:
                    if (value := self._feed.take(self._backlog)) is not None:
                        return value
                    changed.result(None if timeout is None else began + timeout - time.monotonic())
        except Ended:
            raise StopIteration from None
