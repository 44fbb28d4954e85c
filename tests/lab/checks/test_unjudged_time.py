"""Time that was not judged is no pass."""

import pytest
from msgspec.structs import replace

from moot.gossip.swim import member_state
from moot.lab.checks.judge import judge
from moot.lab.checks.results import Result, RunOutcome
from moot.lab.history.history import History
from moot.lab.language.scenario import Expect
from moot.lab.runs.headlines import headline_of
from moot.lab.runs.scenario_file import load
from moot.lab.runs.simulated import run
from tests.support.runs import crash, history, outcome, pause, saw
from tests.support.simulated import do, scenario_of

pytestmark = pytest.mark.slow


def judged(recorded: History, *expects: Expect) -> Result:
    return judge(scenario_of(expects=expects), recorded, lambda _: ())


def test_a_view_that_is_wrong_for_most_of_a_default_limit_is_inconclusive() -> None:
    unnoticed = history(pause(10, 50, "c"))
    headline = headline_of(judged(unnoticed))
    assert headline.outcome is RunOutcome.INCONCLUSIVE
    assert "after the resume of c. Delay that by 7s" in headline.reason
    own_limit = Expect(check="detection", parameters={"within": 45.0}, lenient=True)
    assert judged(unnoticed, own_limit).outcome is RunOutcome.PASSED


def test_a_pass_says_how_long_an_unnoticed_outage_must_last() -> None:
    headline = headline_of(judged(history(pause(10, 35, "c"))))
    assert headline.outcome is RunOutcome.PASSED
    assert "`detection` was not judged, because no outage was undisturbed for more than 25s" in headline.reason
    assert "one must last 46s" in headline.reason
    assert judged(history(pause(10, 56, "c"))).outcome is RunOutcome.FAILED


@pytest.mark.parametrize("cut", ["cut 1>2 udp", "cut 1 udp", "cut 3>4 tcp"])
def test_a_partial_cut_excuses_only_a_side_that_has_lost_udp(monkeypatch: pytest.MonkeyPatch, cut: str) -> None:
    monkeypatch.setattr(member_state, "suspicion_timeout", lambda *_: 1e6)
    steps = replace(do("partition 1,2", lasts=80.0), background=True), do(cut, after=5.0, lasts=1.0)
    verdicts = {expect.check: verdict for expect, verdict in run(scenario_of(*steps, size=5), 1).verdicts}
    assert verdicts["detection"].outcome == "failed"


def test_a_run_goes_on_after_a_lost_member_was_listed_as_gone() -> None:
    gone = [saw(15, observer, "c", "failed") for observer in "ab"]
    assert dict(judged(history(crash(10, "c"), gone, end=16)).undecided) == {"recovery": 25}


def test_the_history_of_a_scenario_needs_its_last_record() -> None:
    whole = history()
    cut = replace(whole, records=whole.records[:-1])
    assert "cut off" in judged(cut).error
    assert judged(replace(cut, scenario="")).error == ""  # as saved from a cluster


@pytest.mark.parametrize("fault", ["pause 3", "cut 3", "partition 1,2"])
@pytest.mark.parametrize(("timeout", "expected"), [(None, RunOutcome.PASSED), (0.0, RunOutcome.FAILED)])
def test_silence_does_not_excuse_a_failure_without_time_for_a_refutation(
    monkeypatch: pytest.MonkeyPatch, fault: str, timeout: float | None, expected: RunOutcome
) -> None:
    if timeout is not None:
        monkeypatch.setattr(member_state, "suspicion_timeout", lambda *_: timeout)
    assert run(scenario_of(do(fault, lasts=2.5), size=5, settle=5.0), 1).outcome is expected


@pytest.mark.parametrize("fault", ["cut all>3", "loss 100% all>3"])
def test_a_reject_excuses_a_quick_failure_behind_an_older_cut(fault: str) -> None:
    steps = do(fault), do("reject all>3", after=0.1, lasts=20.0), do("heal")
    assert run(scenario_of(*steps, size=5), 1).outcome is RunOutcome.PASSED


def test_a_member_that_is_listed_again_while_it_is_suspected_had_time_to_refute() -> None:
    lossy = load('name = "s"\nstep = [{ do = "loss 90% 4", for = "60s" }, { until = "agreed" }]')
    assert run(lossy, 12).outcome is RunOutcome.PASSED


@pytest.mark.parametrize(("timeout", "expected"), [(None, "passed"), (1e6, "failed")])
def test_the_time_to_notice_a_partition_starts_again_after_a_loss_of_udp(
    monkeypatch: pytest.MonkeyPatch, timeout: float | None, expected: str
) -> None:
    if timeout is not None:
        monkeypatch.setattr(member_state, "suspicion_timeout", lambda *_: timeout)
    steps = replace(do("partition 4,5", lasts=90.0), background=True), do("cut 1 udp", after=5.0, lasts=2.0)
    verdicts = {expect.check: verdict for expect, verdict in run(scenario_of(*steps, size=5), 1).verdicts}
    assert verdicts["detection"].outcome == expected


@pytest.mark.parametrize(("size", "expected"), [(3, "failed"), (70, "passed")])
def test_the_default_of_convergence_grows_with_the_interval_of_push_pulls(size: int, expected: str) -> None:
    names = [f"m{number}" for number in range(size)]
    late = history(saw(10, "m0", "m1", "failed"), saw(170, "m0", "m1", "alive"), names=names, end=400)
    verdicts = {expect.check: verdict for expect, verdict in judged(late).verdicts}
    assert verdicts["convergence"].outcome == expected
    assert outcome(late, "convergence", within=150) == "failed"
