"""Judges a test's cluster as if a scenario had run on it, and reduces the result to one verdict."""

from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import NamedTuple

from msgspec.structs import replace

from moot.lab.checks.checker import Checker
from moot.lab.checks.custom.loading import Loaded, OwnChecker
from moot.lab.checks.judge import judge
from moot.lab.checks.registry import CHECKERS, expect_for
from moot.lab.checks.results import Result
from moot.lab.checks.selection import ABOUT_STEPS, IMPLICIT_CHECKS
from moot.lab.checks.verdicts import Evidence, Verdict, inconclusive, passed
from moot.lab.history.history import History
from moot.lab.history.records import Life, LifeEvent
from moot.lab.language.scenario import Expect, Scenario
from moot.lab.runs.headlines import headline_of
from moot.lab.runs.recipes import checks_of_recipes


class Checked(NamedTuple):
    """The decisive verdict, and the check that gave it. `undecided` is as in `Result`."""

    expect: Expect
    verdict: Verdict
    undecided: Sequence[tuple[str, float]]
    result: Result


def prepare_check(
    scenario: Scenario, checker: object, args: Sequence[object], kwargs: Mapping[str, object]
) -> Callable[[History], Checked]:
    """The function that the arguments of `BaseCluster.check` ask for. Raises TypeError or ConfigError."""
    if isinstance(checker, OwnChecker):
        expect = Expect(check=checker.reference, parameters=checker.bind(args, kwargs))
        return partial(_by_expect, scenario, expect, {expect.check: checker})
    if checker is None and not (args or kwargs):
        return partial(_by_default_checks, scenario)
    if not isinstance(checker, Checker) or type(checker) not in CHECKERS.values() or args or kwargs:
        raise TypeError(
            "check takes a built-in check with its parameters, as in check(Convergence(within=30)), "
            "or a function with the decorator @checker"
        )
    return partial(_by_expect, scenario, expect_for(checker), {})


def unexpected_exits(scenario: Scenario, history: History) -> Sequence[Evidence]:
    """The exits that would fail the default check `no-unexpected-exits`."""
    if not any(life.what is LifeEvent.ENDED or life.is_unasked for life in history.of(Life)):
        return ()  # most tests need not pay for a verdict
    expect = Expect(check="no-unexpected-exits", lenient=True)
    result = _judge_only(scenario, expect, {}, history)
    return [piece for _, verdict in result.verdicts for piece in verdict.evidence]


def _judge_only(scenario: Scenario, expect: Expect, loaded: Loaded, history: History) -> Result:
    others = (Expect(check=check, off=True) for check in IMPLICIT_CHECKS)
    result = judge(replace(scenario, expects=(expect, *others)), history, checks_of_recipes, loaded=loaded)
    return replace(
        result, verdicts=tuple(pair for pair in result.verdicts if pair[0] is expect or pair[0].check == "history")
    )


def _by_expect(scenario: Scenario, expect: Expect, loaded: Loaded, history: History) -> Checked:
    result = _judge_only(scenario, expect, loaded, history)
    ((_, verdict),) = result.verdicts
    undecided = [] if verdict.decided_at is None else [(expect.name, verdict.decided_at)]
    return Checked(expect, verdict, undecided, result)


def _by_default_checks(scenario: Scenario, history: History) -> Checked:
    # a missed goal and a failed operation have raised their exceptions already, and the test may have expected them
    expects = tuple(Expect(check=check, off=True) for check in ABOUT_STEPS)
    result = judge(replace(scenario, expects=expects), history, checks_of_recipes)
    for expect, verdict in result.verdicts:
        if result.is_failure(expect, verdict):
            return Checked(expect, verdict, (), result)
    reason = headline_of(result).reason
    verdict = passed(reason) if result.as_expected else inconclusive(reason)
    return Checked(Expect(check="default checks"), verdict, result.undecided, result)
