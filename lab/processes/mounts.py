"""Decides which of the machine's files a process sees on a host, and mounts them.

A host has its own /tmp, /run and /dev/shm. If a process needs a path in one of the machine's, that is mounted back:

- In /tmp and /dev/shm, it gets the whole entry that holds the path, because that is usually one project.
- In /run, it gets only the path itself, and none of the sockets there. They lead to daemons such as Docker and
  systemd, through which a member would change the machine.
"""

import os
import stat
from collections.abc import Collection, Iterable, Iterator, Sequence
from contextlib import ExitStack, suppress
from pathlib import Path
from typing import Final

from moot.lab.cluster.status import HostMounts
from moot.lab.processes import linux
from moot.lab.processes.linux import Namespace

RUN: Final = Path("/run")
IN_MEMORY: Final = ("tmpfs", "ramfs")


def mount_files(mounts: HostMounts, needed: Sequence[str]) -> None:
    """Give this process a host's files, and keep the paths in `needed` visible. Raises OSError."""
    directory = working_directory()
    paths = [Path(path) for path in with_link_targets(needed).union(mounts.visible, mounts.shared)]
    linux.enter_at(mounts.namespace)
    linux.unshare(Namespace.MOUNT)
    sources: dict[Path, Path] = {}
    for name, own in mounts.replacements.items():
        place = Path(name)
        depth = len(place.parts)
        inside = [path for path in paths if path.parts[:depth] == place.parts and path != place]
        sources[place] = Path(own)
        if place == RUN:
            sources |= _prepare_run(Path(own), inside, shared=[Path(path) for path in mounts.shared])
        else:
            entries = {place / path.parts[depth] for path in inside}
            sources |= _prepare_entries(place, Path(own), entries)
    _bind_all(sources)
    with suppress(OSError):
        os.chdir(directory)


def may_show_new_sockets(mounts: HostMounts, needed: Sequence[str]) -> bool:
    """Whether `mount_files` keeps a folder of the machine's /run, in which it can hide only the present sockets."""
    paths = map(Path, with_link_targets(needed).union(mounts.visible).difference(mounts.shared))
    return any(RUN in path.parents and os.path.isdir(path) and not path.is_symlink() for path in paths)


def with_link_targets(paths: Iterable[str]) -> set[str]:
    """The real path of each file, and of every link that is followed on the way there."""
    found: set[str] = set()
    pending = [Path(working_directory(), path) for path in paths]
    while pending:
        path = pending.pop()
        found.add(os.path.realpath(path))
        for step in filter(os.path.islink, [path, *path.parents]):
            link = Path(os.path.realpath(step.parent), step.name)
            if str(link) not in found:
                found.add(str(link))
                with suppress(OSError):  # the link has just been removed
                    pending.append(link.parent / link.readlink() / path.relative_to(step))
    return found


def working_directory() -> str:
    """The root folder stands in for a directory that has been removed."""
    try:
        return os.getcwd()
    except FileNotFoundError:
        return "/"


def _prepare_run(own: Path, needed: Collection[Path], *, shared: Collection[Path]) -> dict[Path, Path]:
    """Create the mount points in a host's /run, and return what to mount at each path."""
    # Programs expect folders such as /run/postgresql, which start empty, and links such as /run/current-system.
    with suppress(PermissionError):
        for entry in filter(os.path.isdir, RUN.iterdir()):
            _imitate(entry, at=own / entry.name)
    outermost = [path for path in needed if not any(parent in needed for parent in path.parents)]
    sources = _prepare_entries(RUN, own, outermost)
    if not sources:  # the usual case
        return sources
    # A disk, as in /run/media, holds the user's files, and would take long to search.
    disks = [path for path, kind in linux.mount_types().items() if RUN in path.parents and kind not in IN_MEMORY]
    sockets = [socket for path in sources for socket in _sockets_in(path, shared=shared, disks=disks)]
    return sources | dict.fromkeys(sockets, Path(os.devnull))


def _sockets_in(path: Path, *, shared: Collection[Path], disks: Collection[Path]) -> Iterator[Path]:
    if path in shared:
        return
    with suppress(OSError):  # it has just been removed, or belongs to another user
        mode = path.lstat().st_mode
        if stat.S_ISSOCK(mode):
            yield path
        elif stat.S_ISDIR(mode) and not any(map(path.is_relative_to, disks)):
            for entry in path.iterdir():
                yield from _sockets_in(entry, shared=shared, disks=disks)


def _prepare_entries(place: Path, own: Path, entries: Iterable[Path]) -> dict[Path, Path]:
    """Like `_prepare_run`, for the entries that stay visible when the folder `own` replaces `place`."""
    sources = {}
    for entry in filter(os.path.lexists, entries):
        relative = entry.relative_to(place)
        for step in [*reversed(relative.parents[:-1]), relative]:
            _imitate(place / step, at=own / step)
        if not entry.is_symlink():  # the copy of a link needs no mount
            sources[entry] = entry
    return sources


def _imitate(original: Path, *, at: Path) -> None:
    """Create the same link, an empty folder or an empty file."""
    with suppress(FileExistsError, FileNotFoundError):
        if original.is_symlink():
            at.symlink_to(original.readlink())
        elif original.is_dir():
            at.mkdir(0o700)  # it may be the state folder, which must be private
        else:
            at.touch(exist_ok=False)


def _bind_all(sources: dict[Path, Path]) -> None:
    """Mount each source at its key, in order. All are opened first, because a mount can hide later ones."""
    with ExitStack() as stack:
        opened: dict[Path, int] = {}
        for target, source in sources.items():
            try:
                descriptor = os.open(source, os.O_PATH)  # type: ignore[attr-defined, unused-ignore]  # Linux only
            except FileNotFoundError:
                if source == target:  # an entry of the machine has just been removed
                    continue
                raise
            opened[target] = descriptor
            stack.callback(os.close, descriptor)
        for target, descriptor in opened.items():
            linux.bind(descriptor, target)
