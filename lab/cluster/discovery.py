"""Finds the clusters in the state folder, `$XDG_STATE_HOME/moot`. Only `folder_lifecycle` changes them.

A cluster lives in `NAME/` from its start: the agents' files, their logs, the history, and the supervisor's socket.
A stop, a crash and a reboot therefore all leave the same folder, from which the cluster can start again. Four things
tell what has become of it:

- A running supervisor holds a lock on the folder. The kernel releases that, however the supervisor ends.
- `host` names the machine that has started the cluster, until it is stopped or shut down. Machines may share the
  state folder, but NFS does not share the lock of a folder, so only that machine can tell whether the cluster runs.
- `running.json` or `stopped.json` says how to start the cluster again. `moot cluster stop` renames the first to
  the second, so `running.json` in an unlocked folder means that the cluster has died.
- `run.json` says how to read the logs and the history. A folder with nothing more is an old run.

When a new cluster takes the name of an old run or of a dead cluster, that folder moves to `NAME.previous/`.
"""

import enum
import fcntl
import json
import os
import re
import sys
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from moot.common.errors import ConfigError

NAME = re.compile(r"[A-Za-z0-9][A-Za-z0-9_-]{0,39}")
DEFAULT_NAME = "moot"
SOCKET = "supervisor.sock"
LOG = "supervisor.log"
PID = "supervisor.pid"
PURPOSE = "purpose"
HOST = "host"
HISTORY = "history.jsonl"
RUN = "run.json"
RUNNING = "running.json"
STOPPED = "stopped.json"
PREVIOUS = ".previous"
FORMAT = 1
"""The number of the folder's format, which its JSON files have as `format`. Files without one have format 1."""
CLUSTER_VARIABLE = "MOOT_CLUSTER"
PROXY_VARIABLES = ("http_proxy", "https_proxy", "ftp_proxy", "grpc_proxy", "all_proxy", "no_proxy")
"""Programs read them in either case."""
IP_PREFIXES = ("127.77.", "127.78.")
"""How the IP addresses of all cluster agents begin, unless they share one."""
SHARED_HOST = None if sys.platform == "linux" else "127.0.0.1"
"""macOS has only this loopback address, so all agents share it, and differ in their ports."""
SOCKET_PATH_MAX = 103
"""The limit of macOS, in bytes."""


class Purpose(enum.StrEnum):
    """The reason for which a cluster was started."""

    USER = "user"
    """It keeps the agents' files until the user discards them."""
    COMMAND = "command"
    """It serves one command, as in `moot cluster run`. If it is killed, it becomes an old run."""
    EXPERIMENT = "experiment"
    """The same for a scenario or a test. Commands act on it only if they name it."""


class Phase(enum.Enum):
    """The state of a cluster, as its folder shows it."""

    RUNNING = "running"
    STOPPED = "stopped"
    DEAD = "dead"
    """It has ended without a request, and can start again like a stopped one."""
    ENDED = "ended"
    """It is an old run."""
    ELSEWHERE = "elsewhere"
    """Another host has started it, and has not stopped it. It may still be running there."""


def may_be_in_cluster(address: str) -> bool:
    """Whether a URL or `ip:port` could belong to an agent of a local cluster."""
    return address.rpartition("://")[2].startswith(f"{SHARED_HOST}:" if SHARED_HOST else IP_PREFIXES)


def state_folder() -> Path:
    """The folder that holds this user's clusters. It may not exist yet. Raises ConfigError unless it is private."""
    path = Path(os.environ.get("XDG_STATE_HOME") or os.path.expanduser("~/.local/state"), "moot").absolute()
    try:
        entry, target = path.lstat(), path.stat()  # they differ if it is a link to another disk
    except OSError:
        return path
    if {entry.st_uid, target.st_uid} != {os.getuid()} or target.st_mode & 0o077:
        raise ConfigError(f"{path} must be your own folder with mode 0700; correct that, or set XDG_STATE_HOME")
    return path


def phase_of(folder: Path) -> Phase | None:
    """None if the folder does not exist, or if its cluster was killed before it had started anything."""
    if _is_locked(folder):
        return Phase.RUNNING
    if folder.suffix != PREVIOUS and host_of(folder) not in (None, this_host()):
        return Phase.ELSEWHERE
    if not os.path.exists(folder / RUN):
        return None
    if folder.suffix == PREVIOUS:
        return Phase.ENDED
    if os.path.exists(folder / STOPPED):
        return Phase.STOPPED
    if os.path.exists(folder / RUNNING) and purpose_of(folder) is Purpose.USER:
        return Phase.DEAD
    return Phase.ENDED


