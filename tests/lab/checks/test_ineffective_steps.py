"""A scenario that tested nothing does not pass, and a test gets a warning."""

import pytest
from msgspec.structs import replace

from moot.lab.checks.ineffective_steps import ineffective_step
from moot.lab.checks.judge import judge
from moot.lab.checks.results import Result, RunOutcome
from moot.lab.history.history import load
from moot.lab.history.records import FaultEnded, Waited
from moot.lab.runs import scenario_file
from moot.lab.runs.recipes import checks_of_recipes
from moot.lab.runs.simulated import run
from moot.lab.world.world import World
from moot.testing import SimulatedCluster

pytestmark = pytest.mark.slow


def play(steps: str) -> Result:
    return run(scenario_file.load(f'name = "first"\ncluster.size = 3\nstep = [{steps}]'), 1)


def complaint(result: Result) -> str:
    return next((verdict.summary for expect, verdict in result.verdicts if expect.check == "steps"), "")


@pytest.mark.parametrize(
    ("steps", "expected"),
    [
        ('{do = "partition 1"}, {until = "agreed"}', "`agreed` was met before `partition 1` could have an effect"),
        ('{do = "cut 1", for = 9, background = true}, {until = "agreed"}', "Remove `background` from step 1"),
        ('{do = ["cut 3", "kill 3"]}, {until = "3 alive"}', "before `kill 3`"),
        ('{do = "pause 3"}, {until = "3 alive"}', 'add `after = "10s"` to step 2'),
        ('{do = "loss 90%"}', "`loss 90%` was over as soon as it began"),
        ('{do = "partition 1"}, {do = "heal"}, {until = "agreed", after = 5}', '`for = "30s"` in step 1'),
        ('{do = "slow 1,2 1s", for = 0}', "`slow 1,2 1s` was over"),
        ('{do = "pause 3", for = 0}', "`pause 3` was over"),
        ('{do = "loss 1%", for = 5}, {do = "loss 1%", after = 5}', "in step 2"),
        ('{do = ["partition 1", "event x"]}, {until = "agreed"}', "before `partition 1`"),
        ('{do = ["partition 1", "partition 2"], for = 9}', "ends or replaces it"),
    ],
)
def test_a_run_that_tested_nothing_is_inconclusive(steps: str, expected: str) -> None:
    result = play(steps)
    assert result.outcome is RunOutcome.INCONCLUSIVE
    assert expected in complaint(result)
    assert complaint(judge(result.scenario, load(result.history.dump()), checks_of_recipes)) == complaint(result)


@pytest.mark.parametrize(
    "steps",
    [
        '{do = "delay 1ms", for = 5}, {until = "agreed"}',
        '{do = "delay 1ms"}, {until = "agreed", after = 5}',
        '{do = "delay 1ms"}, {until = "agreed", at = 5}',
        '{do = "delay 1ms", allow_failure = true}, {until = "agreed"}',
        '{do = "kill 3"}, {until = "agreed"}',  # not met at the first look
        '{do = "partition 3"}, {until = "pools 2"}, {do = "kill 3"}, {until = "agreed"}',  # not met before
        '{do = "delay 1ms"}, {do = "delay 0ms", after = 5}, {until = "agreed"}',
        '{do = ["pause 3", "kill 3"]}',
        '{do = "add"}, {do = "kill 3"}, {until = "4 alive"}',  # about another member
        '{do = "restart 2"}, {do = "pause 3"}, {until = "2 alive"}',
        '{do = "partition 3"}',  # the run goes on
        '{do = "delay 1ms"}, {do = "delay 2ms", after = 5, for = 5}',  # the first returns at the very end
    ],
)
def test_a_run_that_gave_its_faults_time_passes(steps: str) -> None:
    assert play(steps).outcome is RunOutcome.PASSED


def test_a_run_that_fails_gets_no_advice() -> None:
    result = play('{do = ["cut 1", "heal"]}, {until = "3 failed", within = 1}')
    assert (result.outcome, complaint(result)) == (RunOutcome.FAILED, "")


