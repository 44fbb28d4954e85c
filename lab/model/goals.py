"""Conditions on the views that a step can wait for, such as `agreed`, `3 failed` and `groups 2`."""

import re
from typing import TypeAlias, assert_never

from msgspec import Struct

from moot.gossip.errors import ConfigError
from moot.lab.model.selectors import Selector, format_selector, parse_selector
from moot.lab.model.views import Status

NO_VIEWS = "goals need a member list, which no member reports; add [members] to the recipe"


class _Goal(Struct, frozen=True, tag_field="kind", forbid_unknown_fields=True): ...


class Agreed(_Goal, frozen=True, tag="agreed"):
    """Every running agent sees all running agents, and no other agents, as alive.

    They also agree on which external members are alive. Those are members that the cluster did not start. An entry
    does not count as alive if it has an old address, or has been under suspicion for `SUSPICION_MAX`.

    In all goals, a client that sends heartbeats counts only in the views of a connected majority of the servers.
    """


class Groups(_Goal, frozen=True, tag="groups"):
    """The running agents form this many pools, each of which has agreed."""

    count: int


class HasStatus(_Goal, frozen=True, tag="status"):
    """Every running agent sees these members with this status. In text, `Status.NONE` is written as `gone`.

    The kinds of "gone" that a program has can stand in for each other; see `Coverage.equivalents`.
    """

    members: Selector
    status: Status


Goal: TypeAlias = Agreed | Groups | HasStatus


def parse_goal(text: str) -> Goal:
    """Raises ConfigError if the text is not a goal."""
    match text.split():
        case ["agreed"]:
            return Agreed()
        case ["groups", count] if re.fullmatch("[1-9][0-9]{0,4}", count):
            return Groups(int(count))
        case [members, "alive" | "failed" | "left" as status]:
            return HasStatus(parse_selector(members), Status(status))
        case [members, "gone"]:
            return HasStatus(parse_selector(members), Status.NONE)
        case _:
            raise ConfigError(f"{text!r} is not a goal; write agreed, NAME alive|failed|left|gone, or groups N")


def format_goal(goal: Goal) -> str:
    match goal:
        case Agreed():
            return "agreed"
        case Groups(count):
            return f"groups {count}"
        case HasStatus(members, status):
            return f"{format_selector(members)} {'gone' if status is Status.NONE else status}"
        case _:
            assert_never(goal)
