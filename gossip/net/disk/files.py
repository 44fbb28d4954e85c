"""Helpers that replace files atomically, open them without blocking, and load and save keyrings.

Keyring files have Serf's format: a JSON array of base64 keys, the primary one first.
"""

import errno
import fcntl
import json
import os
import re
import stat
from base64 import b64decode, b64encode
from contextlib import suppress
from pathlib import Path
from typing import BinaryIO

from moot.common.errors import ConfigError
from moot.gossip.wire.limits import KEY_SIZES, KEYS_MAX

KEYRING_SIZE_MAX = 64 * 1024
"""Maximum size of a keyring file in bytes; 256 keys take 12 KiB."""


class Disk:
    """Writes files. The methods block, and raise OSError."""

    def append(self, path: Path, content: bytes, sync: bool) -> None:
        """Append to a file, which must exist. If `sync` is true, wait until the content is on the disk."""
        with open(os.open(path, os.O_WRONLY | os.O_APPEND), "ab") as file:
            file.write(content)
            file.flush()
            if sync:
                os.fsync(file.fileno())

    def replace(self, path: Path, content: bytes, mode: int) -> None:
        """Replace a file atomically, and give it these permissions."""
        replace_file(path, content, mode)


def replace_file(path: Path, content: bytes, mode: int | None = 0o600) -> None:
    """Replace a file atomically, so that a crash leaves either the old or the new contents.

    Without a `mode`, the umask decides. Follows symbolic links. On OSError, the file is unchanged. A crash can also
    leave the temporary file `NAME.PID.new` behind, so call `remove_leftovers` at startup.
    """
    path = Path(os.path.realpath(path))
    temporary = path.with_name(f"{path.name}.{os.getpid()}.new")
    try:
        flags = os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_NOFOLLOW | os.O_CLOEXEC
        handle = os.open(temporary, flags, 0o666 if mode is None else mode)
        with os.fdopen(handle, "wb") as file:
            with suppress(OSError):  # the file system may not support locks
                fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)  # shows `remove_leftovers` that the file is in use
            if mode is not None:
                os.fchmod(file.fileno(), mode)
            file.write(content)
            file.flush()
            os.fsync(file.fileno())
            os.replace(temporary, path)
    except OSError:
        with suppress(OSError):
            temporary.unlink()
        raise
    with suppress(OSError):  # best effort: a directory without read permission cannot be synced
        handle = os.open(path.parent, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
        try:
            os.fsync(handle)
        finally:
            os.close(handle)


def write_text(path: Path, text: str) -> None:
    """Write a user's file in UTF-8, whole or not at all, and keep its permissions. Raises OSError."""
    content = text.encode(errors="backslashreplace")
    if path.is_file() or not path.exists():
        replace_file(path, content, stat.S_IMODE(path.stat().st_mode) if path.exists() else None)
    else:  # a pipe or a device
        path.write_bytes(content)


def remove_leftovers(path: Path) -> None:
    """Remove the temporary files of processes that were killed in `replace_file(path)`. Errors are ignored.

    Links, directories, files of other users and files that are still being written are left alone.
    """
    path = Path(os.path.realpath(path))
    temporary_name = re.compile(rf"{re.escape(path.name)}\.[1-9][0-9]{{0,6}}\.new")  # a pid has at most 7 digits
    with suppress(OSError):
        for name in filter(temporary_name.fullmatch, os.listdir(path.parent)):
            with suppress(OSError):
                if _is_abandoned(path.parent / name):
                    (path.parent / name).unlink()


def _is_abandoned(path: Path) -> bool:
    """Whether this is a regular file of the current user that no process has locked. Raises OSError."""
    status = path.lstat()
    if not stat.S_ISREG(status.st_mode) or status.st_uid != os.geteuid():
        return False
    with open_regular(path) as file, suppress(OSError):  # the file system may not support locks
        try:
            fcntl.flock(file, fcntl.LOCK_SH | fcntl.LOCK_NB)
        except BlockingIOError:
            return False
    return True


def only_regular(path: str, flags: int) -> int:
    """An `opener` for `open`. It raises OSError for pipes and devices, because they could block."""
    descriptor = os.open(path, flags | os.O_NONBLOCK)
    if stat.S_IFMT(os.fstat(descriptor).st_mode) not in (stat.S_IFREG, stat.S_IFDIR):  # `open` refuses a directory
        os.close(descriptor)
        raise OSError(errno.EINVAL, "not a regular file")
    return descriptor


def open_regular(path: Path) -> BinaryIO:
    """Open a regular file for reading, or raise OSError."""
    return open(path, "rb", opener=only_regular)


def exists(path: Path) -> bool:
    """Raises OSError if that cannot be known. `Path.exists` would return False instead."""
    try:
        path.stat()
    except FileNotFoundError, NotADirectoryError:
        return False
    return True


def load_keys(path: Path) -> list[bytes]:
    """Read a keyring file. Raises ConfigError; the message never reveals a key."""
    try:
        with open_regular(path) as file:
            raw = file.read(KEYRING_SIZE_MAX + 1)
    except OSError as error:
        raise ConfigError(f"keyring file {path}: {error.strerror}") from error
    if len(raw) > KEYRING_SIZE_MAX:
        raise ConfigError(f"keyring file {path}: larger than {KEYRING_SIZE_MAX} bytes")
    try:
        keys = [b64decode(text, validate=True) for text in json.loads(raw)]
    except (ValueError, TypeError, RecursionError) as error:
        raise ConfigError(f"keyring file {path}: not a JSON array of base64 keys") from error
    if not 1 <= len(keys) <= KEYS_MAX:
        raise ConfigError(f"keyring file {path}: {len(keys)} keys, must be from 1 to {KEYS_MAX}")
    for number, key in enumerate(keys, 1):
        if len(key) not in KEY_SIZES:
            raise ConfigError(f"keyring file {path}: key {number} has {len(key)} bytes, must be 16, 24 or 32")
    return keys


def save_keys(path: Path, keys: list[bytes]) -> None:
    """Replace a keyring file atomically, and make it readable only by its owner. Raises OSError."""
    replace_file(path, json.dumps([b64encode(key).decode() for key in keys], indent=2).encode())
