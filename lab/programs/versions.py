"""Asks a program for its version."""

import re
import subprocess
from importlib.metadata import version
from typing import Final

from moot.lab.programs.recipe.file import load_recipe
from moot.lab.programs.recipe.requirements import executable_of
from moot.lab.programs.serf import serf_path

TIMEOUT: Final = 10.0


def version_of(program: str) -> str:
    """A text such as `1.11.3`, or an empty string if the program does not tell. Raises ConfigError. This blocks."""
    if program == "moot":
        return version("moot")
    if program == "serf":
        return _ask([serf_path(), "version"])
    recipe = load_recipe(program)
    executable = executable_of(recipe)
    return _ask([executable, recipe.version_argument]) if executable and recipe.version_argument else ""


def _ask(command: list[str]) -> str:
    try:
        done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, timeout=TIMEOUT, check=False)
    except (OSError, subprocess.TimeoutExpired):
        return ""
    found = re.search(rb"\d+\.\d+\.\d+[\w.-]*", done.stdout + done.stderr)
    return found[0].decode() if found else ""
