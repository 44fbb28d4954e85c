"""Builds the protocol core of a member. Both drivers, the node and the simulator, use this module."""

import dataclasses
from collections.abc import Mapping
from dataclasses import dataclass, field
from random import Random

from moot.common.errors import ConfigError
from moot.gossip.address import Address
from moot.gossip.config import LAN, SerfConfig, SwimConfig, WireConfig
from moot.gossip.counters import Counters
from moot.gossip.messages.member import VERSIONS
from moot.gossip.serf.context import SerfEffects
from moot.gossip.serf.core import Serf
from moot.gossip.serf.key_changes import SaveKeys
from moot.gossip.serf.pools import GUARDS, PoolKind, check_own_tags, pool_wire
from moot.gossip.swim.members import NameIndex
from moot.gossip.swim.state import Contacts
from moot.gossip.wire.keyring import Keyring
from moot.gossip.wire.packet import PacketCodec


@dataclass(frozen=True, kw_only=True)
class CoreSettings:
    """The settings of a member that do not depend on its driver."""

    name: str
    pool: PoolKind = "serf"
    """Determines which members this one admits. A nomad pool gets a label even if `wire` has none."""
    tags: Mapping[str, str] = field(default_factory=dict)
    swim: SwimConfig = LAN
    serf: SerfConfig = field(default_factory=SerfConfig)
    wire: WireConfig = field(default_factory=WireConfig)
    versions: bytes = VERSIONS

    @property
    def effective_wire(self) -> WireConfig:
        """`wire`, with the label that the kind of pool requires."""
        return pool_wire(self.pool, self.wire)

    def is_encrypted(self, keyring: Keyring | None) -> bool:
        """Whether a member with this keyring neither sends nor accepts unencrypted messages."""
        return keyring is not None and self.wire.verify_incoming and self.wire.verify_outgoing

    def effective_swim(self, keyring: Keyring | None) -> SwimConfig:
        """`swim`, with the fields that follow from the label and the encryption."""
        return dataclasses.replace(
            self.swim,
            packet_overhead=PacketCodec(self.effective_wire, keyring).overhead,
            validate_addresses=not self.is_encrypted(keyring),
        )


def build_core(
    settings: CoreSettings,
    *,
    address: Address,
    keyring: Keyring | None,
    effects: SerfEffects,
    rng: Random,
    counters: Counters | None = None,
    save_keys: SaveKeys | None = None,
    contacts: Contacts | None = None,
    name_index: NameIndex | None = None,
    serf_name_index: NameIndex | None = None,
) -> Serf:
    """Create the core of a member that advertises `address`. `Serf` describes the other arguments.

    Raises ConfigError when the name or the tags are invalid.
    """
    if not settings.name:
        raise ConfigError("the node's name must not be empty")
    check_own_tags(settings.pool, settings.tags)
    return Serf(
        name=settings.name,
        address=address,
        tags=settings.tags,
        versions=settings.versions,
        swim_config=settings.effective_swim(keyring),
        config=settings.serf,
        effects=effects,
        rng=rng,
        guard=GUARDS[settings.pool],
        counters=counters,
        # Key commands are disabled while plaintext is accepted, because any host could send them.
        keyring=keyring if settings.is_encrypted(keyring) else None,
        save_keys=save_keys,
        contacts=contacts,
        name_index=name_index,
        serf_name_index=serf_name_index,
    )
