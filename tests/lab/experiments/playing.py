"""Plays the steps of an experiment in the simulator, either as a scenario or as a test."""

import warnings
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager, suppress
from typing import NamedTuple

import pytest

from moot.common.errors import MootError
from moot.lab.checks.results import FailFast, RunOutcome
from moot.lab.checks.verdicts import Outcome
from moot.lab.language.goals import parse_goal
from moot.lab.language.scenario import AnyStep, Scenario, Step, Wait
from moot.lab.language.selectors import parse_selector
from moot.lab.language.spec import build_spec
from moot.lab.language.syntax import parse_operation
from moot.lab.language.views import Views
from moot.lab.runs.headlines import headline_of
from moot.lab.runs.play import Player, timeout_of
from moot.lab.session.simulated import SimulatedSession
from moot.testing import CheckFailed, NotReached, SimulatedCluster
from tests.lab.experiments.experiments import Experiment, with_members
from tests.support.engine_bugs import Plant

WITHIN = 150.0
"""The time for a goal. The agents of a scenario try to reconnect only every 30 s."""


class Run(NamedTuple):
    """A run that has its verdict, but whose agents are still there. `text` is the reason or the remark."""

    outcome: RunOutcome
    text: str
    noted_views: Views | None
    """The views at the step `look`, if there was one."""
    views_after: Callable[[float], Views]
    """Lets the cluster run for so many seconds more."""


Form = Callable[[Experiment, int, int, Plant], AbstractContextManager[Run]]
"""Plays an experiment with a size, a seed and a bug."""


def _steps(experiment: Experiment, size: int) -> Iterator[tuple[str, str]]:
    """Yield the first word of each step, or `do` for a plain operation, and the rest."""
    for step in with_members(experiment.steps, size).split("; "):
        word, _, rest = step.partition(" ")
        yield (word, rest) if word in ("try", "sleep", "until", "look") else ("do", step)


def _scenario_of(experiment: Experiment, size: int) -> Scenario:
    steps: list[AnyStep] = []
    delay = 0.0
    for word, rest in _steps(experiment, size):
        if word == "sleep":
            delay += float(rest)
        elif word == "until":
            steps.append(Wait(until=parse_goal(rest), within=WITHIN, after=delay))
            delay = 0.0
        elif word != "look":
            steps.append(Step(do=(parse_operation(rest),), allow_failure=word == "try", after=delay))
            delay = 0.0
    islands = (parse_selector(with_members("HALF", size)),) if experiment.islands else ()
    cluster = build_spec(size=size, join=experiment.join, islands=islands, snapshots=experiment.snapshots)
    return Scenario(name="experiment", cluster=cluster, steps=tuple(steps), settle=delay)


@contextmanager
def as_scenario(experiment: Experiment, size: int, seed: int, plant: Plant) -> Iterator[Run]:
    scenario = _scenario_of(experiment, size)
    session = SimulatedSession(scenario.cluster, seed)
    session.start(scenario.start_within)

    def views_after(seconds: float) -> Views:
        session.sleep_until(session.now + seconds)
        return session.views()

    with pytest.MonkeyPatch.context() as patch:
        plant(patch)
        player = Player(scenario, seed, session)
        player.play()
        result = player.result(timeout_of(scenario), FailFast.ALWAYS)
        text = result.unchecked_end if result.outcome is RunOutcome.PASSED else headline_of(result).reason
        yield Run(result.outcome, text, None, views_after)
    session.end()


@contextmanager
def as_test(experiment: Experiment, size: int, seed: int, plant: Plant) -> Iterator[Run]:
    cluster = SimulatedCluster(size, seed=seed, join=experiment.join, snapshots=experiment.snapshots)
    noted_views = None

    def views_after(seconds: float) -> Views:
        cluster.sleep(seconds)
        return cluster.views()

    with (
        warnings.catch_warnings(record=True, action="always") as remarks,
        cluster,
        pytest.MonkeyPatch.context() as patch,
    ):
        plant(patch)
        try:
            for word, rest in _steps(experiment, size):
                match word:
                    case "sleep":
                        cluster.sleep(float(rest))
                    case "until":
                        cluster.until(rest)
                    case "look":
                        noted_views = cluster.views()
                    case "try":
                        with suppress(MootError):
                            cluster.do(rest)
                    case _:
                        cluster.do(rest)
            cluster.check()
        except CheckFailed as error:
            outcome = RunOutcome.FAILED if error.verdict.outcome is Outcome.FAILED else RunOutcome.INCONCLUSIVE
            text = str(error)
        except (NotReached, MootError) as error:
            outcome, text = RunOutcome.FAILED, str(error)
        else:
            outcome, text = RunOutcome.PASSED, "; ".join(str(remark.message) for remark in remarks)
        yield Run(outcome, text, noted_views, views_after)
