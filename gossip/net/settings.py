"""The settings of a node, and the objects created from them."""

import functools
import os
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path

from moot.gossip.config import LAN, SerfConfig, SwimConfig, WireConfig
from moot.gossip.counters import Counters
from moot.gossip.errors import ConfigError
from moot.gossip.net.disk.files import load_keys, remove_leftovers, save_keys
from moot.gossip.net.disk.snapshotter import Snapshotter
from moot.gossip.net.faulty import FaultInjector, FaultyTransport
from moot.gossip.net.timers import Timers
from moot.gossip.net.transport import Transport
from moot.gossip.serf.pools import PoolKind
from moot.gossip.swim.effects import Timer
from moot.gossip.swim.members import VERSIONS
from moot.gossip.wire.keyring import NONCE_SIZE, Keyring


@dataclass(frozen=True, kw_only=True)
class NodeSettings:
    """The settings of a node. `bind_port` 0 selects a free port."""

    name: str
    pool: PoolKind = "serf"
    """Determines which members the node admits. A nomad pool gets a label even if `wire` has none."""
    bind_host: str = "127.0.0.1"
    bind_port: int = 0
    advertise: tuple[str, int] | None = None
    """The host and port to advertise instead of the bound address. Port 0 stands for the bound port."""
    tags: Mapping[str, str] = field(default_factory=dict)
    swim: SwimConfig = LAN
    serf: SerfConfig = field(default_factory=SerfConfig)
    wire: WireConfig = field(default_factory=WireConfig)
    keys: Sequence[bytes] = field(default=(), repr=False)
    """Encryption keys, the primary one first. Without keys, encryption is disabled."""
    keyring_file: Path | None = None
    """The file that stores the keyring. An existing file overrides `keys`; a missing file is created from `keys`."""
    snapshot: Path | None = None
    """File in Serf's format that lists the pool's members, so that the node can rejoin after a restart."""
    rejoin_after_leave: bool = False
    """Rejoin from the snapshot even after a graceful leave."""
    versions: bytes = VERSIONS
    seed: int | None = None
    """A fixed random seed for tests."""
    injector: FaultInjector | None = None
    """The source of injected faults, or None to disable fault injection."""

    def transport(self, counters: Counters) -> Transport:
        """Open the sockets. Raises ConfigError."""
        if self.injector is None:
            transport = Transport.bind(self.bind_host, self.bind_port, counters)
        else:
            transport = FaultyTransport.bind(self.bind_host, self.bind_port, counters, self.injector)
        for host in (self.bind_host, self.advertise[0] if self.advertise else ""):
            transport.zones.remember(host)
        return transport

    def timers(self, fire: Callable[[Timer, int], None]) -> Timers:
        """Create the timers. Injected clock faults affect them."""
        if self.injector is None:
            return Timers(fire)
        timers = Timers(fire, self.injector.now, self.injector.to_trio_time)
        self.injector.changed = timers.update_sleep
        return timers

    def keyring(self) -> Keyring | None:
        """Load or create the keyring, if encryption is on. Raises ConfigError for an unusable keyring file.

        This blocks on the disk, so an agent creates its node before it starts the event loop.
        """
        keys, path = self.keys, self.keyring_file
        if path is None:
            return Keyring(keys, functools.partial(os.urandom, NONCE_SIZE)) if keys else None
        remove_leftovers(path)
        try:
            if keys and not path.exists():
                save_keys(path, list(keys))
        except OSError as error:
            raise ConfigError(f"keyring file {path}: {error.strerror}") from error
        return Keyring(load_keys(path), functools.partial(os.urandom, NONCE_SIZE))

    def snapshotter(self, report: Callable[[str], None]) -> Snapshotter | None:
        """Create the snapshotter, if a snapshot file is set. It calls `report` with messages for the log."""
        if self.snapshot is None:
            return None
        injector = self.injector
        is_full = (lambda: injector.me in injector.faults.disk_full) if injector else (lambda: False)
        return Snapshotter(self.snapshot, rejoin_after_leave=self.rejoin_after_leave, report=report, is_full=is_full)
