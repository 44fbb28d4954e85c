"""Says how a user of a program lists its members and makes requests, without moot."""

import json
import shlex
from collections.abc import Mapping
from contextlib import suppress
from typing import Final

from moot.common.errors import ConfigError
from moot.lab.language.abilities import abilities_of
from moot.lab.language.spec import Group
from moot.lab.programs.recipe.file import load_recipe
from moot.lab.programs.recipe.model import Action, OperationAction, word_groups
from moot.lab.programs.recipe.requirements import recipe_for
from moot.lab.programs.recipe.variables import fill

MEMBERS: Final = "members"
_SERF: Final = {
    MEMBERS: "serf members",
    "join": "serf join $target",
    "leave": "serf leave",
    "force-leave": "serf force-leave $member",
    "prune": "serf force-leave -prune $member",
    "event": "serf event $event $payload",
}


def own_command(group: Group, name: str, variables: Mapping[str, str]) -> str:
    """A text such as `PUT /v1/agent/leave`, `serf leave` or `kill -INT PID`, or an empty one if none is known.

    `name` is MEMBERS or an operation of a recipe. Variables without a value stay as they are.
    """
    return fill(_templates(group).get(name, ""), dict(variables)).strip()


def _templates(group: Group) -> Mapping[str, str]:
    if abilities_of(group.program).has_serf_rpc:
        return _SERF
    with suppress(ConfigError):  # moot has no recipe, and that of a saved run may be gone
        recipe = recipe_for(load_recipe(group.program), group.role)
        actions = {MEMBERS: recipe.members, **recipe.operations}
        return {name: _template(action) for name, action in actions.items() if action is not None}
    return {}


def _template(action: Action) -> str:
    if isinstance(action, OperationAction) and action.signal:
        return f"kill -{action.signal.removeprefix('SIG')} PID"
    if action.http:
        body = action.body if action.json is None else json.dumps(action.json, default=str)
        return " ".join([*action.request_line, body])
    words = [word for group in word_groups(action.run) for word in group]
    return " ".join(shlex.quote(word) if " " in word else word for word in words)
