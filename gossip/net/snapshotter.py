"""Writes the snapshot file while an agent runs. `gossip.serf.snapshot` defines its contents.

Lines are collected for 500 ms and then appended. Appended lines survive a crash of the process. After a crash of the
machine, the lines of the last 30 s or so may be missing: as in Serf, the file is synced to disk only when the agent
leaves or the file is compacted. This avoids waiting for the disk. After a restart, the agent gets the missing
information from the first member that answers.

After a failed append the file may end with an incomplete line, so nothing more is appended. Instead the file is
compacted, that is, rewritten from the current state. A failed compaction is retried every 30 s.

Deviation: Serf does not start if it cannot read its snapshot. Here the agent reports the problem, starts without
the snapshot, and leaves the file unchanged.
"""

import errno
import functools
import math
import os
import stat
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import BinaryIO

import trio

from moot.gossip.net.files import open_regular, replace_file
from moot.gossip.serf.snapshot import Restored, SnapshotRecorder, replay

READ_SIZE = 64 * 1024
READ_MAX = 64 * 1024 * 1024
"""Maximum bytes to read; the start of a larger file is skipped. Compaction keeps files below a third of this size."""
MODE = 0o644
"""Mode of a new file before the umask is applied, as in Serf. Snapshots contain no secrets."""
MODE_KEPT = 0o664
"""The permission bits that compaction preserves. This drops the executable bits that Serf sets."""
FLUSH_INTERVAL = 0.5
CLOCK_INTERVAL = 10.0
"""How often the Lamport clocks are saved when there is nothing else to write, in seconds."""
COMPACT_INTERVAL = 30.0
"""Minimum number of seconds between attempts to compact the file."""


