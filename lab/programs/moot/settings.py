"""How a cluster's moot agents are configured. The simulator uses this too, so that it runs what ships."""

from typing import Any

from moot.agent.config.files import load
from moot.gossip.config import SerfConfig, SwimConfig
from moot.lab.model.spec import ClusterSpec


def pool_options(spec: ClusterSpec) -> dict[str, Any]:
    """The configuration keys that all members of a cluster share."""
    return {
        "server.enabled": True,
        "client.enabled": spec.pool == "nomad",  # so that /v1/agent/servers responds
        "moot.pool": spec.pool,
        "moot.profile": spec.profile,
        "moot.tags": dict(spec.tags),
    }


def protocol_of(spec: ClusterSpec) -> tuple[SwimConfig, SerfConfig]:
    """The agent's defaults for this kind of pool, with the cluster's settings applied. Raises ConfigError."""
    return spec.apply_settings(*load(options=pool_options(spec), environment={}).protocol())
