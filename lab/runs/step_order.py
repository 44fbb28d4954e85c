"""Decides whether a step of a scenario waits for its effect, or leaves it in the background."""

import enum
from collections.abc import Sequence
from math import inf

from moot.common.errors import ConfigError
from moot.lab.checks.ineffective_steps import is_disruption
from moot.lab.language import operations as op
from moot.lab.language.scenario import AnyStep, Step, Wait
from moot.lab.language.selectors import ALL, select


class Effect(enum.Enum):
    """When the effect of a step's last operation is awaited."""

    NEVER = enum.auto()
    ALWAYS = enum.auto()
    """At once, whatever follows, as for `join` and `tag`."""
    NOW = enum.auto()
    """At once, because another operation follows."""
    AFTER_GOALS = enum.auto()
    """Just before the next operation, because a goal in between has a `within` that must not start late."""


def effects_of(steps: Sequence[AnyStep], members: Sequence[str]) -> list[Effect]:
    """The `Effect` of each step. `members` are those that the cluster has by the end."""
    effects = []
    following: Step | None = None  # the next operation, unless it or a goal before it has a time of its own
    has_limit = False
    for step in reversed(steps):
        effect = Effect.NEVER
        if isinstance(step, Step) and not step.background:
            last = step.do[-1]
            if step.at is None and isinstance(last, op.Join | op.Tag):
                effect = Effect.ALWAYS
            elif following and not (step.allow_failure or _interferes(following, last, members)):
                effect = Effect.AFTER_GOALS if has_limit else Effect.NOW
        effects.append(effect)
        if step.after or step.at is not None:
            following = None
        elif isinstance(step, Step):
            following, has_limit = step, False
        elif isinstance(step, Wait):
            has_limit |= step.within is not None
    return effects[::-1]


def deadlines_of(steps: Sequence[AnyStep]) -> list[float]:
    """For each step: how late it may begin without delaying a later one that has `at`, counted like `at`."""
    deadlines, deadline = [], inf
    for step in reversed(steps):
        deadline -= step.duration
        deadlines.append(deadline)
        deadline = deadline - step.after if step.at is None else step.at
    return deadlines[::-1]


def _interferes(step: Step, pending: op.Operation, members: Sequence[str]) -> bool:
    """A repair may free a request that a fault blocks, and a signal or a fault may interrupt a leave."""
    if not isinstance(pending, op.Request):
        return False
    for operation in step.do:
        is_fault = isinstance(operation, op.Fault)
        if isinstance(operation, op.Heal | op.Resume | op.Clear) or (is_fault and not is_disruption(operation)):
            return True
        if isinstance(pending, op.Leave) and (
            isinstance(operation, op.Kill | op.Pause | op.Restart)
            or (is_fault and _names_any(operation, pending, members))
        ):
            return True
    return False


def _names_any(fault: op.Operation, leave: op.Leave, members: Sequence[str]) -> bool:
    try:
        named = {name for each in op.selectors_in(fault) if each and each != ALL for name in select(each, members)}
        return not named.isdisjoint(select(leave.members, members))
    except ConfigError:  # a selector such as `leader`, whose members only the run knows
        return leave.members in op.selectors_in(fault)
