"""Describes the clusters of `moot cluster` and `moot.testing`, whose configuration files can supply defaults."""

import secrets
from base64 import b64encode
from collections.abc import Iterable
from typing import Any

from moot.lab.model.spec import USE_NAMESPACES, ClusterSpec, Group, build_spec, program_name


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
    if group.config is None or group.program == "serf":
        return []
    if group.program != "moot":
        return _recipe_warnings(group)
    from moot.lab.programs.moot.group_file import GroupFile, check_group  # slow to import

    return check_group(spec, GroupFile(group.config).complete(group))


def _recipe_warnings(group: Group) -> list[str]:
    from moot.lab.programs.recipe.file import load_recipe  # slow to import
    from moot.lab.programs.recipe.https import https_port, relative_path_hint
    from moot.lab.programs.recipe.requirements import recipe_for
    from moot.lab.programs.recipe.user_config import user_config

    recipe = recipe_for(load_recipe(group.program), group.role)
    config = user_config(recipe, group)
    if config is None:
        return []
    warnings = []
    if config.ignored:
        warnings.append(f"{group.config}: the cluster overrides these settings: {', '.join(sorted(config.ignored))}")
    if recipe.https is not None:
        https_port(recipe.https, config, recipe.ports.get("http", 0))  # this raises if a certificate is missing
        warnings += filter(None, [relative_path_hint(recipe.https, config)])
    return warnings


def network_warnings(spec: ClusterSpec, groups: Iterable[Group]) -> list[str]:
    """Warn if nothing keeps others away from these groups' programs. Only moot's agents refuse web pages."""
    programs = dict.fromkeys(program_name(group.program) for group in groups if group.program != "moot")
    if spec.network_kind != "loopback" or not programs:
        return []
    return [
        f"on the loopback network, other users of this machine and web pages can reach {' and '.join(programs)}, "
        f"and may be able to run commands as you; to keep them out, {USE_NAMESPACES}"
    ]
