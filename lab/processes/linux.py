"""The Linux calls behind namespaces. All raise OSError."""

import ctypes
import enum
import os
import re
import struct
from pathlib import Path
from typing import Final

PR_SET_SECUREBITS: Final = 28
PR_SET_CHILD_SUBREAPER: Final = 36
SECBIT_NOROOT_AND_LOCKED: Final = 0x3
CAPABILITY_VERSION_3: Final = 0x20080522
MS_RDONLY: Final = 0x1
MS_NOSUID_NODEV_NOEXEC: Final = 0xE
MS_NOSUID_NODEV: Final = 0x6
MS_BIND_REC: Final = 0x5000

_libc = ctypes.CDLL(None, use_errno=True)


class Namespace(enum.IntFlag):
    MOUNT = 0x20000
    HOST_NAME = 0x4000000
    IPC = 0x8000000
    USER = 0x10000000
    PID = 0x20000000
    NETWORK = 0x40000000


def unshare(kinds: Namespace) -> None:
    """Move the calling thread into new namespaces. A new PID namespace applies only to the thread's children."""
    _check(_libc.unshare(int(kinds)))


def enter(namespace: int) -> None:
    """Move the calling thread into the namespace that a file descriptor refers to."""
    _check(_libc.setns(namespace, 0))


def enter_at(path: str) -> None:
    """Like `enter`, for a namespace in /proc."""
    with Path(path).open("rb") as namespace:
        enter(namespace.fileno())


def keep_namespace(path: str) -> int:
    """A file descriptor of a namespace in /proc, which keeps it alive."""
    return os.open(path, os.O_RDONLY)


def path_of_namespace(namespace: int) -> str:
    """The path at which other processes of this user can open a namespace from `keep_namespace`."""
    return f"/proc/{os.getpid()}/fd/{namespace}"


def unshare_user(user: int, group: int) -> None:
    """Move this process into a new user namespace, in which it has these ids. It must have a single thread."""
    outer_user = os.geteuid()
    outer_group = os.getegid()
    unshare(Namespace.USER)
    Path("/proc/self/setgroups").write_text("deny")
    Path("/proc/self/uid_map").write_text(f"{user} {outer_user} 1")
    Path("/proc/self/gid_map").write_text(f"{group} {outer_group} 1")


def bind(source: int, target: Path) -> None:
    """Show an open file or folder at another path, with the mounts below it."""
    _mount(f"/proc/self/fd/{source}", target, "", MS_BIND_REC)


def mount_tmpfs(target: Path) -> None:
    _mount("tmpfs", target, "tmpfs", MS_NOSUID_NODEV)


def hide(folder: Path) -> None:
    """Cover a folder with an empty one that cannot be changed."""
    _mount("tmpfs", folder, "tmpfs", MS_RDONLY | MS_NOSUID_NODEV_NOEXEC)


def mount_types() -> dict[Path, str]:
    """The type of the file system at each of this thread's mount points, such as `tmpfs`."""
    types = {}
    for line in Path("/proc/thread-self/mounts").read_bytes().split(b"\n")[:-1]:
        _source, escaped, kind, *_ = line.split(b" ")
        path = re.sub(rb"\\([0-7]{3})", lambda octal: bytes([int(octal[1], 8)]), escaped)
        types[Path(os.fsdecode(path))] = os.fsdecode(kind)
    return types


def mount_proc() -> None:
    """Give this process a /proc that matches its PID namespace."""
    unshare(Namespace.MOUNT)
    _mount("proc", Path("/proc"), "proc", MS_NOSUID_NODEV_NOEXEC)


def withhold_capabilities_from_programs() -> None:
    """Let the programs that this process executes start without capabilities, even if the user is root."""
    _prctl(PR_SET_SECUREBITS, SECBIT_NOROOT_AND_LOCKED)


def drop_capabilities() -> None:
    header = ctypes.create_string_buffer(struct.pack("Ii", CAPABILITY_VERSION_3, 0))
    empty_sets = ctypes.create_string_buffer(struct.calcsize("6I"))
    _check(_libc.capset(header, empty_sets))


def adopt_orphans() -> None:
    """Become the parent of every descendant whose own parent exits."""
    _prctl(PR_SET_CHILD_SUBREAPER, 1)


def set_process_name(name: str) -> None:
    """Set the name that `ps` and `top` show."""
    Path("/proc/self/comm").write_text(name)


def _mount(source: str, target: Path, kind: str, flags: int) -> None:
    _check(_libc.mount(source.encode(), bytes(target), kind.encode(), ctypes.c_ulong(flags), None))


def _prctl(option: int, value: int) -> None:
    unused = ctypes.c_ulong(0)
    _check(_libc.prctl(option, ctypes.c_ulong(value), unused, unused, unused))


def _check(result: int) -> None:
    if result < 0:
        code = ctypes.get_errno()
        raise OSError(code, os.strerror(code))
