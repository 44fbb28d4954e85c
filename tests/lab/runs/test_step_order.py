"""A step without a time of its own waits for the effect of the one before it, unless it is meant to interfere."""

from typing import Any

import pytest

from moot.lab.checks.results import Result, RunOutcome
from moot.lab.history.records import Command
from moot.lab.language.scenario import Scenario
from moot.lab.runs.headlines import other_checks
from moot.lab.runs.scenario_file import load
from moot.lab.runs.simulated import run
from moot.lab.runs.step_order import Effect, effects_of


def scenario(*steps: str, cluster: str = "size = 5") -> Scenario:
    """A step is an operation, or the content of a table."""
    tables = (f"{{ {step} }}" if "=" in step.partition(" ")[0] else f'{{ do = "{step}" }}' for step in steps)
    return load(f'name = "s"\ncluster = {{ {cluster} }}\nstep = [{", ".join(tables)}]')


def played(*steps: str, **more: Any) -> Result:
    return run(scenario(*steps, **more), 1)


@pytest.mark.parametrize(
    ("steps", "effect"),
    [
        (["add", "kill 1"], Effect.NOW),
        (["add", "heal"], Effect.NOW),
        (["leave 3", 'until="agreed"', "event x"], Effect.NOW),
        (["leave 3", "partition 1,2 4,5"], Effect.NOW),
        (["leave 3", "loss 5%"], Effect.NOW),
        (['do="leave 3", at="1s"', "event x"], Effect.NOW),
        (["join 2 1", "heal"], Effect.ALWAYS),
        (["leave 3", 'until="3 left", within="1s"', "start 3"], Effect.AFTER_GOALS),
        (["leave 3"], Effect.NEVER),
        (["leave 3", "kill moot-3"], Effect.NEVER),
        (["leave 2-3", "cut moot-3"], Effect.NEVER),
        (["leave 3", "slow 3 1s"], Effect.NEVER),
        (["event x", "slow 3 off"], Effect.NEVER),
        (["event x", "resume 3"], Effect.NEVER),
        (['do="join 2 1", at="1s"', "heal"], Effect.NEVER),
        (['do="add", background=true', "kill 1"], Effect.NEVER),
        (['do="add", allow_failure=true', "kill 1"], Effect.NEVER),
        (["add", 'do="kill 1", after="1s"'], Effect.NEVER),
        (["add", 'do="kill 1", at="60s"'], Effect.NEVER),
    ],
)
def test_whether_the_first_step_waits(steps: list[str], effect: Effect) -> None:
    assert effects_of(scenario(*steps).steps, [f"moot-{number}" for number in range(1, 7)])[0] is effect


@pytest.mark.parametrize(
    "steps",
    [
        ["kill 3", 'until="3 failed"', "add", "force-leave 3 by 4", 'until="3 left"'],
        ["key install b by 1", "key use b by 2", "key remove a by 3"],
        ["key install b by 1", 'until="agreed", within="5s"', "key use b by 2"],
        ["key install b by 1", "key use b by 2", "key remove a by 3", 'do="kill 3", at="5s"'],
        ["kill 3", 'until="3 failed"', "add", "force-leave 3 by 4", 'until="3 left"', 'do="event x", at="60s"'],
    ],
)
def test_no_step_overtakes_the_one_before_it(steps: list[str]) -> None:
    assert played(*steps, cluster='size = 3, keys = ["a"]').outcome is RunOutcome.PASSED


def test_a_start_that_cannot_join_waits_briefly_and_does_not_fail() -> None:
    _, add, heal = played("loss 99%", "add", "heal", cluster="size = 3").history.of(Command)
    assert (add.error, round(heal.began - add.at)) == ("", 3)


@pytest.mark.parametrize(
    "steps",
    [
        ["leave 3", "event x"],
        ["leave 3", "event x", 'do="loss 1%", for="500ms"'],
        ["loss 99%", "restart 3", "event x"],
        ["loss 99%", 'do=["restart 3", "event x"]'],
    ],
)
def test_no_wait_delays_a_step_that_has_a_time(steps: list[str]) -> None:
    commands = played("event first", *steps, 'do="pause 1", at="700ms"').history.of(Command)
    paused = next(command for command in commands if command.operation.verb == "pause")
    assert round(paused.began - commands[0].began, 1) == 0.7


def test_a_later_operation_does_not_widen_the_limit_of_a_goal() -> None:
    slow = 'size = 5, settings = { gossip_interval = "1s" }'
    assert played("leave 3", 'until="3 left", within="1s"', "start 3", cluster=slow).outcome is RunOutcome.FAILED


@pytest.mark.parametrize(
    ("steps", "is_advised"),
    [
        (["leave 3", "event x by 3"], True),
        (["leave 3", "leave 4", 'do="kill 3", after="200ms"'], True),
        (["leave 3", 'until="3 left", within="10s"', "event x by 3"], True),
        (["leave 3", "event x", 'do="kill 3", after="5s"'], False),
        (["restart 4", "start 4"], False),
        (["event x", "partition 1,2", 'until="agreed"', "heal"], False),
    ],
)
def test_only_a_step_that_fails_because_of_a_wait_gets_advice(steps: list[str], is_advised: bool) -> None:
    result = played(*steps)
    assert result.outcome is not RunOutcome.PASSED
    assert any("background = true" in line for line in other_checks(result)) == is_advised


@pytest.mark.parametrize(
    ("partition", "is_reached"), [("partition 1,2 3,4 5,6", True), ("partition 1,2", False), ("cut 1", False)]
)
def test_only_with_three_sides_the_informed_one_is_enough_for_left(partition: str, is_reached: bool) -> None:
    steps = "kill 7", 'until="7 failed"', partition, "force-leave 7 by 1", 'until="7 left", within="60s"'
    verdicts = {expect.check: verdict for expect, verdict in played(*steps, cluster="size = 7").verdicts}
    assert bool(verdicts["goals-reached"]) == is_reached


@pytest.mark.parametrize(("following", "wait"), [("event x", 3), ('do="event x", at="1.1s"', 0)])
def test_the_start_that_undoes_a_kill_is_awaited_like_any_other(following: str, wait: int) -> None:
    commands = played("loss 99%", 'do="kill 3", for="1s"', following, cluster="size = 3").history.of(Command)
    began = {command.operation.verb: command.began for command in commands}
    assert round(began["event"] - began["start"]) == wait
