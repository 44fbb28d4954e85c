"""The one way to read a user's text file: as UTF-8 with an optional byte order mark, and up to a limit."""

import os
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Final, TextIO, TypeAlias

from moot.common.errors import ConfigError

AnyPath: TypeAlias = str | os.PathLike[str]
KIB: Final = 1024
MIB: Final = 1024 * KIB
LAB_FILE_MAX: Final = 4 * MIB
"""The limit for a scenario, a recipe and the other files that a user writes for the lab."""


@contextmanager
def open_text(path: AnyPath, opener: Callable[[str, int], int] | None = None) -> Iterator[TextIO]:
    """Open a file for reading. Its errors, also those in the block, become a ConfigError that names it."""
    try:
        with open(path, encoding="utf-8-sig", opener=opener) as file:
            yield file
    except UnicodeDecodeError:
        raise ConfigError(f"{path} is not UTF-8; save it with that encoding") from None
    except (OSError, ValueError, ConfigError) as error:
        raise ConfigError(f"{path}: {getattr(error, 'strerror', None) or error}") from None


def read_text(path: AnyPath, size_max: int = LAB_FILE_MAX, opener: Callable[[str, int], int] | None = None) -> str:
    """The text of a file, with `\\n` for any line ending. Raises ConfigError, also beyond `size_max` characters."""
    with open_text(path, opener) as file:
        text = file.read(size_max + 1)
        if len(text) > size_max:
            raise too_large("the file", size_max)
    return text


def too_large(subject: str, size_max: int) -> ConfigError:
    size = f"{size_max // MIB} MiB" if size_max >= MIB else f"{size_max // KIB} KiB"
    return ConfigError(f"{subject} must not exceed {size}")
