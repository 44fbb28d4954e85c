"""The findings of a search that are a program's intended reactions to an operator's mistakes."""

from collections.abc import Mapping
from typing import Final

from moot.lab.history.symptoms import TEMPORARILY
from moot.lab.programs.recipe.file import load_recipe

_OF_ANY_PROGRAM: Final = {
    "running-as-unlisted-after-live-prune": "a member that is pruned while it runs need not return",
}
_OF_SERF: Final = {
    **_OF_ANY_PROGRAM,
    "running-as-exited-after-move": "the loser of a name conflict exits",
    **{
        f"pruned-as-{status}-after-missed-prune": "a prune is not repeated for a member that has missed it"
        for status in ("failed", "left", "leaving")
    },
}


def intended_findings(program: str) -> Mapping[str, str]:
    """The reason for each such finding, by its name. `program` is a name or the path of a recipe."""
    if program == "moot":
        return {}
    lasting = _OF_SERF if program == "serf" or load_recipe(program).speaks_serf else _OF_ANY_PROGRAM
    return {name + ending: reason for name, reason in lasting.items() for ending in ("", TEMPORARILY)}
