"""How a search counts its runs. As in Hypothesis, a run that has tested nothing does not count as passed."""

import enum
from collections import Counter
from collections.abc import Iterable

from moot.lab.checks.context import CheckContext
from moot.lab.checks.results import Result, RunOutcome
from moot.lab.checks.verdicts import Outcome


class Category(enum.StrEnum):
    PASSED = "passed"
    """All checks passed, or failed as expected."""
    FAILED = "failed"
    INCONCLUSIVE = "inconclusive"
    """A check was inconclusive, or no check applied."""
    INVALID = "invalid"
    """The run did not finish, a checker raised an exception, or an overloaded lab made the run inconclusive."""


def category_of(result: Result) -> Category:
    if result.as_expected:
        return Category.PASSED
    if result.outcome is RunOutcome.FAILED:
        return Category.FAILED
    has_error = any(verdict.outcome is Outcome.ERROR for _, verdict in result.verdicts)
    return Category.INVALID if result.error or has_error or was_overloaded(result) else Category.INCONCLUSIVE


def was_overloaded(result: Result) -> bool:
    """Whether the lab stalled or dropped packets in a run on real agents."""
    return result.history.backend == "real" and bool(CheckContext(result.history).serious_overloads)


def count_categories(categories: Iterable[Category]) -> dict[Category, int]:
    """The number of runs in each category, also if that is zero."""
    counts = Counter(categories)
    return {category: counts[category] for category in Category}


def format_categories(categories: Iterable[Category]) -> str:
    """A text such as `28 passed, 2 inconclusive`."""
    return ", ".join(f"{runs} {category}" for category, runs in count_categories(categories).items() if runs)


def is_spoiled(result: Result) -> bool:
    """Whether an overloaded run is unfinished or has an inconclusive check, even if another check has failed."""
    is_undecided = bool(result.error) or any(
        verdict.outcome is Outcome.INCONCLUSIVE for _, verdict in result.verdicts
    )
    return is_undecided and was_overloaded(result)