@pytest.mark.parametrize(
    ("steps", "is_empty"),
    [
        ('{do = ["cut 3", "heal"]}', True),
        ('{do = "cut 3", for = "50ms"}', False),
        ('{do = ["cut 3", "join 1 2", "heal"]}', False),
    ],
)
def test_a_real_instant_takes_some_milliseconds(steps: str, is_empty: bool) -> None:
    result = play(steps)
    records = [
        replace(each, at=each.at + 0.02) if isinstance(each, FaultEnded) else each for each in result.history.records
    ]
    history = replace(result.history, backend="real", records=records)
    assert bool(ineffective_step(result.scenario, history, World.of(history))) == is_empty


def test_a_test_is_warned_only_if_it_gives_a_fault_no_time() -> None:
    with SimulatedCluster() as cluster:
        with cluster.fault("partition 1"), pytest.warns(UserWarning, match="met before `partition 1`") as caught:
            cluster.until("agreed")
        assert [warning.filename for warning in caught] == [__file__]
        cluster.until("agreed")  # any further warning fails this test
        cluster.do("delay 1ms")
        cluster.sleep(1)
        cluster.until("agreed")


def test_a_condition_and_a_check_warn_too() -> None:
    with SimulatedCluster() as cluster:
        with cluster.fault("partition 1"), pytest.warns(UserWarning, match="the condition was met before"):
            cluster.until(bool)
        with pytest.warns(UserWarning, match="had no time to take effect"):
            cluster.check()


def test_a_step_with_at_does_not_release_the_steps_after_it() -> None:
    result = play('{do = "partition 1", for = 40}, {do = "event x", at = 1}, {until = "agreed"}')
    assert result.history.of(Waited)[-1].at > 40


@pytest.mark.parametrize(
    ("steps", "repair", "fault"),
    [
        ('{do = "slow 3 2s"}, {after = 5, do = "slow 2 off"}', "slow moot-2 off", "slow moot-3 2s"),
        ('{do = "clock 3 +1s"}, {after = 5, do = "clock 2 reset"}', "clock moot-2 reset", "clock moot-3 +1s"),
        ('{do = "cut 3"}, {until = "3 failed"}, {do = "heal loss"}', "heal loss", "cut moot-3"),
        ('{do = "pause 3"}, {until = "3 failed"}, {do = "heal"}, {until = "agreed"}', "heal", "pause moot-3"),
        ('{do = "pause 3"}, {until = "3 failed"}, {do = "resume 2"}', "resume moot-2", "pause moot-3"),
        ('{do = "cut 3"}, {until = "3 failed"}, {do = "resume 3"}', "resume moot-3", "cut moot-3"),
        (
            '{do = "pause 3"}, {after = 9, do = "resume 2"}, {after = 9, do = "clear"}',
            "resume moot-2",
            "pause moot-3",
        ),
    ],
)
def test_a_repair_that_misses_makes_a_run_inconclusive(steps: str, repair: str, fault: str) -> None:
    result = play(steps)
    assert result.outcome is RunOutcome.INCONCLUSIVE
    assert complaint(result).startswith(f"`{repair}` ended nothing, and `{fault}` went on")
    assert complaint(judge(result.scenario, load(result.history.dump()), checks_of_recipes)) == complaint(result)


@pytest.mark.parametrize(
    ("steps", "is_named"),
    [
        ('{do = "cut 3", for = 20}, {until = "agreed"}, {do = "heal"}', False),
        ('{do = "slow 2 5ms"}, {do = "pause 3", for = 20}, {after = 1, do = "resume 3"}', True),
        ('{do = "pause 3"}, {until = "3 failed"}, {do = ["heal", "slow all off"]}', True),
        ('{do = "pause 3"}, {until = "3 failed"}, {do = ["heal", "resume 3"]}, {until = "agreed"}', False),
        ('{do = "pause 3"}, {until = "3 failed"}, {do = ["resume 2", "clear"]}, {until = "agreed"}', False),
        ('{do = "delay 5ms"}, {after = 5, do = "heal partition"}, {until = "agreed"}', True),
        ('{do = "slow 3 5ms"}, {after = 5, do = "slow 2 off", allow_failure = true}', True),
    ],
)
def test_a_harmless_repair_passes(steps: str, is_named: bool) -> None:
    result = play(steps)
    assert result.outcome is RunOutcome.PASSED
    assert ("ended nothing" in result.unchecked_end) == is_named
