"""Describes the clusters of `moot cluster` and `moot.testing`, whose configuration files can supply defaults."""

import secrets
from base64 import b64encode
from typing import Any

from moot.lab.model.spec import ClusterSpec, Group, build_spec


def local_spec(*, encrypt: bool = False, **given: Any) -> ClusterSpec:
    """Like `build_spec` outside a scenario. Raises ConfigError.

    The file in `config` supplies the pool, profile, label and gossip key, unless they are given. With `encrypt`, a
    cluster that has no key gets a new one.
    """
    defaults: dict[str, Any] = {"keys": (b64encode(secrets.token_bytes(32)).decode(),)} if encrypt else {}
    if "config" in given and given.get("program", "moot") == "moot":
        from moot.lab.programs.moot.group_file import GroupFile  # slow to import

        defaults |= GroupFile(given["config"]).cluster_defaults()
    return build_spec(in_scenario=False, **(defaults | given))


def config_warnings(spec: ClusterSpec, group: Group) -> list[str]:
    """Name the settings in a group's configuration file that will have no effect. Raises ConfigError."""
    if group.config is None or group.program != "moot":
        return []
    from moot.lab.programs.moot.group_file import GroupFile, check_group  # slow to import

    return check_group(spec, GroupFile(group.config).complete(group))
