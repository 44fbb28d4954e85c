"""Descriptions of a pool's problems, shared by the commands, the HTTP API and the live page."""

import json
from functools import cache
from pathlib import Path
from typing import Final

FILE: Final = Path(__file__).parents[1] / "agent" / "page" / "assets" / "situations.js"
"""The JSON is embedded in a JavaScript module, because a page without a server cannot load other files."""


@cache
def situations() -> dict[str, dict[str, str]]:
    """By problem: the member's state (`is`), the cause and the remedy (`why`), and a command (`run`)."""
    found: dict[str, dict[str, str]] = json.loads(FILE.read_text().partition("=")[2].rstrip(";\n"))
    return found


def explain(situation: str) -> str:
    """The problem and its remedy, as a sentence that follows the name of a member."""
    return "{is}. {why}".format_map(situations()[situation])
