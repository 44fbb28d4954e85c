"""The records of a running cluster: all of them in a file, and the recent ones in memory for the live page."""

import errno
import os
from collections.abc import Hashable, Sequence
from pathlib import Path
from typing import Final

import trio

from moot.lab.cluster.clock import ClusterClock
from moot.lab.history.history import History, encode_record
from moot.lab.history.records import (
    Command,
    FaultBegan,
    FaultEnded,
    Introduced,
    Life,
    Listing,
    Record,
    Seen,
    Sockets,
    Value,
)
from moot.lab.language.views import Status

RECENT_MAX: Final = 200_000
"""When there are more records than this in memory, the older half is compacted."""
UNWRITTEN_MAX: Final = 1_000_000
"""How many records can wait in memory for a disk that is full. After that, the history ends."""


class HistoryFile:
    """Writes records to a file in arrival order, without a header. The first write replaces an earlier history.

    Checkers judge this, so it never has a gap: records that cannot be written wait for the next attempt.
    """

    def __init__(self, path: Path) -> None:
        self.path = path
        self.size = 0
        """How many bytes have been written."""
        self._unwritten: list[Record] = []
        self._has_overflowed = False

    def add(self, record: Record) -> None:
        self._has_overflowed |= len(self._unwritten) >= UNWRITTEN_MAX
        if not self._has_overflowed:
            self._unwritten.append(record)

    async def flush(self) -> None:
        """Write all records so far. Only one task may call this at a time. Raises OSError."""
        records = self._unwritten[:]
        self.size = await trio.to_thread.run_sync(self._append, records)
        del self._unwritten[: len(records)]
        if self._has_overflowed:
            raise OSError(errno.ENOSPC, "the history has ended early, because it could not be written for too long")

    def _append(self, records: Sequence[Record]) -> int:
        with self.path.open("ab") as file:
            if file.seek(0, os.SEEK_END) < self.size:
                raise OSError(errno.EIO, "another program has removed part of the history")
            file.truncate(self.size)  # a failed attempt may have written some of the records
            file.writelines(f"{encode_record(record)}\n".encode() for record in records)
        return self.path.stat().st_size


class RecentRecords:
    """The records for the live page, in arrival order. Of old records, only those needed for the state are kept."""

    def __init__(self, clock: ClusterClock | None = None) -> None:
        self.clock = clock or ClusterClock()
        self.records: list[Record] = []
        self.position = 0
        """The number of records so far, including those that were dropped."""
        self.samples_from = 0.0
        """The time before which samples have been dropped."""
        self._added = trio.Event()

    def now(self) -> float:
        return self.clock.now

    def history(self, names: Sequence[str]) -> History:
        """The records sorted by time. They arrive out of order, because busy agents may report up to 2 s late."""
        ordered = sorted(self.records, key=lambda record: record.at)
        clock = self.clock
        return History(list(names), backend="real", began=clock.began_at, records=ordered, speed=clock.speed)

    async def wait(self, position: int) -> None:
        """Wait until more than `position` records have been added."""
        while self.position <= position:
            await self._added.wait()

    def add(self, record: Record) -> None:
        self.records.append(record)
        self.position += 1
        if len(self.records) > RECENT_MAX:
            middle = RECENT_MAX // 2
            self.samples_from = self.records[middle].at
            self.records[:middle] = _compact(self.records[:middle])
        self._added.set()
        self._added = trio.Event()

    def since(self, position: int) -> list[Record]:
        """The records added since `position`, except any that compaction has dropped."""
        first = len(self.records) - (self.position - position)
        return self.records[first:] if 0 <= first <= len(self.records) else list(self.records)

    def until(self, position: int) -> list[Record]:
        """The records that `since` leaves out."""
        return self.records[: len(self.records) - len(self.since(position))]


def _compact(records: Sequence[Record]) -> list[Record]:
    """Keep the facts, which are few, and the latest claims. A `CurrentState` depends on nothing else."""
    facts: list[Record] = []
    claims: dict[Hashable, Record] = {}
    for record in records:
        match record:
            case Life() | Command() | FaultBegan() | FaultEnded() | Introduced() | Sockets():
                facts.append(record)
            case Seen(status=Status.LEAVING | Status.LEFT) if record.observer == record.subject:
                facts.append(record)  # only this shows that a user's signal has caused a leave
            case Seen():
                claims["seen", record.observer, record.subject] = record
            case Listing():
                claims["listing", record.agent] = record
            case Value():
                claims["value", record.agent, record.name] = record
    return sorted([*facts, *claims.values()], key=lambda record: record.at)
