"""The description of a cluster, for scenarios, `moot cluster up` and `moot.testing` alike."""

import dataclasses
from collections.abc import Mapping
from typing import Annotated, Any, Final, Literal, TypeAlias

from msgspec import Meta, Struct, field
from msgspec.structs import replace

from moot.gossip.config import PROFILES, SerfConfig, SwimConfig
from moot.gossip.errors import ConfigError
from moot.gossip.serf.pools import PoolKind, pool_label
from moot.lab.model.amounts import Seconds
from moot.lab.model.errors import InvalidField
from moot.lab.model.goals import Agreed, Goal, Groups
from moot.lab.model.selectors import Selector, original_of, select

Setting: TypeAlias = float | int | bool | str
Profile: TypeAlias = Literal["local", "lan", "wan"]
SETTING_TYPES: Final[dict[str, Any]] = {
    info.name: Seconds if info.type is float else info.type
    for info in (*dataclasses.fields(SwimConfig), *dataclasses.fields(SerfConfig))
}
"""The type of each key in `ClusterSpec.settings`."""
SIZE_MAX: Final = 10_000
PROCESSES_MAX: Final = 200
"""The maximum number of members in a cluster of processes."""
CLIENTS_MAX: Final = 50
LOCAL_SETTINGS: Final[Mapping[str, Setting]] = {"retransmit_mult": 4, "push_pull_interval": 5.0}
"""With memberlist's local profile, a member gossips an update to only two others. One member in five misses it, and
waits up to 15 s for the next push/pull. These settings send more messages, which is cheap on one machine."""


class AgentSpec(Struct, frozen=True):
    """One agent of a cluster.

    `member` is its name in the pool, which a clone shares with its original. `program` names what runs. An agent
    that is not a member, such as a Nomad client, has no view and no gossip.
    """

    name: str
    member: str
    program: str
    label: str
    is_member: bool = True


class ClusterSpec(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """A cluster, as in the `[cluster]` table of a scenario. Raises ConfigError if it is inconsistent."""

    size: Annotated[int, Meta(ge=1, le=SIZE_MAX)] = 5
    prefix: Annotated[str, Meta(pattern=r"^[A-Za-z0-9][A-Za-z0-9_-]{0,39}\Z")] = "moot"
    """Members are named `PREFIX-1`, `PREFIX-2` and so on."""
    profile: Profile = "local"
    pool: PoolKind = "serf"
    keys: tuple[str, ...] = ()
    """Gossip keys, the primary one first; see `key_of`. With keys, real agents also require an access token."""
    serf: Annotated[int, Meta(ge=0)] = 0
    """How many members are real serf agents. They get the highest numbers. The simulator runs moot in their place."""
    clients: Annotated[int, Meta(ge=0, le=CLIENTS_MAX)] = 0
    """The number of additional client-only agents."""
    label: str = ""
    tags: Mapping[str, str] = field(default_factory=dict)
    islands: tuple[Selector, ...] = ()
    """Groups of members that start as separate pools. The remaining members form another pool."""
    labels: tuple[str, ...] = ()
    """The label of each island, in place of `label`."""
    snapshots: bool = False
    """Whether a restarted member finds the pool through its snapshot. Otherwise it joins running members."""
    join_on_restart: bool = False
    """Whether a restarted member joins running members even if it has a snapshot."""
    settings: Mapping[str, Setting] = field(default_factory=dict)
    """Overrides for fields of SwimConfig and SerfConfig."""

    def __post_init__(self) -> None:
        if self.serf > self.size:
            raise InvalidField("serf", f"must be at most the cluster size ({self.size})")
        if self.clients and self.pool != "nomad":
            raise InvalidField("clients", "only nomad pools have clients")
        if self.labels and len(self.labels) != len(self.islands):
            raise InvalidField("labels", "must have one label per island")
        in_islands = [name for island in self.islands for name in select(island, self.names)]
        if len(set(in_islands)) < len(in_islands):
            raise InvalidField("islands", "a member cannot be in two islands")
        self.apply_settings(PROFILES[self.profile], SerfConfig())

    @property
    def names(self) -> list[str]:
        """The names of the initial members."""
        return [f"{self.prefix}-{number}" for number in range(1, self.size + 1)]

    @property
    def pools(self) -> list[Selector]:
        """The members of each initial pool: one per island, and one for the remaining members."""
        islands = [select(island, self.names) for island in self.islands]
        rest = tuple(name for name in self.names if not any(name in island for island in islands))
        return [pool for pool in (*islands, rest) if pool]

    @property
    def formed(self) -> Goal:
        """The goal that is reached once each initial pool has formed."""
        return Groups(len(self.pools)) if len(self.pools) > 1 else Agreed()

    @property
    def mostly_serf(self) -> bool:
        """Whether more than half of the members are real serf agents."""
        return 2 * self.serf > self.size

    def agents(self) -> list[AgentSpec]:
        """The initial agents: the members in order, and then the clients."""
        labels = {
            name: label
            for island, label in zip(self.islands, self.labels, strict=False)
            for name in select(island, self.names)
        }
        members = [
            self.agent(name, "serf" if number > self.size - self.serf else "moot", labels.get(name))
            for number, name in enumerate(self.names, 1)
        ]
        clients = [self.agent(f"{self.prefix}-client-{number}", "client") for number in range(1, self.clients + 1)]
        return [*members, *(replace(client, is_member=False) for client in clients)]

    def agent(self, name: str, program: str, label: str | None = None) -> AgentSpec:
        """Describe a member of this cluster. `label` overrides the cluster's label."""
        member = f"{original_of(name)}.global" if self.pool == "nomad" else original_of(name)
        return AgentSpec(name, member, program, pool_label(self.pool, self.label if label is None else label))

    def apply_settings(self, swim: SwimConfig, serf: SerfConfig) -> tuple[SwimConfig, SerfConfig]:
        """Copy an agent's configuration with `settings` applied. Raises ConfigError."""
        if unknown := [name for name in self.settings if name not in SETTING_TYPES]:
            raise InvalidField("settings", f"there is no setting {unknown[0]}")
        for_swim: dict[str, Any] = {name: value for name, value in self.settings.items() if hasattr(swim, name)}
        for_serf: dict[str, Any] = {name: value for name, value in self.settings.items() if name not in for_swim}
        return dataclasses.replace(swim, **for_swim), dataclasses.replace(serf, **for_serf)

    def check_for_processes(self) -> None:
        """Raises ConfigError if only the simulator can run this cluster."""
        if self.size > PROCESSES_MAX:
            raise ConfigError(
                f"a cluster can have at most {PROCESSES_MAX} members; use the simulator for larger pools"
            )
        if self.serf and (self.pool != "serf" or self.label or self.labels):
            raise ConfigError("real serf agents need a serf pool without labels (--pool serf)")

    def for_interactive_use(self) -> "ClusterSpec":
        """A copy whose members agree quickly on one machine, and always find the pool again after a restart."""
        defaults = LOCAL_SETTINGS if self.profile == "local" else {}
        return replace(self, snapshots=True, join_on_restart=True, settings={**defaults, **self.settings})
