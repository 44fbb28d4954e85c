"""Conditions that a step can wait for, such as `agreed`, `3 failed`, `pools 2` and `state=ok`."""

import re
from typing import TypeAlias, assert_never

from msgspec import Struct

from moot.common.errors import ConfigError
from moot.lab.language.selectors import ALL, LEADER, Selector, format_selector, parse_selector, value_names
from moot.lab.language.views import Status

WITHIN = 60.0
"""The default time limit of a wait in a small cluster, in seconds."""
WITHIN_PER_MEMBER = 15.0
WITHIN_MAX = 300.0
NO_VIEWS = "goals need a member list, which no member reports; add [members] to the recipe"
VOTERS = "voters"
"""In a goal, the number of healthy voters, unless a recipe defines this value; see `CurrentState.why_no_voter`."""
_CONDITION = re.compile(r"([\w.-]+)=(.*)")


class _Goal(Struct, frozen=True, tag_field="kind", forbid_unknown_fields=True): ...


class Agreed(_Goal, frozen=True, tag="agreed"):
    """Every running agent lists all running agents, and no other agents, as alive.

    A member that has exited must be listed as failed or left, or be unlisted; `leaving` is not enough. The agents
    must also agree on which external members are alive, meaning those that the cluster did not start. An entry does
    not count as alive if it has a wrong address, or has been under suspicion for `SUSPICION_MAX`.

    In all goals, a client that sends heartbeats counts only in the views of a connected majority of the servers.
    """


class PoolCount(_Goal, frozen=True, tag="pools"):
    """The running agents form this many pools, each of which has agreed."""

    count: int


class HasStatus(_Goal, frozen=True, tag="status"):
    """Every running agent lists these members with this status. In text, `Status.NONE` is written as `unlisted`.

    If a program does not tell failed, left and unlisted apart, one can count as another; see
    `Capabilities.equivalents`.
    """

    members: Selector
    status: Status


class HasValue(_Goal, frozen=True, tag="value"):
    """These members report this value. `ALL` means the running members whose program has a value with this name."""

    members: Selector
    name: str
    value: str


class AnyHasValue(_Goal, frozen=True, tag="any"):
    """Some running member reports this value, and is not cut off; see `CurrentState.cut_off_from`.

    So after `partition role=leader`, the goal `any role=leader` waits for the successor.
    """

    name: str
    value: str


class HasLeader(_Goal, frozen=True, tag="leader"):
    """A connected majority of the servers reports the same running member as its `leader`, and can reach it.

    Majorities are those of the check `same-value`: servers that are down count too, and each pool needs its own.
    """


MemberGoal: TypeAlias = HasStatus | HasValue
ValueGoal: TypeAlias = HasValue | AnyHasValue | HasLeader
Goal: TypeAlias = Agreed | PoolCount | HasStatus | HasValue | AnyHasValue | HasLeader


def value_name_of(goal: ValueGoal) -> str:
    return LEADER if isinstance(goal, HasLeader) else goal.name


def parse_goal(text: str) -> Goal:
    """Raises ConfigError if the text is not a goal."""
    match text.split():
        case ["agreed"]:
            return Agreed()
        case ["leader"]:
            return HasLeader()
        case ["pools", count] if re.fullmatch("[1-9][0-9]{0,4}", count):
            return PoolCount(int(count))
        case [members, "alive" | "failed" | "left" as status]:
            return HasStatus(_parse_members(members), Status(status))
        case [members, "unlisted"]:
            return HasStatus(_parse_members(members), Status.NONE)
        case [condition] if found := _CONDITION.fullmatch(condition):
            return HasValue(ALL, found[1], found[2])
        case ["any", condition] if found := _CONDITION.fullmatch(condition):
            return AnyHasValue(found[1], found[2])
        case [members, condition] if found := _CONDITION.fullmatch(condition):
            return HasValue(_parse_members(members), found[1], found[2])
        case _:
            forms = "agreed, NAME alive|failed|left|unlisted, pools N, leader, [MEMBERS] KEY=VALUE, or any KEY=VALUE"
            raise ConfigError(f"{text!r} is not a goal; write {forms}")


def _parse_members(text: str) -> Selector:
    members = parse_selector(text)
    if value_names([members]):
        raise ConfigError(f"a goal cannot select `{text}`, because values change during the wait; name the members")
    return members


def format_goal(goal: Goal) -> str:
    match goal:
        case Agreed():
            return "agreed"
        case PoolCount(count):
            return f"pools {count}"
        case HasStatus(members, status):
            return f"{format_selector(members)} {'unlisted' if status is Status.NONE else status}"
        case HasValue(members, name, value):
            return f"{name}={value}" if members == ALL else f"{format_selector(members)} {name}={value}"
        case AnyHasValue(name, value):
            return f"any {name}={value}"
        case HasLeader():
            return LEADER
        case _:
            assert_never(goal)


def default_within(members: int, time_factor: float) -> float:
    """The seconds for which a scenario, a test or a command waits for a goal, unless it sets a limit."""
    # A member that is cut off needs about 8 s to give up on each peer, because none confirms its suspicions.
    return min(max(WITHIN, WITHIN_PER_MEMBER * members), WITHIN_MAX) * max(1.0, time_factor)
