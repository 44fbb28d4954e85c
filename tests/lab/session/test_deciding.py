"""When a run stops waiting for its checks, and what it records if the command is suspended."""

from collections.abc import Callable
from concurrent.futures import Future
from math import inf
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from moot.lab.checks.results import FailFast, Result, RunOutcome
from moot.lab.checks.verdicts import failed
from moot.lab.history.history import History
from moot.lab.history.records import Overload
from moot.lab.interpreter.result import OperationResult
from moot.lab.language.errors import Aborted
from moot.lab.language.operations import Operation, Start
from moot.lab.language.scenario import Expect, Scenario
from moot.lab.language.syntax import parse_operation
from moot.lab.runs.headlines import headline_of, other_checks
from moot.lab.runs.play import Player
from moot.lab.session.session import LONG_WAIT, LongWait
from moot.lab.session.simulated import SimulatedSession
from tests.support.engine_bugs import no_probes
from tests.support.simulated import do, scenario_of, wait

pytestmark = pytest.mark.slow


class Disturbed(SimulatedSession):
    """A session that calls `disturb` once, at the time `at`."""

    def __init__(self, scenario: Scenario, at: float, disturb: Callable[[Disturbed], None]) -> None:
        super().__init__(scenario.cluster, 1)
        self._at = at
        self._disturb = disturb

    def _pass_time(self, until: float, pending: Future[Any] | None) -> None:
        super()._pass_time(until, pending)
        if self.now >= self._at:
            self._at = inf
            self._disturb(self)


def suspend(session: SimulatedSession) -> None:
    """Let the members run for 12 s without the session."""
    session.simulator.cluster.run_for(12)


def interrupt(_session: SimulatedSession) -> None:
    raise Aborted("the run was interrupted")


def play(
    scenario: Scenario,
    session: SimulatedSession | None = None,
    fail_fast: FailFast = FailFast.NEVER,
    on_long_wait: Callable[[LongWait], None] | None = None,
) -> Result:
    session = session or SimulatedSession(scenario.cluster, 1)
    player = Player(scenario, 1, session)
    try:
        session.start(30)
        player.play()
        return player.result(600, fail_fast, on_long_wait=on_long_wait)
    finally:
        session.end()


# a long wait


def test_a_long_wait_is_reported_once_with_the_failure_that_will_end_it(monkeypatch: pytest.MonkeyPatch) -> None:
    scenario = scenario_of(do("pause 3"), expects=(Expect(check="detection", off=True),))
    waits: list[LongWait] = []
    assert play(scenario, on_long_wait=waits.append).outcome is RunOutcome.PASSED
    assert not waits

    no_probes(monkeypatch)
    result = play(scenario, on_long_wait=waits.append)
    (long_wait,) = waits
    assert LONG_WAIT <= long_wait.waited < 2 * LONG_WAIT
    assert long_wait.waited + long_wait.remaining == pytest.approx(150, abs=1)
    violations = [(piece.at, piece.symptom) for _, verdict in result.verdicts for piece in verdict.evidence]
    assert (long_wait.problem.at, long_wait.problem.symptom) in violations


# a certain failure


@pytest.fixture
def unnoticed_pause(monkeypatch: pytest.MonkeyPatch) -> Scenario:
    """`detection` fails within `settle`, and `convergence` only after 150 s."""
    no_probes(monkeypatch)
    return scenario_of(do("pause 3"), settle=3, expects=(Expect(check="detection", parameters={"within": 1.0}),))


@pytest.mark.parametrize(
    ("fail_fast", "must_fail", "waits"),
    [
        (FailFast.ALWAYS, False, False),
        (FailFast.ALWAYS, True, True),
        (FailFast.INVARIANTS, False, True),
        (FailFast.NEVER, False, True),
    ],
)
def test_a_failure_ends_the_wait(
    unnoticed_pause: Scenario, fail_fast: FailFast, must_fail: bool, waits: bool
) -> None:
    scenario = replace(unnoticed_pause, expects=(replace(unnoticed_pause.expects[0], must_fail=must_fail),))
    result = play(scenario, fail_fast=fail_fast)
    assert result.outcome is RunOutcome.FAILED
    assert (result.history.records[-1].at > 150) == waits
    assert ("not waited for: convergence" in other_checks(result)) != waits


@pytest.mark.parametrize(("check", "stops"), [("at-most", True), ("checks.py:mine", True), ("accuracy", False)])
def test_a_search_stops_only_for_failures_that_time_cannot_rename(check: str, stops: bool) -> None:
    verdict = replace(failed("wrong"), is_final=True)
    result = Result(Scenario(name="run"), History(), ((Expect(check=check), verdict),))
    assert FailFast.INVARIANTS.applies_to(result) == stops


