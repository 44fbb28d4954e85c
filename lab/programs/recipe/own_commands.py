"""Says how a user of a program lists its members and makes requests, without moot."""

import json
import shlex
from collections.abc import Mapping
from typing import Final

from moot.lab.programs.recipe.model import Action, OperationAction, Recipe, word_groups

MEMBERS: Final = "members"


def command_templates(recipe: Recipe) -> Mapping[str, str]:
    """A text such as `PUT /v1/agent/leave` or `kill -INT PID` for MEMBERS, and for each operation."""
    actions = {MEMBERS: recipe.members, **recipe.operations}
    return {name: _template(action) for name, action in actions.items() if action is not None}


def _template(action: Action) -> str:
    if isinstance(action, OperationAction) and action.signal:
        return f"kill -{action.signal.removeprefix('SIG')} PID"
    if action.http:
        body = action.body if action.json is None else json.dumps(action.json, default=str)
        return " ".join([*action.request_line, body])
    words = [word for group in word_groups(action.run) for word in group]
    return " ".join(shlex.quote(word) if " " in word else word for word in words)
