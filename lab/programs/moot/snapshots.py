"""Changes the snapshot of a moot agent before it starts. These functions block, and raise OSError."""

import contextlib
import dataclasses
from collections.abc import Callable
from pathlib import Path

from moot.gossip.address import Address
from moot.gossip.serf.snapshot import Restored, SnapshotRecorder, replay


def forget_members(snapshot: Path, is_in_cluster: Callable[[Address], bool]) -> None:
    """Remove the cluster's members from the snapshot of a stopped cluster, because the agent would join them again.

    The Lamport times remain, and so do the members that the cluster did not start.
    """

    def without_members(restored: Restored) -> Restored:
        alive, failed = (
            {name: address for name, address in members.items() if not is_in_cluster(address)}
            for members in (restored.alive, restored.failed)
        )
        return dataclasses.replace(restored, alive=alive, failed=failed)

    _rewrite(snapshot, without_members)


def forget_clocks(snapshot: Path) -> None:
    """Remove the Lamport times, and keep the members."""
    _rewrite(snapshot, lambda restored: Restored(restored.alive, restored.failed))


def _rewrite(snapshot: Path, change: Callable[[Restored], Restored]) -> None:
    with contextlib.suppress(FileNotFoundError):
        restored = replay([snapshot.read_bytes()], rejoin_after_leave=False)
        snapshot.write_bytes(SnapshotRecorder(change(restored)).content())
