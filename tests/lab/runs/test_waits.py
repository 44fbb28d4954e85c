"""How long a step waits for a goal, and how long its run may take."""

import pytest

from moot.common.errors import ConfigError
from moot.lab.checks.results import RunOutcome
from moot.lab.history.records import Waited
from moot.lab.language.goals import default_within
from moot.lab.language.scenario import Scenario, Wait
from moot.lab.runs import library
from moot.lab.runs.play import timeout_of
from moot.lab.runs.scenario_file import dump, load
from moot.lab.runs.simulated import run

ADVICE = "(set `within` to wait longer)"


def scenario(cluster: str, *steps: str) -> Scenario:
    """The scenario is written and read again, as for a report."""
    tables = ", ".join(f"{{ {step} }}" for step in steps)
    return load(dump(load(f'name = "waits"\ncluster = {{ {cluster} }}\nstep = [{tables}]')))


@pytest.mark.parametrize(
    ("members", "time_factor", "seconds"),
    [(1, 1, 60), (5, 1, 75), (100, 1, 300), (5, 0.2, 75), (3, 5, 300), (100, 5, 1500)],
)
def test_the_default_grows_with_the_size_and_with_slow_timing(members: int, time_factor: float, seconds: int) -> None:
    assert default_within(members, time_factor) == seconds


@pytest.mark.slow
@pytest.mark.parametrize("cluster", ['size = 5, profile = "wan"', "size = 10", 'size = 10, profile = "local"'])
def test_the_default_is_long_enough_for_a_member_that_is_cut_off(cluster: str) -> None:
    split = scenario(cluster, 'at = 2, do = "partition 1"', 'until = "pools 2"', 'do = "heal"', 'until = "agreed"')
    assert {run(split, seed).outcome for seed in range(3)} == {RunOutcome.PASSED}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("cluster", "within", "seconds"),
    [
        ("size = 4", "", 75),
        ('size = 2, profile = "wan"', "", 450),
        ("size = 4", ", within = 60", 60),
        ('size = 2, profile = "wan"', ", within = 450", 450),
    ],
)
def test_a_missed_goal_advises_a_limit_only_if_it_had_none(cluster: str, within: str, seconds: float) -> None:
    missing = scenario(cluster, 'do = "add 1"', f'until = "2 failed"{within}')
    result = run(missing)
    assert result.history.of(Waited)[-1].seconds == pytest.approx(seconds)
    (verdict,) = (verdict for expect, verdict in result.verdicts if expect.check == "goals-reached")
    assert {ADVICE in evidence.text for evidence in verdict.evidence} == {not within}


def test_the_default_timeout_leaves_time_for_every_wait_to_fail() -> None:
    steps = ('do = "add 2"', 'until = "2 failed"', 'until = "3 failed"', 'until = "agreed", within = "1h"')
    assert timeout_of(scenario("size = 8", *steps)) == 600 + 2 * 150 + 3600
    assert timeout_of(scenario('size = 8, program = "nomad"', *steps)) == 5 * (600 + 2 * 150) + 3600


@pytest.mark.parametrize(("program", "within"), [("nomad", 300), ("serf", None)])
def test_a_recipes_time_factor_stretches_60_s_in_a_built_in_scenario(program: str, within: float | None) -> None:
    adapted = library.for_program(library.scenario("leave-twice"), program, built_in=True)
    assert [step.within for step in adapted.steps if isinstance(step, Wait)] == [within]


@pytest.mark.parametrize(
    "step", ['do = "kill 1", at = "15m"', 'do = "cut 1", for = "15m"', 'random = ["kill"], for = "15m"']
)
def test_the_default_timeout_leaves_time_for_the_schedule(step: str) -> None:
    assert timeout_of(scenario("size = 3", step)) == 600 + 900


def test_the_limit_of_random_faults_holds_for_all_steps_together() -> None:
    half = 'random = ["kill"], for = "10000s", every = "100ms"'
    assert len(scenario("size = 3", half, half).steps) == 2
    with pytest.raises(ConfigError, match="step 3 gives more than 200000 random faults"):
        scenario("size = 3", half, half, 'random = ["kill"], for = "5s"')
