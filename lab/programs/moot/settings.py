"""How a cluster's moot agents are configured. The simulator uses this too, so that it runs what ships."""

import json
from collections.abc import Mapping
from dataclasses import asdict, fields
from textwrap import indent
from typing import Any, Final

from msgspec.structs import replace

from moot.agent.config import Config
from moot.agent.config.files import load
from moot.agent.config.keys import KEYS
from moot.agent.config.settings import Timing
from moot.common.durations import format_duration
from moot.gossip.config import SerfConfig, SwimConfig
from moot.lab.language.amounts import Seconds
from moot.lab.language.settings import SETTING_TYPES
from moot.lab.language.spec import ClusterSpec, Group, Setting

CONFIG_KEYS: Final = {
    **{field.name: f"moot.timing.{field.name}" for field in fields(Timing)},
    "packet_size_max": "moot.packet_size",
    "crash_evidence": "moot.crash_evidence",
    "dead_node_reclaim_time": "moot.reclaim_after",
    "conflict": "moot.conflict",
    "replay": "moot.replay",
    "reconnect_timeout": "moot.reconnect_timeout",
    "tombstone_timeout": "moot.tombstone_timeout",
}
"""The agent's configuration key for each protocol setting that has one."""


def pool_options(spec: ClusterSpec, group: Group) -> dict[str, Any]:
    """The configuration keys that all members of a group share."""
    options: dict[str, Any] = {
        "server.enabled": True,
        "client.enabled": spec.pool == "nomad",  # so that /v1/agent/servers responds
        "moot.pool": spec.pool,
        "moot.profile": spec.profile,
        "moot.tags": {**spec.tags, **group.tags},
    }
    return options | location_options(group)


def location_options(group: Group) -> dict[str, str]:
    """The region is always set, because the supervisor must know the members' names."""
    options = {"region": group.region or "global"}
    if group.datacenter is not None:
        options["datacenter"] = group.datacenter
    return options


def protocol_of(spec: ClusterSpec, config: Config | None = None) -> tuple[SwimConfig, SerfConfig]:
    """An agent's protocol with the cluster's settings applied, except those that its `moot.timing` block sets.

    `config` defaults to that of an agent without a file. Raises ConfigError.
    """
    config = config or load(options=pool_options(spec, spec.groups[0]))
    settings = {
        name: value for name, value in spec.settings.items() if getattr(config.moot.timing, name, None) is None
    }
    return replace(spec, settings=settings).apply_settings(*config.protocol())


def agent_block(spec: ClusterSpec) -> tuple[dict[str, Any], list[str]]:
    """The configuration that gives an agent a cluster's protocol settings, as nested blocks.

    Also returns a sentence for each setting in which such an agent would still differ. Raises ConfigError if an agent
    does not accept a value.
    """
    options: dict[str, object] = {"moot.pool": spec.pool, "moot.profile": spec.profile}
    for name, value in spec.settings.items():
        if key := CONFIG_KEYS.get(name):
            options[key] = KEYS[key].syntax.show(value)
    actual = _by_name(*load(options=options, environment={}).protocol())
    differences = [
        f"{name} has no configuration key: an agent uses {format_setting(name, actual[name])}, "
        f"not the simulated {format_setting(name, value)}"
        for name, value in _by_name(*protocol_of(spec)).items()
        if value != actual[name]
    ]
    tree: dict[str, Any] = {}
    for key, written in options.items():
        *path, name = key.split(".")
        block = tree
        for block_name in path:
            block = block.setdefault(block_name, {})
        block[name] = written
    return tree, differences


def _by_name(swim: SwimConfig, serf: SerfConfig) -> dict[str, Setting]:
    return asdict(swim) | asdict(serf)


def as_hcl(block: Mapping[str, object]) -> str:
    """Format nested blocks of strings, numbers and booleans as HCL."""
    return "\n".join(
        f"{name} {{\n{indent(as_hcl(value), '  ')}\n}}"
        if isinstance(value, dict)
        else f"{name} = {json.dumps(value)}"
        for name, value in block.items()
    )


def format_setting(name: str, value: Setting) -> str:
    """Format a value as users write it, such as `500ms` or `true`."""
    if isinstance(value, bool):
        return str(value).lower()
    return format_duration(float(value)) if SETTING_TYPES.get(name) is Seconds else str(value)
