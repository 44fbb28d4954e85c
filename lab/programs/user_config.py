"""The user's own configuration for another program, without the settings that the cluster decides.

A later file could not override them all: programs such as Nomad and Consul add up the lists of all their files,
including the addresses to join, and cannot turn a role off again. All functions block.
"""

import json
import re
import shutil
from collections.abc import Collection, Iterator, Sequence
from pathlib import Path
from typing import Final

from moot.common.errors import ConfigError
from moot.common.files import read_text
from moot.gossip.net.disk.files import only_regular

SUFFIXES: Final = (".hcl", ".json")
"""Only files with these suffixes are read from a directory. Consul also skips any other file that it is given."""
COPIES: Final = ".moot-config"
"""The folder for the copy, inside an agent's folder."""


class UserConfig:
    """A file in HCL or JSON, or a directory of them. `ignores` are dotted keys. Raises ConfigError."""

    def __init__(self, path: Path, ignores: Collection[str], suffixes: Collection[str] = SUFFIXES) -> None:
        from moot.agent.config import hcl  # loading the parser takes 0.1 s

        self.path = path
        self.ignored: set[str] = set()
        """Those of `ignores` that the user has set."""
        self._contents: dict[str, bytes] = {}
        self._documents: list[object] = []
        self._is_directory = path.is_dir()
        try:
            files = _files_in(path, suffixes) if self._is_directory else [path]
        except OSError as error:
            raise ConfigError(f"{path}: {error.strerror}") from None
        for file in files:
            original = read_text(file, opener=only_regular)
            try:
                text, found = hcl.without(original, ignores)
                self._documents.append(json.loads(original) if hcl.is_json(original) else hcl.parse(original))
            except ValueError as error:
                raise ConfigError(f"{file}: {error}") from None
            added_suffix = "" if file.suffix in SUFFIXES else ".json" if hcl.is_json(text) else ".hcl"
            self._contents[file.name + added_suffix] = text.encode(errors="surrogateescape")
            self.ignored |= found

    def value(self, keys: Sequence[str]) -> object:
        """The value of the first of these dotted keys that is set, even if it is ignored, or None.

        Later files override earlier ones.
        """
        for key in keys:
            if found := list(_values_at(self._documents, key.casefold().split("."))):
                return found[-1]
        return None

    def text(self, keys: Sequence[str]) -> str:
        """Like `value`, but empty unless that is a string."""
        value = self.value(keys)
        return str(value) if isinstance(value, str) else ""

    def paths_in_run(self) -> list[str]:
        """The paths in /run that the copy names, such as a volume or a secret. A host would hide them."""
        texts = (content.decode(errors="surrogateescape") for content in self._contents.values())
        return [path for text in texts for path in re.findall(r'"((?:/var)?/run/[^"\0\n]+)"', text)]

    def copy_to(self, agent_folder: Path) -> None:
        """Write the copy at `path_in(agent_folder)`, in place of any earlier one. Raises OSError."""
        copies = agent_folder / COPIES
        if copies.exists():
            shutil.rmtree(copies)
        copies.mkdir(mode=0o700, parents=True)
        for name, content in self._contents.items():
            (copies / name).write_bytes(content)

    def path_in(self, agent_folder: Path) -> Path:
        """The file or directory to give to the program."""
        copies = agent_folder / COPIES
        return copies if self._is_directory else copies / next(iter(self._contents))


def override_warnings(path: Path | str, keys: Collection[str]) -> list[str]:
    """One warning that lists the keys of a file that have no effect, if there are any."""
    return [f"{path}: the cluster overrides these settings: {', '.join(sorted(keys))}"] if keys else []


def _values_at(document: object, path: Sequence[str]) -> Iterator[object]:
    """A block can be repeated, so each step may lead into a list."""
    if not path:
        yield document
    elif isinstance(document, list):
        for item in document:
            yield from _values_at(item, path)
    elif isinstance(document, dict):
        for key, item in document.items():
            if key.casefold() == path[0]:
                yield from _values_at(item, path[1:])


def _files_in(directory: Path, suffixes: Collection[str]) -> list[Path]:
    entries = [entry for entry in sorted(directory.iterdir()) if not entry.name.startswith(".#")]  # Emacs's locks
    return [entry for entry in entries if entry.suffix in suffixes and not entry.is_dir()]
