"""Creates, changes and removes the folders of clusters; `discovery` describes them. All calls block."""

import errno
import fcntl
import itertools
import os
import shutil
import socket
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final, Self

from moot.common.errors import ConfigError
from moot.gossip.net.disk.files import replace_file
from moot.lab.cluster import discovery
from moot.lab.cluster.discovery import HOST, PREVIOUS, RUN, RUNNING, SOCKET, STOPPED, Phase, Purpose, phase_of

RUNS_MAX: Final = 5
"""How many old runs are kept. Stopped and dead clusters do not count, and are never removed."""


class ClusterFolder:
    """The folder of a running cluster, as its supervisor holds it. `listener` is the control socket.

    The methods that end it raise OSError.
    """

    def __init__(self, path: Path, purpose: Purpose) -> None:
        self.path = path
        _record_host(path)
        self.set_purpose(purpose)
        replace_file(path / discovery.PID, b"%d" % os.getpid())
        (path / SOCKET).unlink(missing_ok=True)
        self.listener = socket.socket(socket.AF_UNIX)
        with discovery.socket_path(path) as address:
            self.listener.bind(address)
        self.listener.listen(socket.SOMAXCONN)
        self._lock = _lock(path)  # last, because commands connect as soon as they see the lock

    @classmethod
    def create(cls, name: str, purpose: Purpose, *, numbered: bool) -> Self:
        """Create the folder of a new cluster. An old run or a dead cluster of that name becomes the previous run.

        With `numbered`, a name that is taken gives way to `NAME-2`, `NAME-3` and so on. Raises ConfigError.
        """
        discovery.check_name(name)
        with _explaining_errors(), _changing_folders() as root:
            _tidy_old_runs()
            while True:  # another host may take the name at the same moment
                path = _unused_folder(root, name, purpose) if numbered else _make_room(root / name)
                try:
                    if _create_folder(path, purpose):
                        return cls(path, purpose)
                except OSError:
                    if phase_of(path) is None:
                        _restore_previous(path)
                    raise

    @classmethod
    def reopen(cls, name: str) -> Self:
        """Take the folder of a stopped or dead cluster. Raises ConfigError."""
        with _explaining_errors(), _changing_folders() as root:
            _check_can_start(root / name)
            return cls(root / name, Purpose.USER)

    def set_purpose(self, purpose: Purpose) -> None:
        replace_file(self.path / discovery.PURPOSE, purpose.encode())
        self.purpose = purpose

    @property
    def exists(self) -> bool:
        """False once the folder has been removed or moved, even if a new cluster has taken its name."""
        try:
            return os.path.samestat(os.fstat(self._lock), self.path.stat())
        except OSError:
            return False

    @property
    def is_reachable(self) -> bool:
        """Whether commands can still find the supervisor."""
        return self.exists and os.path.exists(self.path / SOCKET)

    def begin_run(self) -> None:
        """Make way for a new history. That of a crash becomes the previous run, because it may show the cause."""
        if (self.path / STOPPED).exists():
            (self.path / STOPPED).rename(self.path / RUNNING)
        elif (self.path / RUN).exists():
            previous = _previous(self.path)
            remove_tree(previous)
            previous.mkdir(mode=0o700)
            for file in (*self.path.glob("*.log"), self.path / RUN):
                shutil.copy(file, previous)
            with suppress(FileNotFoundError):
                (self.path / discovery.HISTORY).rename(previous / discovery.HISTORY)

    def mark_stopped(self) -> None:
        (self.path / RUNNING).rename(self.path / STOPPED)

    def release(self) -> None:
        """Leave the cluster's files as they are. If it is stopped, any host may start it from now on."""
        with suppress(OSError):  # it then stays with this host
            if self.exists and (self.path / STOPPED).exists():
                (self.path / HOST).unlink()
        os.close(self._lock)

    def end_as_old_run(self) -> None:
        """Keep only the logs and the history."""
        if not self.exists:
            return
        _reduce_to_run(self.path)
        with _changing_folders():
            remove_tree(_previous(self.path))
            self.release()
            _tidy_old_runs()

    def remove(self) -> None:
        """Keep nothing, and give the name back to whatever had it before."""
        if not self.exists:
            return
        with _changing_folders():
            _restore_previous(self.path)
            self.release()


def discard(name: str) -> None:
    """Reduce a stopped or dead cluster to an old run. Raises ConfigError."""
    with _explaining_errors(), _changing_folders() as root:
        _check_can_start(root / name)
        _reduce_to_run(root / name)
        remove_tree(_previous(root / name))
        os.utime(root / name / RUN)  # it is the latest old run now
        _tidy_old_runs()


def take_over(name: str) -> None:
    """Treat a cluster of another host as if it had died on this one. Raises ConfigError."""
    with _explaining_errors(), _changing_folders() as root:
        if phase_of(root / name) is not Phase.ELSEWHERE:
            raise ConfigError(f"no other host has a cluster {name}; see `moot cluster status`")
        discovery.check_format(root / name)
        _record_host(root / name)


def create_state_folder() -> Path:
    """Raises ConfigError or OSError."""
    discovery.state_folder().mkdir(mode=0o700, parents=True, exist_ok=True)
    return discovery.state_folder()


def _record_host(path: Path) -> None:
    replace_file(path / HOST, os.fsencode(discovery.this_host()))


