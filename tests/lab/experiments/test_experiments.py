"""Correct agents pass every ordinary experiment, and broken ones do not pass one in which their bug shows.

By default, this plays a fixed part of the cases. `make explore` sets MOOT_ALL_EXPERIMENTS=1 to play all.
"""

import os
import re
from collections.abc import Iterator
from contextlib import AbstractContextManager
from typing import NamedTuple
from zlib import crc32

import pytest

from moot.lab.checks.results import RunOutcome
from moot.lab.language.views import Status, Views
from tests.lab.experiments.bugs import BUGS, Bug
from tests.lab.experiments.experiments import EXPERIMENTS, Experiment
from tests.lab.experiments.playing import Form, Run, as_scenario, as_test
from tests.support.engine_bugs import Plant

pytestmark = pytest.mark.slow
SEED = int(os.environ.get("MOOT_FIRST_SEED", "1"))
ONE_IN = 1 if os.environ.get("MOOT_ALL_EXPERIMENTS") else 10
LOOK_INTERVAL = 30.0
LOOKS = 7
"""A difference between two runs counts if it is still there after so many intervals."""


class Case(NamedTuple):
    experiment: Experiment
    size: int
    form: Form

    def __str__(self) -> str:
        plain = Experiment("")
        keys = ("join", "islands", "snapshots")
        options = [key for key in keys if getattr(self.experiment, key) != getattr(plain, key)]
        return " ".join([f"{self.experiment.steps}:", str(self.size), self.form.__name__, *options])

    def play(self, plant: Plant = lambda patch: None, goal: str = "") -> AbstractContextManager[Run]:
        steps = f"{self.experiment.steps}; until {goal}" if goal else self.experiment.steps
        return self.form(self.experiment._replace(steps=steps), self.size, SEED, plant)

    def can_show(self, bug: Bug) -> bool:
        return re.search(bug.trigger, self.experiment.steps) is not None


def all_cases() -> Iterator[Case]:
    for experiment in EXPERIMENTS:
        for size in experiment.sizes:
            if "look" not in experiment.steps:  # a scenario cannot note the views between its steps
                yield Case(experiment, size, as_scenario)
            if not experiment.islands:  # a test has no such option
                yield Case(experiment, size, as_test)


CASES = [case for case in all_cases() if crc32(str(case).encode()) % ONE_IN == 0]


class Difference(NamedTuple):
    observer: str
    member: str
    actual: Status
    expected: Status


def difference(views: Views, correct: Views) -> Difference | None:
    """An entry that is not as with correct agents, if there is one.

    Whether a process learns of a member that is gone depends on timing. That counts only if no view has the member.
    """
    for observer, view in views.items():
        for member in sorted({*view, *correct.get(observer, ())}):
            actual = view.get(member, Status.NONE)
            expected = correct.get(observer, {}).get(member, Status.NONE)
            is_in_both_runs = all(any(member in each for each in run.values()) for run in (views, correct))
            may_be_timing = is_in_both_runs and {actual, expected} in (
                {Status.NONE, Status.FAILED},
                {Status.NONE, Status.LEFT},
            )
            if actual is not expected and not may_be_timing:
                return Difference(observer, member, actual, expected)
    return None


def symptom_of(broken: Run, noted_views: Views | None, final_views: Views) -> Difference | None:
    """How a bug has shown, given the views of correct agents. None if it has not."""
    if noted_views and broken.noted_views and (found := difference(broken.noted_views, noted_views)):
        return found
    for _ in range(LOOKS):
        if not (found := difference(broken.views_after(LOOK_INTERVAL), final_views)):
            break
    return found


@pytest.mark.parametrize("case", CASES, ids=str)
def test_an_experiment_gets_the_right_verdict(case: Case) -> None:
    with case.play() as correct:
        assert correct.outcome is RunOutcome.PASSED, correct.text
        assert "no member can repair" not in correct.text or "agreed" not in case.experiment.goals
        final_views = correct.views_after(LOOK_INTERVAL)
    for goal in filter(None, case.experiment.goals.split(", ")):
        with case.play(goal=goal) as run:
            assert run.outcome is RunOutcome.PASSED, f"until {goal}: {run.text}"
    for goal in filter(None, case.experiment.split_goals.split(", ")):
        with case.play(goal=goal) as run:
            assert run.outcome is RunOutcome.PASSED or "wait for `pools" in run.text, f"until {goal}: {run.text}"
    for bug in filter(case.can_show, BUGS):
        with case.play(bug.plant) as broken:
            has_warned = broken.text not in ("", correct.text) and not bug.breaks_removal
            if broken.outcome is RunOutcome.PASSED and not has_warned:
                symptom = symptom_of(broken, correct.noted_views if bug.breaks_removal else None, final_views)
                # a remark names only the first wrong entry, which a partition can cause with correct agents too
                is_mentioned = symptom and not bug.breaks_removal and f"listed {symptom.member} as" in broken.text
                assert symptom is None or is_mentioned, f"the run passed with the bug `{bug.name}`: {symptom}"


@pytest.mark.parametrize("bug", BUGS, ids=lambda bug: bug.name)
def test_a_bug_fails_some_experiment(bug: Bug) -> None:
    """Otherwise it may not have been planted at all."""

    def fails(case: Case) -> bool:
        with case.play(bug.plant) as run:
            return run.outcome is RunOutcome.FAILED

    assert any(fails(case) for case in all_cases() if case.can_show(bug))
