"""A selector picks members: `3`, `1-5`, `moot-3`, `moot-*`, `all`, or a list such as `1-5,!3` (`!` excludes)."""

import re
from collections.abc import Sequence
from fnmatch import fnmatchcase

from moot.gossip.errors import ConfigError

CLONE = "~"
"""The separator in a clone's name: `moot-3~2` is a clone of `moot-3`, and both join the pool as `moot-3`."""
_RANGE = re.compile(r"(\d{1,9})(?:-(\d{1,9}))?")
_FORBIDDEN = re.compile(r"[\s<>→↔]")


def check(selector: str) -> str:
    """Check a selector's syntax, and return it unchanged. Raises ConfigError."""
    if not selector or _FORBIDDEN.search(selector) or not all(part.strip("!") for part in selector.split(",")):
        raise ConfigError(f"{selector!r} is not a selector; use names, numbers, ranges or globs, joined by commas")
    return selector


def select(selector: str, names: Sequence[str]) -> list[str]:
    """Return the selected members in the order of `names`. Members are numbered from 1.

    An exact name takes precedence over a number or glob. A selector that has only exclusions selects all remaining
    members. Raises ConfigError if any item of the selector matches no member.
    """
    parts = check(selector).split(",")
    selected = {name for part in parts if part[0] != "!" for name in _members_of(part, names)}
    if all(part[0] == "!" for part in parts):
        selected = set(names)
    selected.difference_update(name for part in parts if part[0] == "!" for name in _members_of(part[1:], names))
    return [name for name in names if name in selected]


def _members_of(part: str, names: Sequence[str]) -> Sequence[str]:
    if part in names:
        return [part]
    if part == "all":
        return names
    if span := _RANGE.fullmatch(part):
        first, last = int(span[1]), int(span[2] or span[1])
        if not 1 <= first <= last <= len(names):
            raise ConfigError(f"there is no member {part}; they are numbered from 1 to {len(names)}")
        return names[first - 1 : last]
    selected = [name for name in names if fnmatchcase(name, part)]
    if not selected:
        raise ConfigError(f"there is no member {part}")
    return selected


def select_one(selector: str, names: Sequence[str]) -> str:
    """Return the one name that matches, or the selector itself if none does. Raises ConfigError if several do."""
    try:
        selected = select(selector, names)
    except ConfigError:
        return selector
    if len(selected) != 1:
        raise ConfigError(f"{selector} must select exactly one member")
    return selected[0]


def numbered(numbers: Sequence[int]) -> str:
    """Format sorted member numbers as a selector, such as `1-3,5`."""
    spans: list[tuple[int, int]] = []
    for number in numbers:
        if spans and spans[-1][1] == number - 1:
            spans[-1] = (spans[-1][0], number)
        else:
            spans.append((number, number))
    return ",".join(f"{first}" if first == last else f"{first}-{last}" for first, last in spans)
