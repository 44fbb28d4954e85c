"""Lets the pytest plugin follow the clusters that tests start, with or without a fixture."""

from __future__ import annotations

from typing import TYPE_CHECKING, Protocol

if TYPE_CHECKING:  # every run of pytest loads this module, so it must stay light
    from pathlib import Path

    from moot.lab.testing.snapshot import Snapshot


class WatchedCluster(Protocol):
    def snapshot(self, folder: Path) -> Snapshot:
        """See `BaseCluster.snapshot`."""


class Watcher(Protocol):
    def on_start(self, cluster: WatchedCluster) -> None: ...

    def on_end(self, cluster: WatchedCluster) -> None:
        """The cluster is about to end."""


WATCHERS: list[Watcher] = []
