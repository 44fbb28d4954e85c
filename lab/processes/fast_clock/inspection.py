"""Finds out how an executable is linked, and which processes belong to a member."""

import os
import struct
from collections import defaultdict
from contextlib import suppress
from enum import Enum, auto
from pathlib import Path
from typing import Final

ELF_64: Final = b"\x7fELF\x02"
FILE_HEADER: Final = struct.Struct("<5s35xQ14xH")
"""Of an ELF header: the magic number, the position of the section headers, and which section has their names."""
SECTION_HEADER: Final = struct.Struct("<24xQQ24x")
"""A section's position and size."""
NAMES_MAX: Final = 65536


class Linking(Enum):
    GO = auto()
    """Go's runtime bypasses the C library, even if the program is linked to it."""
    STATIC = auto()
    DYNAMIC = auto()
    """This includes scripts, and files that reveal nothing. Their processes will show whether it is true."""


def linking_of(executable: str | Path) -> Linking:
    sections = _section_names(executable)
    if sections & {b".go.buildinfo", b".gopclntab"}:
        return Linking.GO
    return Linking.STATIC if b".text" in sections and b".interp" not in sections else Linking.DYNAMIC


def _section_names(executable: str | Path) -> set[bytes]:
    """Empty unless the file is a readable 64-bit ELF file."""
    with suppress(OSError, OverflowError, struct.error), open(executable, "rb") as file:
        magic, headers_at, index = FILE_HEADER.unpack(file.read(FILE_HEADER.size))
        if magic == ELF_64:
            header = os.pread(file.fileno(), SECTION_HEADER.size, headers_at + index * SECTION_HEADER.size)
            names_at, size = SECTION_HEADER.unpack(header)
            return set(os.pread(file.fileno(), min(size, NAMES_MAX), names_at).split(b"\0"))
    return set()


def process_tree(pid: int) -> list[Path]:
    """The folders in /proc of a process and all of its descendants."""
    children = defaultdict(list)
    for folder in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):  # it has exited
            _, parent, *_ = (folder / "stat").read_bytes().rpartition(b")")[2].split()
            children[int(parent)].append(int(folder.name))
    tree = [pid]
    for process in tree:
        tree += children.pop(process, [])
    return [Path("/proc", str(process)) for process in tree]
