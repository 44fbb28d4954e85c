"""Finds the file that the members of a group run."""

from moot.common.errors import ConfigError
from moot.lab.language.spec import Group
from moot.lab.programs.recipe.file import load_recipe
from moot.lab.programs.recipe.requirements import executable_of, recipe_for
from moot.lab.programs.serf.program import serf_path


def executable_for(group: Group) -> str:
    """The path of a group's program. Raises ConfigError if it is not installed, or is not a single file."""
    if group.program in ("moot", "client"):
        raise ConfigError("moot's agents are forked from the supervisor; use --sim, or choose another --program")
    if group.program == "serf":
        return serf_path(group.binary)
    recipe = recipe_for(load_recipe(group.program), group.role)
    executable = executable_of(recipe, group.binary)
    if executable is None:
        raise ConfigError(f"{recipe.file}: command: its first word depends on the member")
    return executable
