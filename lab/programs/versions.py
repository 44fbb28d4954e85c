"""Asks a program for its version."""

import os
import re
import subprocess
import threading
from functools import cache
from importlib.metadata import version
from typing import Final

from moot.lab.programs.recipe.file import load_recipe
from moot.lab.programs.recipe.requirements import executable_of
from moot.lab.programs.serf import serf_path

TIMEOUT: Final = 10.0
_ASKING: Final = threading.Lock()


def version_of(program: str) -> str:
    """A text such as `1.11.3`, or an empty string if the program does not tell. Raises ConfigError. This blocks."""
    if program == "moot":
        return version("moot")
    if program == "serf":
        return _ask_once(serf_path(), "version")
    recipe = load_recipe(program)
    executable = executable_of(recipe)
    return _ask_once(executable, recipe.version_argument) if executable and recipe.version_argument else ""


def _ask_once(executable: str, argument: str) -> str:
    """All runs of a command share one answer. A Dask worker outlives upgrades, so a changed file is asked again."""
    try:
        changed_at = os.path.getctime(executable)
    except OSError:
        return ""
    with _ASKING:
        return _ask((executable, argument), changed_at)


@cache
def _ask(command: tuple[str, str], _changed_at: float) -> str:
    try:
        done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, timeout=TIMEOUT, check=False)
    except (OSError, subprocess.TimeoutExpired):
        return ""
    found = re.search(rb"\d+\.\d+\.\d+[\w.-]*", done.stdout + done.stderr)
    return found[0].decode() if found else ""
