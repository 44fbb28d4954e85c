"""Asks a program for its version."""

from importlib.metadata import version

from moot.lab.programs.builds import build_of
from moot.lab.programs.recipe.file import load_recipe
from moot.lab.programs.recipe.requirements import executable_of
from moot.lab.programs.serf.program import serf_path


def version_of(program: str) -> str:
    """A text such as `1.11.3`, or an empty string if the program does not tell. Raises ConfigError. This blocks."""
    if program == "moot":
        return version("moot")
    if program == "serf":
        build = build_of(serf_path(), "version")
    else:
        recipe = load_recipe(program)
        executable = executable_of(recipe)
        build = build_of(executable, recipe.version_argument) if executable else None
    return build.version if build else ""
