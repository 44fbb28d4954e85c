"""Restores the symbolic links in `src/moot` for an editable install.

The links make the top-level folders importable as `moot.agent`, `moot.lab` and so on. An sdist lacks them, and a ZIP
archive can have text files in their place. Other installs do not need them: pyproject.toml maps the folders.
"""

from pathlib import Path
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface


class RestoreLinks(BuildHookInterface):
    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        if version != "editable":
            return
        for folder in ("agent", "cli", "gossip", "http", "lab"):
            link = Path(self.root, "src", "moot", folder)
            if not link.is_symlink():
                link.unlink(missing_ok=True)
                link.symlink_to(Path("..", "..", folder))
