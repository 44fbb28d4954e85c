"""Each cluster has a directory: `$XDG_RUNTIME_DIR/moot/NAME/`, or `moot-UID/NAME/` in the temporary directory.

The directory contains the supervisor's socket, and the logs, snapshots and keyrings of the agents. If nothing is
listening on the socket, the supervisor was killed, and the next moot command removes the directory.

That directory does not survive a reboot. Files that must remain are copied to the state directory; see `archive`.
"""

import fcntl
import itertools
import os
import re
import shutil
import socket
import stat
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from moot.gossip.errors import ConfigError

NAME = re.compile(r"[A-Za-z0-9][A-Za-z0-9_-]{0,39}")
DEFAULT_NAME = "moot"
SOCKET = "supervisor.sock"
LOG = "supervisor.log"
"""The supervisor's error log, which is kept after a crash."""
HISTORY = "history.jsonl"
STOPPED = "stopped.json"
"""This file marks a stopped cluster in the state directory."""
CLUSTER_VARIABLE = "MOOT_CLUSTER"
IP_PREFIXES = ("127.77.", "127.78.")
"""How the IP addresses of all cluster agents begin, unless they share one."""
SHARED_HOST = None if sys.platform == "linux" else "127.0.0.1"
"""macOS has only this loopback address, so all agents share it, and differ in their ports."""
SOCKET_PATH_MAX = 103
"""The limit of macOS, in bytes."""


def may_be_in_cluster(address: str) -> bool:
    """Whether a URL or `ip:port` could belong to an agent of a local cluster."""
    return address.removeprefix("http://").startswith(f"{SHARED_HOST}:" if SHARED_HOST else IP_PREFIXES)


def clusters_directory() -> Path:
    """Return the private directory that holds this user's clusters, creating it if needed. Raises ConfigError."""
    base = os.environ.get("XDG_RUNTIME_DIR")
    path = Path(base) / "moot" if base else Path(tempfile.gettempdir()) / f"moot-{os.getuid()}"
    try:
        path.mkdir(mode=0o700, parents=True, exist_ok=True)
    except OSError as error:
        raise ConfigError(f"cannot create {path}: {error.strerror}; set XDG_RUNTIME_DIR to a writable path") from None
    info = path.lstat()
    if not stat.S_ISDIR(info.st_mode) or info.st_uid != os.getuid() or info.st_mode & 0o077:
        raise ConfigError(f"{path} must be your own directory with mode 0700; remove it or set XDG_RUNTIME_DIR")
    return path


def state_directory() -> Path:
    """The directory for clusters that have stopped or ended. It may not exist yet."""
    return Path(os.environ.get("XDG_STATE_HOME") or os.path.expanduser("~/.local/state"), "moot").absolute()


def stopped_clusters() -> list[str]:
    """The names of the clusters that `moot cluster start` can start."""
    try:
        names = sorted(os.listdir(state_directory()))
    except OSError:
        return []
    return [name for name in names if NAME.fullmatch(name) and os.path.exists(state_directory() / name / STOPPED)]


def selected_cluster() -> str | None:
    """The name of the cluster that MOOT_CLUSTER selects, if it is set. Raises ConfigError."""
    name = os.environ.get(CLUSTER_VARIABLE) or None
    if name is not None and not NAME.fullmatch(name):
        raise ConfigError(f"{CLUSTER_VARIABLE}: {name!r} is not the name of a cluster; see `moot cluster status`")
    return name


def name_suffix(name: str) -> str:
    """The text that selects a cluster in a suggested command."""
    return "" if name == (selected_cluster() or DEFAULT_NAME) else f" --name {name}"


def check_name(name: str) -> str:
    """Return a cluster name unchanged, or raise ConfigError if it is invalid."""
    if not NAME.fullmatch(name):
        raise ConfigError(f"{name!r} is not a valid cluster name; use up to 40 letters, digits, - and _")
    return name


def running_clusters() -> list[str]:
    """The names of the running clusters. Removes the directories of killed supervisors."""
    with locked(clusters_directory()) as directory:
        return [path.name for path in sorted(directory.iterdir()) if NAME.fullmatch(path.name) and _is_running(path)]


def claim(name: str, *, numbered: bool, was_stopped: bool = False) -> tuple[Path, socket.socket]:
    """Create the directory of a new cluster, and its listening socket.

    If the name is taken, tries `NAME-2`, `NAME-3` and so on if `numbered` is true, and otherwise raises ConfigError.
    A stopped cluster keeps its name, and claims it again with `was_stopped`.
    """
    check_name(name)
    with locked(clusters_directory()) as directory:
        path = directory / name
        numbers = itertools.count(2)
        stopped = [] if was_stopped else stopped_clusters()
        while (is_running := path.exists() and _is_running(path)) or path.name in stopped:
            if not numbered and not is_running:
                raise ConfigError(
                    f"cluster {name} is stopped; start it with `moot cluster start --name {name}`, discard it with "
                    f"`moot cluster down --name {name}`, or choose another --name"
                )
            if not numbered:
                end = f"shut it down with `moot cluster down --name {name}`"
                raise ConfigError(f"cluster {name} is running; {end}, or choose another --name")
            path = directory / f"{name[:35]}-{next(numbers)}"
        path.mkdir(mode=0o700)
        listener = socket.socket(socket.AF_UNIX)
        with socket_path(path) as short:
            listener.bind(short)
        listener.listen(64)
    return path, listener


def release(path: Path) -> None:
    """Remove the directory of a cluster. Call this only once, because a new cluster may then reuse the path."""
    with locked(clusters_directory()):
        shutil.rmtree(path, ignore_errors=True)


@contextmanager
def locked(path: Path) -> Iterator[Path]:
    """Lock and yield a directory of clusters, so that no other command creates or removes one."""
    lock = os.open(path, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        fcntl.flock(lock, fcntl.LOCK_EX)
        yield path
    finally:
        os.close(lock)


def _is_running(directory: Path) -> bool:
    """Whether a supervisor is listening in this directory. If not, the directory is removed."""
    with socket.socket(socket.AF_UNIX) as probe, socket_path(directory) as path:
        try:
            probe.connect(path)
        except OSError:
            shutil.rmtree(directory, ignore_errors=True)
            return False
    return True


@contextmanager
def socket_path(directory: Path) -> Iterator[str]:
    """Yield a path to the supervisor's socket that is short enough for a socket's address. Raises OSError."""
    if sys.platform == "linux":
        descriptor = os.open(directory, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
        try:
            yield f"/proc/self/fd/{descriptor}/{SOCKET}"
        finally:
            os.close(descriptor)
    elif len(os.fsencode(directory / SOCKET)) <= SOCKET_PATH_MAX:
        yield str(directory / SOCKET)
    else:
        with tempfile.TemporaryDirectory(prefix="moot-", dir="/tmp") as short:  # TMPDIR is long
            Path(short, "cluster").symlink_to(directory.absolute())
            yield f"{short}/cluster/{SOCKET}"
