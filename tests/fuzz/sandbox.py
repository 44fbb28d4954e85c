"""Keeps fuzzed input away from the machine's files, programs and network, with an audit hook (PEP 578)."""

import errno
import functools
import os
import socket
import sys
import tempfile
import traceback
from collections.abc import Iterator
from contextlib import chdir, contextmanager
from pathlib import Path
from typing import Any, Final

LOOKUPS: Final = frozenset({"socket.getaddrinfo", "socket.gethostbyname", "socket.gethostbyaddr"})
FORBIDDEN: Final = frozenset(
    {"socket.bind", "socket.connect", "socket.sendto", "subprocess.Popen", "os.exec", "os.fork", "os.system"}
)
FILE_ACCESS: Final = frozenset(
    {"open", "os.chmod", "os.listdir", "os.mkdir", "os.remove", "os.rename", "os.rmdir", "os.scandir"}
)

_allowed: list[Path] = []
"""The folders that may be used. Empty outside a sandbox, because Python cannot remove an audit hook."""


@contextmanager
def sandbox(*also: Path) -> Iterator[Path]:
    """Run a block in a new temporary folder, and yield that folder.

    Files outside the folder and `also` cannot be opened, names cannot be resolved, and sockets and programs cannot
    be used. Each attempt raises OSError.
    """
    _install_hook()
    with tempfile.TemporaryDirectory(prefix="moot-fuzz-") as folder, chdir(folder):
        _allowed[:] = [path.resolve() for path in (Path(folder), *also)]
        try:
            yield _allowed[0]
        finally:
            _allowed.clear()


@functools.cache
def _install_hook() -> None:
    sys.addaudithook(_audit)


def _audit(event: str, arguments: tuple[Any, ...]) -> None:
    if not _allowed:
        return
    if event in LOOKUPS:
        raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")
    if event in FORBIDDEN:
        raise PermissionError(errno.EACCES, "Permission denied")
    if event in FILE_ACCESS and not _is_importing():
        paths = arguments[:2] if event == "os.rename" else arguments[:1]
        if not all(isinstance(path, int) or _is_allowed(path) for path in paths):  # an int is an open file
            raise PermissionError(errno.EACCES, "Permission denied", paths[0])


def _is_importing() -> bool:
    """Whether Python is loading a module. moot imports some modules only when it needs them."""
    frames = traceback.walk_stack(sys._getframe())
    return any(frame.f_code.co_filename == "<frozen importlib._bootstrap>" for frame, _ in frames)


def _is_allowed(path: str | bytes | None) -> bool:
    real = Path(os.path.realpath(os.fsdecode(path or ".")))
    return any(real.is_relative_to(folder) for folder in _allowed)