def _create_folder(path: Path, purpose: Purpose) -> bool:
    """Create a folder that names its host from the first moment. Returns False if the name is taken."""
    new = path.with_name(f".new-{discovery.this_host()}")
    remove_tree(new)
    try:
        new.mkdir(mode=0o700)
        _record_host(new)
        replace_file(new / discovery.PURPOSE, purpose.encode())
        new.rename(path)
    except OSError as error:
        remove_tree(new)
        if error.errno in (errno.ENOTEMPTY, errno.EEXIST):
            return False
        raise
    return True


def _check_can_start(path: Path) -> None:
    discovery.check_format(path)
    if phase_of(path) not in (Phase.STOPPED, Phase.DEAD):
        raise ConfigError(f"another command has just started or discarded cluster {path.name}")


def _unused_folder(root: Path, name: str, purpose: Purpose) -> Path:
    """Experiments all ask for the same name, so they also spare each other's old runs."""
    names = itertools.chain([name], (f"{name[:35]}-{number}" for number in itertools.count(2)))
    while True:
        path = root / next(names)
        if not os.path.lexists(path):
            return path
        if purpose is not Purpose.EXPERIMENT and phase_of(path) is Phase.ENDED:
            return _make_room(path)


def _make_room(path: Path) -> Path:
    """Free a path for a new cluster, and return it. Raises ConfigError."""
    if not os.path.lexists(path):  # so a folder that another host creates just now is never taken for a leftover
        return path
    name = path.name
    discovery.check_format(path)
    match phase_of(path):
        case Phase.RUNNING:
            raise ConfigError(
                f"cluster {name} is running; shut it down with `moot cluster down --name {name}`, "
                "or choose another --name"
            )
        case Phase.STOPPED:
            raise ConfigError(
                f"cluster {name} is stopped; start it with `moot cluster start --name {name}`, discard it with "
                f"`moot cluster down --name {name}`, or choose another --name"
            )
        case Phase.ELSEWHERE:
            raise ConfigError(f"{discovery.describe_elsewhere(path)}, or else choose another --name")
        case Phase.DEAD | Phase.ENDED:
            remove_tree(_previous(path))
            os.utime(path / RUN)  # it is the latest old run now
            path.rename(_previous(path))
        case None:
            if os.path.isdir(path) and any(path.iterdir()) and not _has_had_supervisor(path):
                raise ConfigError(f"{path} is not the folder of a cluster; move it, or choose another --name")
            remove_tree(path)
    return path


def _has_had_supervisor(path: Path) -> bool:
    return (path / discovery.PURPOSE).exists()


def _previous(path: Path) -> Path:
    return path.with_suffix(PREVIOUS)


def _restore_previous(path: Path) -> None:
    remove_tree(path)
    with suppress(FileNotFoundError):
        _previous(path).rename(path)


def _tidy_old_runs() -> None:
    """Enforce `RUNS_MAX`, and do what killed scenario runs and tests could not do for themselves."""
    folders = discovery.folders()
    old_runs = discovery.latest_first([path for path in folders if phase_of(path) is Phase.ENDED])
    temporary = [path for path in folders if discovery.purpose_of(path) is not Purpose.USER]
    for path in folders:
        with suppress(OSError, ConfigError):  # one folder must not keep other clusters from starting
            if path in old_runs or path in temporary:
                discovery.check_format(path)
            if path in old_runs[RUNS_MAX:] or (path in temporary and phase_of(path) is None):
                remove_tree(path)
            elif path in temporary and path in old_runs:
                _reduce_to_run(path)


def _reduce_to_run(path: Path) -> None:
    for description in (RUNNING, STOPPED):  # first, so that a cluster never starts with half of its files
        (path / description).unlink(missing_ok=True)
    for entry in path.iterdir():
        if entry.suffix != ".log" and entry.name not in (RUN, discovery.HISTORY, HOST):
            remove_tree(entry)
    (path / HOST).unlink(missing_ok=True)  # last, because other hosts may now replace the folder


def remove_tree(path: Path) -> None:
    """Remove a file or a folder, if it exists. Links are not followed."""
    if path.is_symlink() or not path.is_dir():
        path.unlink(missing_ok=True)
        return
    path.chmod(0o700)
    for parent, children, _ in os.walk(path):
        for child in (Path(parent, name) for name in children):
            if not child.is_symlink():
                child.chmod(0o700)  # programs create folders that even their owner cannot change
    shutil.rmtree(path)


@contextmanager
def _changing_folders() -> Iterator[Path]:
    """Yield the state folder, while no other process of this host creates, moves or removes a folder in it."""
    root = create_state_folder()
    lock = _lock(root)
    try:
        yield root
    finally:
        os.close(lock)


def _lock(path: Path) -> int:
    """Wait for a folder's lock, and return the file descriptor that holds it."""
    descriptor = os.open(path, os.O_RDONLY | os.O_DIRECTORY)
    fcntl.flock(descriptor, fcntl.LOCK_EX)
    return descriptor


@contextmanager
def _explaining_errors() -> Iterator[None]:
    try:
        yield
    except OSError as error:
        raise ConfigError(describe_write_error(discovery.state_folder(), error)) from None


def describe_write_error(path: Path, error: OSError) -> str:
    return f"cannot write to {path}: {error.strerror}; correct that, or set XDG_STATE_HOME for new clusters"
