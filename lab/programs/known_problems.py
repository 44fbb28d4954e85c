"""Finds the published problems of a program."""

from collections.abc import Sequence
from contextlib import suppress

from moot.common.errors import ConfigError
from moot.lab.programs.problems import KnownProblem
from moot.lab.programs.recipe.file import load_recipe
from moot.lab.programs.serf import program as serf


def known_problems(program: str) -> Sequence[KnownProblem]:
    """The problems of a program, given by its name or the path of its recipe."""
    if program == "serf":
        return serf.PROBLEMS
    with suppress(ConfigError):  # moot has no recipe, and that of a saved run may be gone
        return list(load_recipe(program).problems.values())
    return ()