def test_an_interruption_keeps_a_failure_but_decides_nothing_else(unnoticed_pause: Scenario) -> None:
    assert play(unnoticed_pause, Disturbed(unnoticed_pause, 20, interrupt)).outcome is RunOutcome.FAILED
    with pytest.raises(Aborted):  # during the steps
        play(unnoticed_pause, Disturbed(unnoticed_pause, 3, interrupt))
    undecided = replace(unnoticed_pause, expects=())
    with pytest.raises(Aborted):
        play(undecided, Disturbed(undecided, 20, interrupt))


OWN_CHECKS = """
from moot.lab import checker, failed, passed

def problem(state):
    return "still alive" if state.paused and state.views["moot-1"]["moot-3"] == "alive" else None

@checker
def in_the_end(run):
    return failed("still alive") if problem(run.at(run.end)) else passed("gone")

@checker
def never(run):
    return run.never(problem)
"""


@pytest.mark.parametrize(
    ("checks", "failures", "waits"),
    [(["in_the_end"], [], True), (["never"], ["never"], False), (["in_the_end", "never"], ["never"], True)],
)
def test_failing_fast_reports_no_failure_that_time_would_withdraw(
    checks: list[str], failures: list[str], waits: bool, tmp_path: Path
) -> None:
    (tmp_path / "checks.py").write_text(OWN_CHECKS)
    expects = tuple(Expect(check=f"{tmp_path}/checks.py:{name}") for name in checks)
    result = play(scenario_of(do("pause 3"), settle=1.5, expects=expects), fail_fast=FailFast.ALWAYS)
    assert [expect.name for expect, verdict in result.verdicts if not verdict] == failures
    assert (result.history.records[-1].at > 4) == waits


# a suspended command

BLIP = scenario_of(replace(do("reject 3", lasts=2), background=False), wait("agreed", within=0.1), profile="lan")
LATE_GOAL = scenario_of(do("cut 3", "kill 3"), wait("3 failed", within=2), profile="lan", size=3)


@pytest.mark.parametrize(("scenario", "usual"), [(BLIP, "passed"), (LATE_GOAL, "failed")], ids=["fault", "goal"])
def test_a_suspension_neither_fails_nor_passes_the_members(scenario: Scenario, usual: str) -> None:
    undisturbed = play(scenario)
    assert (undisturbed.outcome, undisturbed.history.of(Overload)) == (usual, [])
    headline = headline_of(play(scenario, Disturbed(scenario, 2, suspend)))
    assert headline.outcome is RunOutcome.INCONCLUSIVE
    assert "the command was suspended or blocked for" in headline.reason
    assert "machine" not in headline.reason


def test_blocked_output_is_a_suspension_that_a_passed_run_names(monkeypatch: pytest.MonkeyPatch) -> None:
    scenario = scenario_of(do("cut 3", lasts=2))
    session = SimulatedSession(scenario.cluster, 1)
    monkeypatch.setattr(session, "_progress", lambda _at, line: suspend(session) if "heal" in line else None)
    headline = headline_of(play(scenario, session))
    assert headline.outcome is RunOutcome.PASSED
    assert "the command was suspended or blocked for 12.0s" in headline.reason


class SlowStarts(SimulatedSession):
    """A session in which `start` takes 5 s, as it does if a real program is slow to become ready."""

    def _submit(self, operation: Operation, *, allow_failure: bool, background: bool) -> Future[OperationResult]:
        if isinstance(operation, Start):
            self.sleep_until(self.now + 5)
        return super()._submit(operation, allow_failure=allow_failure, background=background)


def test_a_slow_undo_is_no_suspension_and_excuses_no_missed_goal() -> None:
    scenario = scenario_of(do("cut 3"), do("kill 3", lasts=1), wait("3 left", within=2))
    result = play(scenario, SlowStarts(scenario.cluster, 1))
    assert (result.outcome, result.history.of(Overload)) == (RunOutcome.FAILED, [])


def test_a_suspension_that_delays_no_step_excuses_nothing(unnoticed_pause: Scenario) -> None:
    for scenario in (replace(unnoticed_pause, settle=30), unnoticed_pause):  # in a long sleep, and in the final wait
        assert play(scenario, Disturbed(scenario, 10, suspend)).history.of(Overload) == []


@pytest.mark.parametrize(("undo_at", "stalls"), [(None, 0), (2.0, 1)])
def test_the_time_between_calls_is_a_stall_only_if_an_undo_was_missed(undo_at: float | None, stalls: int) -> None:
    session = SimulatedSession(scenario_of().cluster, 1)
    session.start(30)
    session.inject(parse_operation("cut 3"), undo_at=undo_at)
    suspend(session)
    session.sleep_until(session.now + 1)
    assert len(session.history().of(Overload)) == stalls
    session.end()
