"""Three properties of the judge, which no exemption may break. `make explore` tries many more cases."""

import os
from collections.abc import Iterator
from random import Random
from typing import NamedTuple

import pytest
from msgspec.structs import replace

from moot.lab.checks.judge import judge
from moot.lab.checks.registry import checker_for
from moot.lab.checks.results import Result, RunOutcome
from moot.lab.checks.verdicts import Outcome
from moot.lab.history.history import History
from moot.lab.history.records import Command, Ended, Record, Seen
from moot.lab.language.operations import ForceLeave
from moot.lab.language.scenario import Expect, Scenario
from moot.lab.language.views import Status
from moot.lab.runs.recipes import checks_of_recipes
from moot.lab.world.world import World
from tests.support.lies import CALM, Lie, calm_run, faulty_run, lasting_lies, with_lasting_silence, with_records
from tests.support.runs import fault, pause
from tests.support.same_run import polled

pytestmark = pytest.mark.slow
FIRST_SEED = int(os.environ.get("MOOT_FIRST_SEED", "1"))
CASES = int(os.environ.get("MOOT_CASES", "8"))
LIES_COMPARED = 2
"""With how many of a case's lies the second and the third property are tried."""


class Case(NamedTuple):
    scenario: Scenario
    history: History
    lies: list[Lie]

    def some_failed_runs(self) -> list[History]:
        """Their lies begin after the pool has formed."""
        formed_at = World.of(self.history).ready_at
        later = [lie for lie in self.lies if lie.since > formed_at]
        lies = Random(self.history.seed).sample(later, min(LIES_COMPARED, len(later)))
        return [lie.planted_in(self.history) for lie in lies]


@pytest.fixture(scope="module", params=range(FIRST_SEED, FIRST_SEED + CASES))
def case(request: pytest.FixtureRequest) -> Case:
    scenario, history = calm_run(request.param)
    return Case(scenario, history, lasting_lies(history, Random(request.param)))


def test_the_cases_allow_every_kind_of_lie() -> None:
    missing = {"running", "paused", "down", "dead", "left", "forced", "pruned"}
    for seed in range(1, 100):
        missing -= {lie.kind.split()[0] for lie in lasting_lies(calm_run(seed)[1], Random(seed))}
        if not missing:
            break
    assert not missing


def test_a_lasting_lie_is_caught(case: Case) -> None:
    outcomes = {
        str(lie): judge(case.scenario, lie.planted_in(case.history), checks_of_recipes).outcome for lie in case.lies
    }
    assert [lie for lie, outcome in outcomes.items() if outcome is not RunOutcome.FAILED] == []


@pytest.mark.parametrize("seed", range(FIRST_SEED, FIRST_SEED + CASES))
def test_a_lie_during_a_fault_is_caught(seed: int) -> None:
    scenario, history, lies = faulty_run(seed)
    for lie in lies:
        assert failed_checks(judge(scenario, lie.planted_in(history), checks_of_recipes)), str(lie)


def test_a_lasting_silence_is_caught(case: Case) -> None:
    silent = with_lasting_silence(polled(case.history), Random(case.history.seed))
    assert "responsiveness" in [each.check for each in failed_checks(judge(case.scenario, silent, checks_of_recipes))]


def unrelated_operations(at: float, world: World) -> Iterator[list[Record]]:
    """Operations that are over within two seconds, and leave the views as they were."""
    first, *others = (each.agent for each in world.processes if each.covers(at) and not each.is_paused(at))
    yield fault(at, at + 2, f"cut {first}")
    yield fault(at, at + 2, "loss 20%")
    if others:
        yield [record for agent in others for record in pause(at, at + 2, agent)]
        entries = [world.claims.at(first, agent, at) for agent in others]
        yield [record for entry in entries if entry.status is Status.ALIVE for record in refuted_removal(at, entry)]


def refuted_removal(at: float, entry: Seen) -> list[Record]:
    request = Command(at, ForceLeave((entry.subject,), by=(entry.observer,)))
    return [request, replace(entry, at=at + 0.1, status=Status.LEAVING), replace(entry, at=at + 1)]


def with_idle_time(history: History) -> History:
    """A copy in which nothing happens for a long time after the pool has formed, and again at the end."""
    formed_at = World.of(history).ready_at
    *records, end = (each if each.at <= formed_at else replace(each, at=each.at + CALM) for each in history.records)
    return replace(history, records=[*records, Ended(end.at + CALM)])


def violations(result: Result, until: float) -> set[tuple[str, float, object]]:
    assert all(verdict.outcome is not Outcome.ERROR for _, verdict in result.verdicts)
    pieces = ((expect, piece) for expect, verdict in result.verdicts for piece in verdict.evidence)
    return {(expect.check, round(piece.at, 3), piece.symptom) for expect, piece in pieces if piece.at < until}


def test_an_unrelated_operation_changes_no_verdict_about_another_time(case: Case) -> None:
    for history in map(with_idle_time, [case.history, *case.some_failed_runs()]):
        world = World.of(history)
        early, late = world.ready_at + 20, world.end - 20
        expected = violations(judge(case.scenario, history, checks_of_recipes), until=late)
        for records in (*unrelated_operations(early, world), *unrelated_operations(late, world)):
            assert (
                violations(judge(case.scenario, with_records(history, records), checks_of_recipes), until=late)
                == expected
            ), records


def stricter(expect: Expect) -> Iterator[Expect]:
    parameters: list[dict[str, object]] = [
        {name: share * seconds} for name, seconds in checker_for(expect).durations().items() for share in (1, 0.1)
    ]
    if expect.check == "accuracy":
        parameters += [{"max_false_suspicions": 0}, {"max_per_view": 0}, {"direct_only": True}]
    if expect.check == "convergence":
        parameters.append({"same_status": True})
    return (replace(expect, parameters=each, lenient=lenient) for each in parameters for lenient in (False, True))


def test_a_stricter_limit_never_passes_a_failed_run(case: Case) -> None:
    for failed in case.some_failed_runs():
        for history in (failed, polled(failed)):  # not every limit applies to a polled program
            for expect in failed_checks(judge(case.scenario, history, checks_of_recipes)):
                for strict in stricter(expect):
                    result = judge(replace(case.scenario, expects=(strict,)), history, checks_of_recipes)
                    assert expect.check in [each.check for each in failed_checks(result)], strict


def failed_checks(result: Result) -> list[Expect]:
    return [expect for expect, verdict in result.verdicts if verdict.outcome is Outcome.FAILED]
