"""Keeps a cluster's folder up to date, so that the supervisor can be killed at any moment."""

import errno
from collections.abc import Callable
from contextlib import suppress
from typing import Final, NamedTuple

import trio
from msgspec.structs import replace

from moot.gossip.net.disk.files import replace_file
from moot.lab.cluster.discovery import HISTORY, RUN, RUNNING
from moot.lab.cluster.folder_lifecycle import ClusterFolder, describe_write_error
from moot.lab.cluster.lines import encode_line
from moot.lab.cluster.status import RunSummary, SavedCluster
from moot.lab.language.errors import ClusterError
from moot.lab.supervisor.records import HistoryFile

SAVE_INTERVAL: Final = 1.0
"""A crash loses what the agents have observed in at most this many seconds."""


class Checkpoint(NamedTuple):
    cluster: SavedCluster
    run: RunSummary


class Store:
    """Writes the history and the checkpoints between `open` and `close`. `describe` returns the current checkpoint.

    Until `open`, the folder still describes the cluster as it was stopped, so that a failed start changes nothing.
    """

    def __init__(self, folder: ClusterFolder, describe: Callable[[], Checkpoint]) -> None:
        self.history = HistoryFile(folder.path / HISTORY)
        self.is_open = False
        self.problem: str | None = None
        """Why the latest attempt to save has failed."""
        self._folder = folder
        self._describe = describe
        self._latest: Checkpoint | None = None
        self._saved_until = 0.0
        """Up to which time on the cluster's clock the history file is complete."""
        self._written: dict[str, bytes] = {}
        self._saving = trio.Lock()

    async def run(self) -> None:
        """Save regularly. Raises ClusterError once the folder is gone, because no command could end the cluster."""
        while await trio.to_thread.run_sync(lambda: self._folder.is_reachable):
            await self.try_to_save()
            await trio.sleep(SAVE_INTERVAL)
        raise ClusterError("its folder or its socket was removed")

    async def open(self) -> None:
        """Begin a new history, unless the store is open already. Raises ClusterError or OSError."""
        async with self._saving:
            if not self.is_open:
                await trio.to_thread.run_sync(self._folder.begin_run)
            await self._save()
            self.is_open = True

    async def save(self) -> None:
        """Bring the folder up to date, if the store is open. Raises ClusterError."""
        async with self._saving:
            if self.is_open:
                await self._save()

    async def try_to_save(self) -> None:
        """Like `save`, but a failure only shows in `problem`. A full disk must not end the cluster."""
        with suppress(ClusterError):
            await self.save()

    async def close(self, cause_of_death: str | None = None) -> None:
        """End the history and record why, as far as the disk allows. The description stays as it was last saved.

        Call this before ending the agents, because checkers would take that for a crash of all of them.
        """
        async with self._saving:
            was_open, self.is_open = self.is_open, False
            if not was_open or self._latest is None:
                return
            status = replace(self._latest.run.status, age=self._saved_until)
            run = RunSummary(status, has_ended=True, cause_of_death=cause_of_death)
            with suppress(OSError):
                if await trio.to_thread.run_sync(lambda: self._folder.exists):
                    await trio.to_thread.run_sync(self._write_last_summary, run)
                    await self.history.flush()

    async def _save(self) -> None:
        latest = self._describe()
        now = latest.run.status.clock.now
        try:
            await trio.to_thread.run_sync(self._write_checkpoint, latest)
            self._latest = latest
            await self.history.flush()
        except OSError as error:
            self.problem = describe_write_error(self._folder.path, error)
            raise ClusterError(self.problem) from None
        self._saved_until, self.problem = now, None

    def _write_checkpoint(self, checkpoint: Checkpoint) -> None:
        if not self._folder.exists:  # its path may belong to a new cluster by now
            raise FileNotFoundError(errno.ENOENT, "the folder was removed")
        self._write(RUNNING, encode_line(checkpoint.cluster))
        self._write(RUN, encode_line(checkpoint.run))

    def _write_last_summary(self, run: RunSummary) -> None:
        try:
            self._write(RUN, encode_line(run))
        except OSError:  # on a full disk, there is still room in the file itself
            with (self._folder.path / RUN).open("r+b") as file:
                file.write(encode_line(run))
                file.truncate()

    def _write(self, name: str, content: bytes) -> None:
        if content != self._written.get(name):
            replace_file(self._folder.path / name, content)
            self._written[name] = content
