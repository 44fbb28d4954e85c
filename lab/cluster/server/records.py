"""The records of a running cluster: all of them in a file, and the recent ones in memory for the live page."""

import time
from collections.abc import Hashable, Sequence
from pathlib import Path
from typing import Final

import trio

from moot.lab.model.errors import ClusterError
from moot.lab.model.history import History, encode_record
from moot.lab.model.history.records import FaultBegan, FaultEnded, Introduced, Life, LifeEvent, Record, Seen, Value

RECENT_MAX: Final = 200_000
"""When there are more records than this in memory, the older half is compacted."""
FLUSH_INTERVAL: Final = 1.0
"""Seconds between writes to the history file."""


class HistoryFile:
    """Appends records to a file in arrival order, without a header. Checkers judge this, so it drops nothing."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self._waiting: list[Record] = []
        self._size = 0
        self._writing = trio.Lock()
        self._error: OSError | None = None

    def add(self, record: Record) -> None:
        self._waiting.append(record)

    async def run(self) -> None:
        """Write the new records regularly, until cancelled."""
        while True:
            await trio.sleep(FLUSH_INTERVAL)
            await self._write()

    async def flush(self) -> int:
        """Write all records so far, and return their size in bytes. Raises ClusterError if any record is lost."""
        await self._write()
        if self._error is not None:
            raise ClusterError(
                f"the history is incomplete, because {self.path} could not be written: {self._error.strerror}"
            )
        return self._size

    async def _write(self) -> None:
        async with self._writing:
            await trio.to_thread.run_sync(self._append)

    def _append(self) -> None:
        records = self._waiting[:]
        del self._waiting[: len(records)]  # the event loop may have added more meanwhile
        if self._error is not None:
            return
        try:
            with self.path.open("a") as file:
                file.writelines(f"{encode_record(record)}\n" for record in records)
            self._size = self.path.stat().st_size
        except OSError as error:
            self._error = error


class RecentRecords:
    """The records for the live page, in arrival order. Of old records, only those needed for the state are kept."""

    def __init__(self, began: float | None = None) -> None:
        self._began = time.monotonic() if began is None else began
        self.began_at = time.time() - self.now()
        """The Unix time at which the records' time begins. `began` is that time on the monotonic clock."""
        self.records: list[Record] = []
        self.position = 0
        """The number of records so far, including those that were dropped."""
        self._added = trio.Event()

    def now(self) -> float:
        return time.monotonic() - self._began

    def history(self, names: Sequence[str]) -> History:
        """The records sorted by time. They arrive out of order, because busy agents may report up to 2 s late."""
        ordered = sorted(self.records, key=lambda record: record.at)
        return History(list(names), source="processes", began=self.began_at, records=ordered)

    async def wait(self, position: int) -> None:
        """Wait until more than `position` records have been added."""
        while self.position <= position:
            await self._added.wait()

    def add(self, record: Record) -> None:
        self.records.append(record)
        self.position += 1
        if len(self.records) > RECENT_MAX:
            middle = RECENT_MAX // 2
            self.records[:middle] = _compact(self.records[:middle])
        self._added.set()
        self._added = trio.Event()

    def since(self, position: int) -> list[Record]:
        """The records added since `position`, except any that compaction has dropped."""
        first = len(self.records) - (self.position - position)
        return self.records[first:] if 0 <= first <= len(self.records) else list(self.records)


def _compact(records: Sequence[Record]) -> list[Record]:
    """Keep only the records of the final state: the latest views, values, process states and active faults."""
    latest: dict[Hashable, Record] = {}
    for record in records:
        match record:
            case Seen():
                latest[record.observer, record.subject] = record
            case Introduced():
                latest["introduced", *record.members] = record
            case Life():
                latest[record.agent, record.what is LifeEvent.STARTED] = record
            case Value():
                latest["value", record.agent, record.name] = record
            case FaultBegan():
                latest[record.operation] = record
            case FaultEnded():
                latest.pop(record.operation, None)
    return sorted(latest.values(), key=lambda record: record.at)
