"""The checkers that scenarios can name."""

from typing import Final

from moot.lab.checks.builtin import (
    accuracy,
    convergence,
    detection,
    events,
    exits,
    failover,
    http_api,
    keys,
    live_removals,
    membership,
    quorum,
    removals,
    responsiveness,
    steps,
    traffic,
    values,
)
from moot.lab.checks.checker import Checker
from moot.lab.language.scenario import Expect

_BUILT_IN: Final[tuple[type[Checker], ...]] = (
    detection.Detection,
    accuracy.Accuracy,
    convergence.Convergence,
    removals.PruneRemovesDead,
    removals.PruneIsFinal,
    live_removals.NoLiveRemoval,
    membership.NoResurrection,
    removals.LeftStaysLeft,
    membership.MonotonicIncarnations,
    values.SameValue,
    values.AtMost,
    failover.AtLeast,
    quorum.Quorum,
    quorum.RegainsLeader,
    traffic.TrafficSettles,
    events.Delivery,
    keys.SameKeys,
    responsiveness.Responsiveness,
    http_api.HttpResponds,
    steps.OperationsSucceed,
    exits.NoUnexpectedExits,
    steps.GoalsReached,
)
CHECKERS: Final[dict[str, type[Checker]]] = {checker.check_name(): checker for checker in _BUILT_IN}
"""The checkers by the names of their checks."""


def checker_for(expect: Expect) -> Checker:
    """The built-in checker that an `[[expect]]` table names, with its parameters."""
    return CHECKERS[expect.check](**expect.parameters)


def expect_for(checker: Checker) -> Expect:
    """The `[[expect]]` table for a built-in checker, with the parameters that were set."""
    return Expect(check=checker.check_name(), parameters=checker.given)
