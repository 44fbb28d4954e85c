"""Shows the files that moot has generated for the members, without repeating what they have in common."""

import re
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from moot.lab.history.records import Life


class Excerpt(NamedTuple):
    caption: str
    lines: list[str]


def excerpts(starts: Sequence[Life]) -> Iterator[Excerpt]:
    """Yield each file without its comments. Of members with the same settings, show only the values that differ."""
    alike: dict[tuple[str, ...], dict[str, list[str]]] = {}
    for start in starts:
        for file in start.files:
            lines = [line for line in file.text.splitlines() if line.strip() and not line.lstrip().startswith("#")]
            settings = [re.split(r"[\s=]", line.strip())[0] for line in lines]
            alike.setdefault((file.name, *settings), {})[start.agent] = lines
    for (name, *_), by_member in alike.items():
        (first, model), *others = by_member.items()
        differences = [
            f"{member}: {line.strip()}"
            for member, lines in others
            for line, modelled in zip(lines, model, strict=True)
            if line != modelled
        ]
        yield Excerpt(f"`{name}` of {first if differences else ', '.join(by_member)}:", model)
        if differences:
            yield Excerpt(f"It is the same for {', '.join(member for member, _ in others)}, except for:", differences)
