"""Explains a member list that does not use the report's words for statuses."""

from moot.common.errors import ConfigError
from moot.lab.language.spec import Group
from moot.lab.programs.catalog import look_up


def status_legend(group: Group) -> str:
    """A sentence such as `In the response, 1 means alive, 2 means leaving.`, or an empty string if none is needed."""
    try:
        statuses = look_up(group.program, group.role).statuses
    except ConfigError:  # the recipe of a saved run may be gone
        return ""
    meanings = [f"`{code}` means {status}" for code, status in statuses.items() if code != status]
    return f"In the response, {', '.join(meanings)}." if meanings else ""
