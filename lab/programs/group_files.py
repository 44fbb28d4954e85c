"""The rule for the user's configuration file, which is the same for every program. All functions block.

The file supplies the members' region and datacenter, unless the group has its own. It never supplies a path to write
to or an address to join, because it may come from production. Each program's `group_file` knows these keys.
"""

from collections.abc import Mapping
from typing import Protocol

from msgspec.structs import replace

from moot.common.errors import ConfigError
from moot.lab.language.selectors import check_name
from moot.lab.language.spec import ClusterSpec, Group
from moot.lab.programs.moot.group_file import MootFile
from moot.lab.programs.recipe.file import load_recipe
from moot.lab.programs.recipe.group_file import RecipeFile, user_config
from moot.lab.programs.recipe.requirements import recipe_for
from moot.lab.programs.serf.group_file import SerfFile


class GroupFile(Protocol):
    """A group's configuration file or directory, as its program reads it."""

    @property
    def location(self) -> Mapping[str, str]:
        """The `region` and the `datacenter`, as far as the file sets them."""

    def warnings(self, spec: ClusterSpec, group: Group) -> list[str]:
        """Name the settings that will have no effect. Raises ConfigError if the members could not start."""


def file_of(spec: ClusterSpec, group: Group) -> GroupFile | None:
    """None if the group has no file, or if its recipe passes that on unread. Raises ConfigError."""
    if group.config is None:
        return None
    if group.program == "moot":
        return MootFile(group.config)
    if group.program == "serf":
        return SerfFile(spec, group.config)
    recipe = recipe_for(load_recipe(group.program), group.role)
    config = user_config(recipe, group)
    return None if config is None else RecipeFile(recipe, config)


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