def check_format(folder: Path) -> None:
    """Raises ConfigError if a later version of moot has written a folder, which must then stay as it is."""
    for name in (STOPPED, RUNNING, RUN):
        try:
            found = json.loads((folder / name).read_bytes()).get("format", 1)
        except OSError, ValueError, RecursionError, AttributeError:  # whoever needs the file reports that
            continue
        if found != FORMAT:
            raise ConfigError(
                f"{folder / name} has format {found!r:.20}, but this version of moot reads only format {FORMAT}; "
                "use the newer version that wrote it, or choose another --name"
            )


def this_host() -> str:
    return os.uname().nodename


def host_of(folder: Path) -> str | None:
    """The name of the host that has started a cluster and has not stopped it, if there is one."""
    try:
        return os.fsdecode((folder / HOST).read_bytes())
    except OSError:
        return "(unknown)" if os.path.exists(folder / HOST) else None


def describe_elsewhere(folder: Path) -> str:
    """Say why a cluster in the phase `ELSEWHERE` cannot be used here, and what to do next."""
    return (
        f"cluster {folder.name} was started on the host {host_of(folder)}, and may still be running there; "
        f"if you are sure that it is not, run `moot cluster take-over --name {folder.name}`"
    )


def has_replaced_dead_cluster(folder: Path) -> bool:
    return os.path.exists(folder.with_suffix(PREVIOUS) / RUNNING)


def purpose_of(folder: Path) -> Purpose:
    """A folder that does not say counts as the user's, which is the kind that moot never discards by itself."""
    try:
        return Purpose((folder / PURPOSE).read_text())
    except OSError, ValueError:
        return Purpose.USER


def folders() -> list[Path]:
    """All folders of clusters and of old runs, sorted by name. Raises ConfigError."""
    try:
        entries = sorted(state_folder().iterdir())
    except OSError:
        return []
    return [entry for entry in entries if NAME.fullmatch(entry.name.removesuffix(PREVIOUS)) and os.path.isdir(entry)]


def clusters_in(*phases: Phase) -> list[str]:
    """The names of the clusters in these phases. Raises ConfigError."""
    return [folder.name for folder in folders() if folder.suffix != PREVIOUS and phase_of(folder) in phases]


def running_clusters() -> list[str]:
    return clusters_in(Phase.RUNNING)


def default_clusters() -> list[str]:
    """The running clusters that a command may mean if it names none. Raises ConfigError."""
    return [name for name in running_clusters() if purpose_of(state_folder() / name) is not Purpose.EXPERIMENT]


def latest_first(runs: list[Path]) -> list[Path]:
    """Sort folders by the time of their last run."""

    def saved_at(folder: Path) -> float:
        try:
            return os.path.getmtime(folder / RUN)
        except OSError:  # another command has just removed it
            return 0.0

    return sorted(runs, key=saved_at, reverse=True)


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


def _is_locked(folder: Path) -> bool:
    try:
        with _opened(folder) as descriptor:
            fcntl.flock(descriptor, fcntl.LOCK_SH | fcntl.LOCK_NB)
    except OSError as error:
        return isinstance(error, BlockingIOError)
    return False


@contextmanager
def _opened(folder: Path) -> Iterator[int]:
    descriptor = os.open(folder, os.O_RDONLY | os.O_DIRECTORY)
    try:
        yield descriptor
    finally:
        os.close(descriptor)


@contextmanager
def socket_path(directory: Path) -> Iterator[str]:
    """Yield a path to the supervisor's socket that is short enough for a socket's address. Raises OSError."""
    if sys.platform == "linux":
        with _opened(directory) as descriptor:
            yield f"/proc/self/fd/{descriptor}/{SOCKET}"
    elif len(os.fsencode(directory / SOCKET)) <= SOCKET_PATH_MAX:
        yield str(directory / SOCKET)
    else:
        with tempfile.TemporaryDirectory(prefix="moot-", dir="/tmp") as short:  # TMPDIR is long
            Path(short, "cluster").symlink_to(directory.absolute())
            yield f"{short}/cluster/{SOCKET}"
