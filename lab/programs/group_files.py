"""The rule for the user's configuration file, which is the same for every program. All functions block.

The file supplies the members' region and datacenter, unless the group has its own. It never supplies a path to write
to or an address to join, because it may come from production. Each program's `group_file` knows these keys.
"""

from msgspec.structs import replace

from moot.common.errors import ConfigError
from moot.lab.language.selectors import check_name
from moot.lab.language.spec import ClusterSpec, Group
from moot.lab.programs.catalog import GroupFile, look_up


def file_of(spec: ClusterSpec, group: Group) -> GroupFile | None:
    """None if the group has no file, or if its recipe passes that on unread. Raises ConfigError."""
    return None if group.config is None else look_up(group.program, group.role).read_config(spec, group.config)


def with_location(spec: ClusterSpec, group: Group) -> Group:
    """Give a group the region and the datacenter of its file, unless it has its own. Raises ConfigError."""
    file = file_of(spec, group)
    if file is None:
        return group

    def default(key: str) -> str | None:
        name = file.location.get(key)
        try:
            return check_name(name, f"{key} in a cluster") if name else None
        except ConfigError as error:
            raise ConfigError(f"{group.config}: {error}, or override it with --region or --dc") from None

    return replace(
        group, region=group.region or default("region"), datacenter=group.datacenter or default("datacenter")
    )
