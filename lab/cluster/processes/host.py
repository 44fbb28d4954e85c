"""Moves a process to an agent's host. The agent, the commands of its recipe and `moot cluster exec` all enter here.

The supervisor keeps the parts of a host that outlast its processes: the network, the IPC objects, and the folders
that replace /tmp, /run and /dev/shm. Each process mounts these folders in a namespace of its own. It can therefore
keep those files of the machine that it needs, and its mounts end with it.
"""

import os
import socket
import sys
from collections.abc import Iterable, Sequence
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Final

from moot.lab.cluster.directory import PROXY_VARIABLES
from moot.lab.cluster.model import HostLocation, HostMounts
from moot.lab.cluster.processes import linux
from moot.lab.cluster.processes.linux import Namespace

RUN: Final = Path("/run")
NAME_CACHE: Final = RUN / "nscd"
"""Through this folder, the C library would look up host names in the machine's files."""


def enter_host(host: HostLocation, needed: Sequence[str] = ()) -> None:
    """Move this process to a host, for good. The paths in `needed` stay visible, too. Raises OSError.

    The process must have a single thread, and be in the cluster's user namespace. It keeps its working directory,
    unless no path leads there any more.
    """
    linux.enter_at(host.network_namespace)
    linux.enter_at(host.ipc_namespace)
    linux.unshare(Namespace.HOST_NAME)
    socket.sethostname(host.name)
    if host.mounts is not None:
        _mount_files(host.mounts, needed)
    if host.root_namespace is not None:
        with Path(host.root_namespace).open("rb") as namespace:
            become_root(namespace.fileno())


def become_root(namespace: int) -> None:
    """Move this process into the user namespace of a host's root, given its file descriptor. Raises OSError."""
    linux.enter(namespace)
    linux.unshare(Namespace.MOUNT)  # root may mount only in a namespace that it has created


def paths_in_use() -> list[str]:
    """Where this process finds Python, its modules and other programs, and the user's files."""
    python = [sys.executable, sys.prefix, __file__, *sys.path]
    return [*python, *os.get_exec_path(), os.path.expanduser("~"), working_directory()]


def with_link_targets(paths: Iterable[str]) -> set[str]:
    """Each path as an absolute one, both as it is written and with its links resolved."""
    absolute = {os.path.normpath(Path(working_directory(), path)) for path in paths}
    return absolute | {os.path.realpath(path) for path in absolute}


def working_directory() -> str:
    """The root folder stands in for a directory that has been removed."""
    try:
        return os.getcwd()
    except FileNotFoundError:
        return "/"


def forget_machine_variables(*, has_host: bool) -> None:
    """Remove the environment variables that would lead a member to a proxy, or away from the /tmp of its host."""
    for name in list(os.environ):
        if name.lower() in PROXY_VARIABLES or (has_host and name == "TMPDIR"):
            del os.environ[name]


def _mount_files(mounts: HostMounts, needed: Sequence[str]) -> None:
    directory = working_directory()
    paths = [Path(path) for path in with_link_targets(needed).union(mounts.visible)]
    linux.enter_at(mounts.namespace)
    linux.unshare(Namespace.MOUNT)
    paths += _entries_of_run()
    with ExitStack() as stack:
        # Open all sources first, because each mount can hide some of them.
        sources: dict[Path, int] = {}

        def add(place: Path, source: Path) -> None:
            sources[place] = os.open(source, os.O_PATH)  # type: ignore[attr-defined, unused-ignore]  # Linux only
            stack.callback(os.close, sources[place])

        for place, own in mounts.replacements.items():
            add(Path(place), Path(own))
            for entry in _entries_that_hold(paths, Path(place)):
                with suppress(FileNotFoundError):
                    if _make_mount_point(Path(own, entry.name), like=entry):
                        add(entry, entry)
        for target, source in sources.items():
            linux.bind(source, target)
    with suppress(OSError):
        os.chdir(directory)


def _entries_of_run() -> list[Path]:
    """/etc/resolv.conf, for example, may be a link to one of them."""
    try:
        return [entry for entry in RUN.iterdir() if entry != NAME_CACHE]
    except OSError:
        return []


def _entries_that_hold(paths: Iterable[Path], folder: Path) -> set[Path]:
    depth = len(folder.parts)
    return {folder / path.parts[depth] for path in paths if path.parts[:depth] == folder.parts and path != folder}


def _make_mount_point(path: Path, *, like: Path) -> bool:
    """Returns False if no mount is needed, because the new entry is as good as the machine's."""
    is_link = like.is_symlink()
    with suppress(FileExistsError):
        if is_link:
            path.symlink_to(like.readlink())
        elif like.is_dir():
            path.mkdir()
        elif like.exists():
            path.touch(exist_ok=False)
    return not is_link and not _is_unused_folder_of_service(like)


def _is_unused_folder_of_service(entry: Path) -> bool:
    """Packages create folders such as /run/postgresql, and each member needs one that it can write to."""
    try:
        return entry.parent == RUN and not any(entry.iterdir())
    except OSError:
        return False
