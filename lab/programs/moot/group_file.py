"""The user's configuration file for a group of moot agents, and the settings that the cluster overrides."""

from base64 import b64encode
from collections.abc import Mapping
from pathlib import Path
from typing import Any, Final

from msgspec.structs import replace

from moot.agent.config import Config
from moot.agent.config.files import load, read_files
from moot.agent.config.keys import KEYS
from moot.lab.model.operations.keys import key_of
from moot.lab.model.selectors import check_name
from moot.lab.model.spec import ClusterSpec, Group
from moot.lab.programs.moot.settings import location_options, pool_options, protocol_of

_IGNORED: Final = (
    # each agent has its own name, address and files
    "name",
    "bind_addr",
    "ports",
    "addresses",
    "advertise",
    "moot.ipc_addr",
    "data_dir",
    "moot.snapshot",
    "moot.keyring_file",
    # a file from production must not connect the agents to production
    "server.start_join",
    "server.retry_join",
    "client",
    # the supervisor must be able to call the agents, and to restart them without a leave
    "tls",
    "acl",
    "moot.token",
    "moot.token_file",
    "leave_on_terminate",
    # these are part of the cluster's description
    "server.enabled",
    "server.encrypt",
    "moot.encrypt_file",
    "moot.pool",
    "moot.profile",
    "moot.label",
)
CLUSTER_KEYS: Final = frozenset(key for key in KEYS if key in _IGNORED or key.partition(".")[0] in _IGNORED)
"""The keys that the cluster sets, whatever the file says."""


class GroupFile:
    """The configuration file or directory of a group of moot agents. Raises ConfigError."""

    def __init__(self, path: str) -> None:
        self.path = path
        self.values: Mapping[str, Any] = read_files([Path(path)])
        """The values that it sets, by dotted key."""

    def cluster_defaults(self) -> dict[str, Any]:
        """The file's pool, profile, label and gossip key, as fields of `ClusterSpec`."""
        names = [name for name in ("pool", "profile", "label") if f"moot.{name}" in self.values]
        defaults = {name: self.values[f"moot.{name}"] for name in names}
        if key := self.values.get("server.encrypt"):
            defaults["keys"] = (b64encode(key).decode(),)
        return defaults

    def complete(self, group: Group) -> Group:
        """Give a group the file's region and datacenter, unless it has its own. Raises ConfigError."""
        region = group.region or self.values.get("region")
        datacenter = group.datacenter or self.values.get("datacenter")
        return replace(
            group,
            region=region and check_name(region, "region in a cluster"),
            datacenter=datacenter and check_name(datacenter, "datacenter in a cluster"),
        )

    def ignored_keys(self, spec: ClusterSpec, group: Group) -> list[str]:
        """The keys whose values in the file do not take effect."""
        effective = pool_options(spec, group) | {"moot.label": spec.agent(group, 1).label}
        if spec.keys:
            effective["server.encrypt"] = key_of(spec.keys[0])
        overridden = CLUSTER_KEYS | location_options(group).keys()
        return sorted(key for key, value in self.values.items() if key in overridden and effective.get(key) != value)


def load_config(spec: ClusterSpec, group: Group, options: Mapping[str, Any]) -> Config:
    """An agent's configuration: its group's file, overridden by `options`. Raises ConfigError."""
    if group.config is None:
        return load(options=options)
    config = load([Path(group.config)], options, ignored=CLUSTER_KEYS)
    if ignored := GroupFile(group.config).ignored_keys(spec, group):
        config.notices.append(f"{group.config}: the cluster overrides these settings: {', '.join(ignored)}")
    return config


def with_group_files(spec: ClusterSpec) -> ClusterSpec:
    """Complete the groups of moot agents from their configuration files. Raises ConfigError."""
    groups = [
        GroupFile(group.config).complete(group) if group.config and group.program == "moot" else group
        for group in spec.groups
    ]
    return replace(spec, groups=tuple(groups))


def check_group(spec: ClusterSpec, group: Group) -> list[str]:
    """Warnings about a group of moot agents. Raises ConfigError if they could not start with their settings."""
    config = load_config(spec, group, pool_options(spec, group))
    swim, _ = protocol_of(spec, config)
    return [*config.notices, *(warning for warning in swim.warnings() if warning not in spec.warnings())]
