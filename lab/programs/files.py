"""The files of a cluster's agents. moot and Serf write snapshots and keyrings in the same formats."""

import shutil
from collections.abc import Sequence
from functools import partial
from pathlib import Path

import trio

from moot.gossip.net.disk.files import load_keys, save_keys
from moot.lab.cluster.model import ClusterAgent
from moot.lab.model.backend import Startup
from moot.lab.model.operations.keys import key_of


class ClusterFiles:
    """The files in a cluster's directory. `keys` are the words of `ClusterSpec.keys`."""

    def __init__(self, directory: Path, keys: Sequence[str]) -> None:
        self.directory = directory
        self._keys = [key_of(word) for word in keys]

    def folder(self, name: str) -> Path:
        """The folder for an agent's other files."""
        return self.directory / "agents" / name

    def snapshot(self, name: str) -> Path:
        return self.directory / f"{name}.snapshot"

    def keyring(self, name: str) -> Path:
        return self.directory / f"{name}.keyring"

    async def prepare(self, agent: ClusterAgent, startup: Startup) -> None:
        """Discard a member's snapshot if it starts fresh, and give it keys unless it has some. Raises OSError."""
        if startup.wipe:
            await trio.to_thread.run_sync(partial(shutil.rmtree, self.folder(agent.name), ignore_errors=True))
        if agent.is_member and (startup.fresh or self._keys):
            await trio.to_thread.run_sync(self._prepare, startup)

    def _prepare(self, startup: Startup) -> None:
        if startup.fresh:
            self.snapshot(startup.name).unlink(missing_ok=True)
        if self._keys and not self.keyring(startup.name).exists():
            keys = self._keys if startup.keys_from is None else load_keys(self.keyring(startup.keys_from))
            save_keys(self.keyring(startup.name), keys)
