"""The files that outlive a cluster, in `$XDG_STATE_HOME/moot/NAME/`. All functions block.

After `moot cluster down`, that folder has the logs and the history of the last run. After `moot cluster stop`, it has
all files of the agents, and a description from which the cluster can start again.
"""

import os
import shutil
import stat
import tempfile
from collections.abc import Collection
from pathlib import Path
from typing import Final, TypeVar

from msgspec import Struct

from moot.gossip.errors import ConfigError
from moot.lab.cluster import directory
from moot.lab.cluster.directory import HISTORY, STOPPED
from moot.lab.cluster.lines import decode_line, encode_line
from moot.lab.cluster.model import ClusterStatus, HistoryLocation, StoppedCluster
from moot.lab.model.errors import ClusterError
from moot.lab.model.history import History
from moot.lab.model.history.records import Command

T = TypeVar("T")
RUN: Final = "run.json"
RUNS_MAX: Final = 5
"""How many clusters keep their last run. Stopped clusters do not count, and are never removed."""


class FinalState(Struct):
    """A cluster just before its agents were ended. `history` is the reason why there is none, or its location."""

    status: ClusterStatus
    commands: list[Command]
    history: HistoryLocation | str


class PastRun:
    """The last run of a cluster that is no longer running, with the reading methods of `Cluster`.

    Raises ConfigError if it cannot be read.
    """

    def __init__(self, name: str) -> None:
        self.name = name
        self.folder = directory.state_directory() / name
        self._final = _read(self.folder / RUN, FinalState)
        self._final.status.directory = str(self.folder)

    def status(self) -> ClusterStatus:
        return self._final.status

    def commands(self) -> list[Command]:
        return self._final.commands

    def history(self) -> History:
        """Raises ClusterError if records were lost."""
        if isinstance(self._final.history, str):
            raise ClusterError(self._final.history)
        return self._final.history.read(self.folder)


def past_runs() -> list[str]:
    """The names of the clusters that have left a run, the latest first."""
    try:
        files = sorted(directory.state_directory().glob(f"*/{RUN}"), key=os.path.getmtime, reverse=True)
    except OSError:  # the folder is unreadable, or another command is changing it
        return []
    return [file.parent.name for file in files if directory.NAME.fullmatch(file.parent.name)]


def keep(source: Path, final: FinalState, stopped: StoppedCluster | None = None) -> None:
    """Copy the logs and the history from a cluster's directory, and with `stopped` all other files as well.

    They replace the last run of that name, but never a stopped cluster. Raises OSError.
    """
    root = directory.state_directory()
    root.mkdir(mode=0o700, parents=True, exist_ok=True)
    with directory.locked(root):
        target = root / source.name
        if (target / STOPPED).exists():
            raise FileExistsError(f"{target} belongs to a stopped cluster")
        for leftover in root.glob(".new-*"):
            shutil.rmtree(leftover, ignore_errors=True)
        with tempfile.TemporaryDirectory(dir=root, prefix=".new-") as temporary:
            folder = Path(temporary, source.name)
            ignored = _not_a_record if stopped is None else _special_files
            shutil.copytree(source, folder, symlinks=True, ignore=ignored)
            (folder / RUN).write_bytes(encode_line(final))
            if stopped is not None:
                (folder / STOPPED).write_bytes(encode_line(stopped))
                _write_to_disk(folder)
            shutil.rmtree(target, ignore_errors=True)
            folder.rename(target)
        for name in [name for name in past_runs() if name not in directory.stopped_clusters()][RUNS_MAX:]:
            shutil.rmtree(root / name, ignore_errors=True)


def load_stopped(name: str) -> StoppedCluster:
    """Raises ConfigError if the description cannot be read."""
    return _read(directory.state_directory() / name / STOPPED, StoppedCluster)


def restore(path: Path) -> None:
    """Copy a stopped cluster's files into its new directory. A new history begins. Raises OSError."""
    source = directory.state_directory() / path.name

    def own_files(folder: str, _names: Collection[str]) -> Collection[str]:
        return (RUN, STOPPED, HISTORY, directory.LOG) if Path(folder) == source else ()

    shutil.copytree(source, path, symlinks=True, ignore=own_files, dirs_exist_ok=True)


def discard_state(name: str) -> None:
    """Reduce a stopped cluster to its last run. Raises OSError."""
    root = directory.state_directory()
    with directory.locked(root):
        (root / name / STOPPED).unlink(missing_ok=True)
        for entry in (root / name).iterdir():
            if entry.is_dir() and not entry.is_symlink():
                shutil.rmtree(entry)
            elif entry.name != RUN and not _is_record(entry.name):
                entry.unlink()


def _is_record(name: str) -> bool:
    return name == HISTORY or name.endswith(".log")


def _not_a_record(_folder: str, names: Collection[str]) -> list[str]:
    return [name for name in names if not _is_record(name)]


def _special_files(folder: str, names: Collection[str]) -> list[str]:
    """Sockets and pipes cannot be copied, and mean nothing once their processes have exited."""
    modes = {name: Path(folder, name).lstat().st_mode for name in names}
    return [name for name, mode in modes.items() if stat.S_ISSOCK(mode) or stat.S_ISFIFO(mode)]


def _write_to_disk(folder: Path) -> None:
    for path in (folder, *folder.rglob("*")):
        if not path.is_symlink():
            descriptor = os.open(path, os.O_RDONLY)
            try:
                os.fsync(descriptor)
            finally:
                os.close(descriptor)


def _read(path: Path, kind: type[T]) -> T:
    try:
        return decode_line(path.read_bytes(), kind)
    except OSError as error:
        raise ConfigError(f"{path}: {error.strerror}") from None
    except (ValueError, RecursionError):
        raise ConfigError(f"{path} is damaged, or another version of moot wrote it; remove {path.parent}") from None
