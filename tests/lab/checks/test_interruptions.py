"""An interrupted run keeps the failures that were final before the interruption, and gets no other verdict."""

import pytest
from msgspec.structs import replace

from moot.lab.checks.judge import judge
from moot.lab.checks.results import Result, RunOutcome
from moot.lab.history.history import History
from moot.lab.history.records import Ended, Life, LifeEvent, Value, Waited
from moot.lab.language.scenario import Expect, Scenario
from moot.lab.runs.headlines import other_checks
from moot.lab.runs.recipes import checks_of_recipes
from tests.lab.world.test_raft import led, raft
from tests.support.runs import crash, force_leave, started

QUORUM = Expect(check="quorum")
BOTH_CRASH = [crash(10, "b"), crash(10, "c")]


def judged(run: History, expect: Expect, abort_reason: str = "it was interrupted") -> Result:
    run = replace(run, records=[*run.records[:-1], Ended(run.records[-1].at, abort_reason)])
    return judge(Scenario(name="run", expects=(expect,)), run, checks_of_recipes)


@pytest.mark.parametrize(
    ("harm", "expect"),
    [
        (BOTH_CRASH, QUORUM),
        ([*BOTH_CRASH, started(11, "b")], QUORUM),
        ([force_leave(10, "c")], Expect(check="no-live-removal")),
        ([Life(10, "c", LifeEvent.ENDED, exit_code=2)], Expect(check="no-unexpected-exits")),
        ([Value(10, name, "role", "leader") for name in "abc"], Expect(check="at-most")),
    ],
)
def test_lasting_harm_fails_the_run(harm, expect: Expect) -> None:
    result = judged(raft(harm), expect)
    assert result.outcome is RunOutcome.FAILED
    assert [each for each, _ in result.verdicts] == [expect]
    assert other_checks(result) == ["not finished: it was interrupted"]


@pytest.mark.parametrize(
    ("harm", "expect"),
    [
        pytest.param([crash(10, "c")], Expect(check="detection"), id="a view can catch up"),
        pytest.param([crash(10, "a"), *led(11, "bc", "")], QUORUM, id="a leader can return"),
        pytest.param([Life(99.5, "c", LifeEvent.ENDED, exit_code=2)], QUORUM, id="CI has ended a member too"),
    ],
)
def test_other_failures_need_a_finished_run(harm, expect: Expect) -> None:
    assert judged(raft(harm), expect, abort_reason="").outcome is RunOutcome.FAILED
    result = judged(raft(harm), expect)
    assert (result.outcome, result.verdicts) == (RunOutcome.INCONCLUSIVE, ())


@pytest.mark.parametrize("expect", [replace(QUORUM, must_fail=True), replace(QUORUM, parameters={"within": 300.0})])
def test_a_loss_that_the_scenario_allows_is_no_failure(expect: Expect) -> None:
    result = judged(raft(BOTH_CRASH), expect)
    assert (result.outcome, result.verdicts) == (RunOutcome.INCONCLUSIVE, ())


def test_a_cluster_that_never_formed_is_not_judged() -> None:
    run = raft(Life(10, "c", LifeEvent.ENDED, exit_code=2))
    run.records = [each for each in run.records if not isinstance(each, Waited)]
    assert judged(run, QUORUM).outcome is RunOutcome.INCONCLUSIVE
