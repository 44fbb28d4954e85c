"""Explains a member list that does not use the report's words for statuses."""

from moot.common.errors import ConfigError
from moot.lab.language.spec import Group
from moot.lab.programs.recipe.file import load_recipe
from moot.lab.programs.recipe.requirements import recipe_for


def status_legend(group: Group) -> str:
    """A sentence such as `In the response, 1 means alive, 2 means leaving.`, or an empty string if none is needed."""
    try:
        members = recipe_for(load_recipe(group.program), group.role).members
    except ConfigError:  # moot has no recipe, and that of a saved run may be gone
        return ""
    statuses = members.statuses if members else {}
    meanings = [f"`{code}` means {status}" for code, status in statuses.items() if code != status]
    return f"In the response, {', '.join(meanings)}." if meanings else ""
