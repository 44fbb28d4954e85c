"""The recordings of real agents and libraries in tests/vectors."""

import json
from pathlib import Path
from typing import Any


def load(name: str) -> dict[str, Any]:
    """Read one file, such as "lzw"."""
    return dict(json.loads((Path(__file__).parents[1] / "vectors" / f"{name}.json").read_text()))
