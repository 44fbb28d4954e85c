"""The agent's latest events, from which all event streams read."""

import time
from collections import Counter
from typing import Final, NamedTuple

import trio
from msgspec.structs import asdict

from moot.http.encoding import encode, timestamp
from moot.http.schema import Event, EventDetails, EventKind

KINDS: Final = tuple(kind for kind in EventKind if kind is not EventKind.GAP)
"""The kinds of events that the ring stores. Only a stream has gaps."""


class StoredEvent(NamedTuple):
    """An event in the ring. `member` names its subject, or the sender of a query. `at` is Unix time."""

    number: int
    kind: EventKind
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
        self.counts = Counter[str](dict.fromkeys(KINDS, 0))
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

    def add(self, details: EventDetails) -> None:
        """Give an event its id and time, and store it."""
        self.last += 1
        self.counts[details.kind] += 1
        now = time.time()
        data = encode(Event(id=self.id_of(self.last), time=timestamp(now), **asdict(details)))
        subject = details.member.name if details.member else details.sender
        self._events[self.last] = StoredEvent(self.last, details.kind, subject, now, data)
        self.size += len(data)
        while len(self._events) > self._events_max or self.size > self._bytes_max:
            self.size -= len(self._events.pop(self.first).data)
        self._readers.unpark_all()

    def id_of(self, number: int) -> str:
        return f"{self.run}.{number}"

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
