"""Turns the arguments of a test's `check` into the checks of a scenario, so that `judge` can judge its cluster."""

from collections.abc import Callable, Mapping, Sequence
from functools import partial

from msgspec.structs import replace

from moot.lab.checks.checker import Checker
from moot.lab.checks.custom.loading import OwnChecker
from moot.lab.checks.judge import judge
from moot.lab.checks.registry import CHECKERS, expect_for
from moot.lab.checks.results import Result
from moot.lab.checks.selection import ABOUT_STEPS
from moot.lab.checks.verdicts import Evidence
from moot.lab.history.history import History
from moot.lab.history.records import Life, LifeEvent
from moot.lab.language.scenario import Expect, Scenario
from moot.lab.runs.recipes import checks_of_recipes, with_only


def prepare_check(
    scenario: Scenario, checker: object, args: Sequence[object], kwargs: Mapping[str, object]
) -> Callable[[History], Result]:
    """The function that the arguments of `BaseCluster.check` ask for. Raises TypeError or ConfigError."""
    loaded = {}
    if isinstance(checker, OwnChecker):
        loaded[checker.reference] = checker
        scenario = with_only(scenario, Expect(check=checker.reference, parameters=checker.bind(args, kwargs)))
    elif checker is None and not (args or kwargs):
        # a missed goal and a failed operation have raised their exceptions already, and the test may expect them
        scenario = replace(scenario, expects=tuple(Expect(check=check, off=True) for check in ABOUT_STEPS))
    elif isinstance(checker, Checker) and type(checker) in CHECKERS.values() and not (args or kwargs):
        scenario = with_only(scenario, expect_for(checker))
    else:
        raise TypeError(
            "check takes a built-in check with its parameters, as in check(Convergence(within=30)), "
            "or a function with the decorator @checker"
        )
    return partial(judge, scenario, read_recipe_checks=checks_of_recipes, loaded=loaded)


def unexpected_exits(scenario: Scenario, history: History) -> Sequence[Evidence]:
    """The exits that would fail the default check `no-unexpected-exits`."""
    if not any(life.what is LifeEvent.ENDED or life.is_unasked for life in history.of(Life)):
        return ()  # most tests need not pay for a verdict
    scenario = with_only(scenario, Expect(check="no-unexpected-exits", lenient=True))
    return [
        piece for _, verdict in judge(scenario, history, checks_of_recipes).verdicts for piece in verdict.evidence
    ]
