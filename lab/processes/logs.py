"""The logs of agents. Their size is limited, so that no program can fill the disk with its output.

A *position* counts all bytes that an agent has written. It stays valid when the oldest ones are dropped.
"""

import os
import re
from contextlib import suppress
from pathlib import Path
from typing import BinaryIO, Final, NamedTuple

LOG_MAX: Final = 8 * 1024 * 1024
"""When a log would grow beyond this many bytes, its older half is dropped."""
_NOTE: Final = b"[moot has dropped the first %d bytes of this log]\n"
_NOTE_PATTERN: Final = re.compile(rb"\[moot has dropped the first (\d{1,18}) bytes of this log\]\n")
_LINE_MAX: Final = 4096


class LogPart(NamedTuple):
    """`data` ends at the position `end`. `skipped` bytes lie between the requested position and `data`."""

    data: bytes
    end: int
    skipped: int


def read_oldest(path: Path, after: int, limit: int) -> LogPart:
    """The first `limit` bytes that a log still has after a position. Raises OSError."""
    with path.open("rb") as file:
        shift, first, end = _extent(file)
        start = min(max(after, first), end)
        file.seek(start - shift)
        data = file.read(limit)
    return LogPart(data, start + len(data), max(0, start - after))


def read_newest(path: Path, after: int, limit: int) -> LogPart:
    """The last `limit` bytes after a position. Raises OSError."""
    with path.open("rb") as file:
        shift, first, end = _extent(file)
        start = min(max(after, first, end - limit), end)
        file.seek(start - shift)
        data = file.read(end - start)
    return LogPart(data, start + len(data), max(0, start - after))


def end_of(path: Path) -> int:
    """The position of the end of a log, or 0 if there is none yet. Raises OSError if it cannot be read."""
    try:
        return read_newest(path, after=0, limit=0).end
    except FileNotFoundError:
        return 0


def append(path: Path, data: bytes) -> None:
    """Add to a log, or create it. If the disk is full, the data is lost, and the agent goes on."""
    with suppress(OSError):
        with _open_private(path, os.O_APPEND) as file:
            file.write(data)
        if path.stat().st_size > LOG_MAX:
            _drop_older_half(path)


def _drop_older_half(path: Path) -> None:
    kept, end, _ = read_newest(path, 0, LOG_MAX // 2)
    kept = kept[kept.find(b"\n", 0, _LINE_MAX) + 1 :]  # begin with a whole line
    shorter = path.with_suffix(".shorter")
    with _open_private(shorter, os.O_TRUNC) as file:
        file.write(_NOTE % (end - len(kept)) + kept)
    shorter.replace(path)  # readers never see half of the change


def _open_private(path: Path, flags: int) -> BinaryIO:
    return os.fdopen(os.open(path, os.O_WRONLY | os.O_CREAT | flags, 0o600), "wb")


def _extent(file: BinaryIO) -> tuple[int, int, int]:
    """The difference between positions and offsets in the file, and the positions of its beginning and its end."""
    note = _NOTE_PATTERN.fullmatch(file.readline(_LINE_MAX))
    first = int(note[1]) if note else 0
    shift = first - note.end() if note else 0
    return shift, first, file.seek(0, os.SEEK_END) + shift
