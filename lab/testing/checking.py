"""Judges a test's cluster as if a scenario had run on it, and reduces the result to one verdict."""

from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import NamedTuple

from msgspec.structs import replace

from moot.lab.checks.checker import Checker
from moot.lab.checks.custom.loading import OwnChecker
from moot.lab.checks.judge import judge
from moot.lab.checks.registry import CHECKERS, expect_for
from moot.lab.checks.standing import ABOUT_STEPS, IMPLICIT_CHECKS
from moot.lab.checks.verdicts import Verdict, holds, unknown
from moot.lab.history.history import History
from moot.lab.language.scenario import Expect, Scenario
from moot.lab.runs.headlines import headline_of
from moot.lab.runs.recipes import promised_by_recipes


class Checked(NamedTuple):
    """The decisive verdict, and the name of its checker. `undecided` is as in `Result`."""

    name: str
    verdict: Verdict
    undecided: Sequence[tuple[str, float]]
    history: History

    @classmethod
    def by_one(cls, name: str, verdict: Verdict, history: History) -> "Checked":
        return cls(name, verdict, [] if verdict.decided_at is None else [(name, verdict.decided_at)], history)


def prepare_check(
    scenario: Scenario, checker: object, args: Sequence[object], kwargs: Mapping[str, object]
) -> Callable[[History], Checked]:
    """The function that the arguments of `BaseCluster.check` ask for. Raises TypeError."""
    if isinstance(checker, OwnChecker):
        return lambda history: Checked.by_one(checker.function.__name__, checker(history, *args, **kwargs), history)
    if checker is None and not (args or kwargs):
        return partial(_by_promises, scenario)
    if not isinstance(checker, Checker) or type(checker) not in CHECKERS.values() or args or kwargs:
        raise TypeError(
            "check takes a built-in checker with its bounds, as in check(Convergence(within=30)), "
            "or a function with the decorator @checker"
        )
    return partial(_by_expect, scenario, expect_for(checker))


def _by_expect(scenario: Scenario, expect: Expect, history: History) -> Checked:
    others = (Expect(check=check, off=True) for check in IMPLICIT_CHECKS)
    (_, verdict), *_ = judge(replace(scenario, expects=(expect, *others)), history, promised_by_recipes).verdicts
    return Checked.by_one(expect.name, verdict, history)


def _by_promises(scenario: Scenario, history: History) -> Checked:
    # a missed goal and a failed operation have raised their exceptions already, and the test may have expected them
    expects = tuple(Expect(check=check, off=True) for check in ABOUT_STEPS)
    result = judge(replace(scenario, expects=expects), history, promised_by_recipes)
    for expect, verdict in result.verdicts:
        if result.is_failure(expect, verdict):
            return Checked(expect.name, verdict, (), history)
    reason = headline_of(result).reason
    return Checked(
        "standing promises", holds(reason) if result.as_expected else unknown(reason), result.undecided, history
    )
