"""Writes the keyring file for the core. `gossip.serf.key_changes` decides what is written, and when."""

from collections.abc import Callable
from pathlib import Path

import trio

from moot.gossip.net.disk.files import save_keys
from moot.gossip.net.disk.thread import DiskThread


class KeyringWriter:
    """Saves keys in a thread. Start `run` in a task, and pass `save` to the core."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._disk = DiskThread()
        self._send, self._requests = trio.open_memory_channel[list[bytes]](1)

    def save(self, keys: list[bytes]) -> None:
        """Begin to save the keys. The previous save must have finished."""
        self._send.send_nowait(keys)

    async def run(self, on_saved: Callable[[str | None], None]) -> None:
        """Save keys until cancelled. After each attempt, call `on_saved` with an error message or None."""
        async for keys in self._requests:
            try:
                await self._disk.run(save_keys, self._path, keys)
            except OSError as error:
                on_saved(f"keyring file not written: {error.strerror}")
            else:
                on_saved(None)