class Snapshotter:
    """Writes one snapshot file.

    Call `open` and assign `clocks`. Then start `run` in a task, pass every event to `record`, and finally call
    `close`. File errors are not raised, but passed to `report` as log messages; a persistent error is reported once.
    If the file cannot be read, it is never written. `is_full` is a hook for fault injection: while it returns True,
    writes fail as if the disk were full.
    """

    def __init__(
        self,
        path: Path,
        *,
        rejoin_after_leave: bool,
        report: Callable[[str], None],
        is_full: Callable[[], bool] = lambda: False,
    ) -> None:
        self.restored = Restored()
        """The contents of the file when it was opened."""
        self.clocks: Callable[[], tuple[int, int, int]] = lambda: (1, 1, 1)
        """Returns the member, event and query clocks. Must be assigned before the first event."""
        self._path = path
        self._rejoin_after_leave = rejoin_after_leave
        self._report: Callable[[str], None] = lambda text: report(f"snapshot {path}: {text}")
        self._is_full = is_full
        self._recorder = SnapshotRecorder()
        self._file: BinaryIO | None = None
        self._size = 0
        self._pending = bytearray()
        self._has_pending = trio.Event()
        self._lock = trio.Lock()
        """Held while a thread may be using the file."""
        self._is_open = False
        self._broken = False
        """Whether lines are missing from the file, so that it must be compacted."""
        self._needs_compaction = False
        self._tried_at = -math.inf
        self._last_error = ""

    async def open(self) -> None:
        """Read or create the file, and set `restored`."""
        notes: list[str] = []
        try:
            await trio.to_thread.run_sync(self._read, notes)
        except OSError as error:
            notes.append(f"cannot be read, so nothing is restored and the file is left as it is: {error.strerror}")
        else:
            self._is_open = True
            self._needs_compaction = self.restored.ignored_leave
        for note in (*notes, *self.restored.warnings):
            self._report(note)
        if self._is_open:
            try:
                self._open_for_append(self.restored.torn_size)
            except OSError as error:
                self._fail("written", error)

    def _read(self, notes: list[str]) -> None:
        """Read the file if it exists. Raises OSError. Runs in a thread."""
        compacted = self._path.with_name(f"{self._path.name}.compact")
        if compacted.is_file() and not os.path.lexists(self._path):
            # a Serf agent crashed between deleting the old file and renaming the new one
            os.replace(compacted, self._path)
            notes.append(f"was missing; using {compacted.name}, which a crash left behind")
        with suppress(FileNotFoundError), open_regular(self._path) as file:
            size = os.fstat(file.fileno()).st_size
            if size > READ_MAX:
                file.seek(-READ_MAX, os.SEEK_END)
                notes.append(f"has {size} bytes, of which only the last {READ_MAX} were read")
            chunks = iter(functools.partial(file.read, READ_SIZE), b"")
            self.restored = replay(chunks, rejoin_after_leave=self._rejoin_after_leave)
            self._recorder = SnapshotRecorder(self.restored)

    def _open_for_append(self, torn_size: int = 0) -> None:
        """Open or create the file, and remove an incomplete last line of `torn_size` bytes. Raises OSError."""
        self._close_file()
        self._file = open(self._path, "ab", opener=functools.partial(os.open, mode=MODE))  # noqa: SIM115  # it stays open
        self._size = self._file.tell() - torn_size
        self._file.truncate(self._size)

    def record(self, event: object) -> None:
        """Record a Serf event without accessing the disk."""
        if self._is_open:
            lines = self._recorder.record(event, self.clocks()[0])
            if lines:
                self._pending += lines
                self._has_pending.set()

    async def run(self) -> None:
        """Flush new lines to the file in batches, at most every 500 ms, until cancelled."""
        while True:
            with trio.move_on_after(0 if self._broken else CLOCK_INTERVAL):
                await self._has_pending.wait()
            await trio.sleep(FLUSH_INTERVAL)
            self._has_pending = trio.Event()
            async with self._lock:
                await self._save()

    async def leave(self) -> None:
        """Record that the agent is leaving, and sync the file. After that, only the member clock is recorded."""
        async with self._lock:
            if not self._is_open:
                return
            self._pending += self._recorder.advance(*self.clocks()) + self._recorder.leave()
            self._tried_at = -math.inf
            await self._save()
            if not self._broken:
                assert self._file is not None
                try:
                    await trio.to_thread.run_sync(os.fsync, self._file.fileno())
                except OSError as error:
                    self._fail("written", error)

    async def close(self) -> None:
        """Write the remaining lines and close the file, even if cancelled."""
        with trio.CancelScope(shield=True):
            async with self._lock:
                if self._is_open:
                    self._append()
                    if self._broken:
                        await self._compact()
                    self._is_open = False
                    self._close_file()

    async def _save(self) -> None:
        """Append the pending lines, then compact the file if it is incomplete or too large."""
        self._append()
        is_needed = self._broken or self._needs_compaction or self._size > self._recorder.size_max
        if is_needed and trio.current_time() - self._tried_at >= COMPACT_INTERVAL:
            await self._compact()

    def _append(self) -> None:
        lines = self._pending + self._recorder.advance(*self.clocks())
        self._pending.clear()
        if lines and not self._broken:
            assert self._file is not None
            try:
                self._check_space()
                self._file.write(lines)
                self._file.flush()
                self._size += len(lines)
            except OSError as error:
                self._fail("written", error)

    async def _compact(self) -> None:
        self._tried_at = trio.current_time()
        try:
            # lines that arrive in the meantime are appended to the new file
            await trio.to_thread.run_sync(self._replace, self._recorder.content())
        except OSError as error:
            self._fail("compacted", error)
            return
        self._broken = self._needs_compaction = False
        if self._last_error:
            self._last_error = ""
            self._report("is complete again")

    def _replace(self, content: bytes) -> None:
        self._check_space()
        mode = MODE
        with suppress(FileNotFoundError):
            mode = stat.S_IMODE(self._path.stat().st_mode) & MODE_KEPT
        replace_file(self._path, content, mode)
        self._broken = True  # in case the new file cannot be opened
        self._open_for_append()

    def _check_space(self) -> None:
        if self._is_full():
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    def _close_file(self) -> None:
        if self._file is not None:
            with suppress(OSError):  # an earlier write has reported this error
                self._file.close()

    def _fail(self, action: str, error: OSError) -> None:
        """Report a failed write or compaction, unless the last error was the same."""
        self._broken = self._broken or action == "written"
        text = f"could not be {action}: {error.strerror}"
        if text != self._last_error:
            self._last_error = text
            self._report(text)
