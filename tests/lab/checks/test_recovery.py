"""A run with an invariant goes on for 10 s after its last disturbance."""

import pytest
from msgspec.structs import replace

from moot.lab import Run, Verdict, checker, passed
from moot.lab.checks.judge import judge
from moot.lab.checks.results import Result
from moot.lab.history.capabilities import MOOT, Capabilities
from moot.lab.history.records import Record, Value
from moot.lab.language.scenario import Expect, Scenario
from moot.lab.runs.headlines import headline_of
from moot.testing import SimulatedCluster
from tests.support.runs import POLLED, crash, fault, history, pause, started, with_capabilities

ROLES = [Value(1, "a", "role", "leader"), Value(1, "b", "role", "follower"), Value(1, "c", "role", "follower")]
CUT = fault(2, 5, "cut c")
AT_MOST = Expect(check="at-most", lenient=True)


def judged(records: list[Record], expect: Expect = AT_MOST, program: Capabilities = POLLED, end: float = 6) -> Result:
    run = with_capabilities(history(ROLES, records, end=end), program)
    return judge(Scenario(name="run"), run, lambda _: [expect])


@pytest.mark.parametrize(
    ("result", "until"),
    [
        pytest.param(judged(CUT), 15, id="a heal"),
        pytest.param(judged(fault(4.9, 5, "reject c")), 15, id="a brief fault"),
        pytest.param(judged(pause(4.9, 5, "c")), 15, id="a brief pause"),
        pytest.param(judged([crash(3, "c"), started(4, "c")]), 14, id="a restart"),
        pytest.param(judged(CUT, program=replace(POLLED, time_factor=3)), 35, id="a slow program"),
        pytest.param(judged(CUT, end=15), None, id="enough time has passed"),
        pytest.param(judged([]), None, id="only the start"),
        pytest.param(judged(CUT, Expect(check="convergence")), None, id="no invariant"),
        pytest.param(judged(CUT, replace(AT_MOST, off=True)), None, id="switched off"),
        pytest.param(judged(CUT, program=MOOT), None, id="skipped"),
    ],
)
def test_an_invariant_asks_for_time_after_a_disturbance(result: Result, until: float | None) -> None:
    assert dict(result.undecided).get("recovery") == until


def test_a_history_that_ends_earlier_keeps_its_outcome_with_a_remark() -> None:
    headline = headline_of(judged(CUT))
    assert headline.outcome == "passed"
    assert "the recovery was not judged, because the run ended at 6.0s instead of 15.0s" in headline.reason
    assert "recovery" not in headline_of(judged(CUT, end=15)).reason


def test_a_check_of_the_user_sees_the_recovery() -> None:
    @checker
    def own(run: Run) -> Verdict:
        return passed("fine", end=run.end)

    with SimulatedCluster(3) as cluster:
        with cluster.fault("cut 3"):
            cluster.sleep(2)
        healed_at = cluster.now
        cluster.sleep(4)
        assert 10 <= cluster.check(own).metrics["end"] - healed_at < 11
