"""Descriptions of a pool's problems, shared by the commands, the HTTP API and the live page."""

import json
from functools import cache
from pathlib import Path
from typing import Final

FILE: Final = Path(__file__).parents[1] / "lab" / "page" / "assets" / "situations.js"
"""The descriptions, as JSON inside a JavaScript module: a page opened from disk cannot fetch JSON files."""


@cache
def situations() -> dict[str, dict[str, str]]:
    """Map each problem to the member's state (`is`), the cause and remedy (`why`), and a command to run (`run`)."""
    found: dict[str, dict[str, str]] = json.loads(FILE.read_text().partition("=")[2].rstrip(";\n"))
    return found


def explain(situation: str) -> str:
    """Describe a problem and its remedy. The text is meant to be appended to a member's name."""
    return "{is}. {why}".format_map(situations()[situation])
