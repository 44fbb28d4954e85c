"""What generated cases contain."""

from collections import Counter
from collections.abc import Iterator
from functools import cache

import pytest
from msgspec.structs import replace

from moot.lab.checks.builtin.traffic import TrafficSettles
from moot.lab.checks.context import CheckContext
from moot.lab.language import operations as op
from moot.lab.language.errors import Unsupported
from moot.lab.language.goals import parse_goal
from moot.lab.language.roster import Roster
from moot.lab.language.scenario import Expect, Scenario, Step, Wait
from moot.lab.runs.predicted_state import ISOLATE_LEADER, PredictedState
from moot.lab.runs.scenario_file import dump, load
from moot.lab.runs.simulated import run
from moot.lab.search.cases import Target, generate
from moot.lab.search.shrink import reductions
from moot.lab.world.prior_events import PriorEvent, prior_event_of


@cache
def cases() -> list[Scenario]:
    return [generate(Target(), seed) for seed in range(200)]


def operations_of(case: Scenario) -> list[op.Operation]:
    return [step.do[0] for step in case.steps if isinstance(step, Step)]


def followed(case: Scenario, predicted: PredictedState) -> Iterator[op.Operation]:
    """Yield each resolved operation, and then apply it."""
    for step in case.steps:
        assert isinstance(step, Step)
        operation = step.do[0] if "~" in str(step.do) else Roster(case.cluster).resolve(step.do[0])
        yield operation
        predicted.apply(operation)


def test_each_state_meets_each_sensible_operation_and_mistakes_are_rare() -> None:
    pairs: Counter[tuple[PriorEvent | None, str]] = Counter()
    for case in cases():
        predicted = PredictedState(case.cluster.names)
        for operation in followed(case, predicted):
            if not isinstance(operation, op.Fault | op.Heal):
                pairs[predicted.absence(op.names_in(operation)[0]), operation.verb] += 1
    down = (PriorEvent.CRASH, PriorEvent.LEAVE, PriorEvent.FORCE_LEAVE, PriorEvent.PRUNE)
    assert pairs.keys() >= {(prior_event, verb) for prior_event in down for verb in ("start", "force-leave", "prune")}
    assert 0 < pairs[None, "prune"] < pairs[PriorEvent.CRASH, "prune"] / 2


@pytest.mark.slow
def test_cases_are_valid_files_that_end_by_undoing_their_faults() -> None:
    for seed, case in enumerate(cases()[:100]):
        assert load(dump(case)) == case == generate(Target(), seed)
        predicted = PredictedState(case.cluster.names)
        assert all(map(predicted.allows, followed(case, predicted)))
        assert not predicted.ending()


@pytest.mark.slow
def test_the_predicted_state_matches_the_prior_events_of_a_run() -> None:
    target = Target().limited_to(["kill", "leave", "force-leave", "prune"])
    for seed in range(10):
        case = generate(target, seed)
        predicted = PredictedState(case.cluster.names)
        list(followed(case, predicted))
        context = CheckContext(run(case, seed).history)
        if any(command.error for command in context.world.commands):  # a prediction assumes that each one succeeds
            continue
        for member in filter(predicted.absence, predicted.members):
            assert prior_event_of(context.world, context.epochs, member, context.world.end) is predicted.absence(
                member
            )


def test_the_leader_is_often_isolated_and_shrinking_still_heals_the_network() -> None:
    drawn = (generate(Target(has_leader=True), seed) for seed in range(50))
    failovers = [case for case in drawn if ISOLATE_LEADER in operations_of(case)]
    assert len(failovers) >= 10
    smaller = [operations_of(case) for case in reductions(failovers[0], thorough=False)]
    isolating = [operations for operations in smaller if ISOLATE_LEADER in operations]
    assert isolating
    assert all(any(isinstance(each, op.Heal) for each in operations) for operations in isolating)


def test_the_leader_is_often_judged_although_the_program_lists_members() -> None:
    drawn = [generate(Target(has_leader=True), seed) for seed in range(100)]
    assert sum(any(expect.check == "same-value" for expect in case.expects) for case in drawn) >= 15


def test_kinds_and_sizes_can_be_limited() -> None:
    target = Target(sizes=[3, 5]).limited_to(["kill", "loss"])
    drawn = [generate(target, seed) for seed in range(20)]
    assert {case.cluster.size for case in drawn} == {3, 5}
    verbs = {operation.verb for case in drawn for operation in operations_of(case)}
    assert verbs == {"kill", "start", "loss", "heal"}
    with pytest.raises(Unsupported, match="cannot draw `prune`; choose from kill, loss"):
        target.limited_to(["prune"])


@pytest.mark.parametrize("factor", [1, 5])
def test_a_short_case_differs_from_the_long_one_only_in_its_waits(factor: float) -> None:
    target = Target(time_factor=factor, has_leader=True)
    shortened = []
    for seed in range(1, 19):
        long, case = generate(target, seed), generate(replace(target, has_short_cases=True), seed)
        if case == long:
            continue
        shortened.append(seed)
        assert (operations_of(case), case.expects) == (operations_of(long), long.expects)
        assert case.least_seconds < long.least_seconds / 2
        assert case.steps[0].after > TrafficSettles().with_time_factor(factor).window
        for step, original in zip(case.steps, long.steps, strict=True):
            assert factor <= step.after <= 12 * factor if original.after else step.after == 0
    assert shortened == [*range(1, 14), 15, 17]


def at_least(**parameters: object) -> Expect:
    return Expect(check="at-least", parameters=parameters)


def test_every_tenth_case_kills_a_holder_for_good_and_the_others_stay_as_they_are() -> None:
    plain = Target("etcd", has_leader=True, time_factor=2.0)
    checks = (Expect(check="at-most"), at_least(name="state", equals="up"), replace(at_least(), off=True))
    target = replace(plain, recipe_checks=checks)
    assert [seed for seed in range(25) if generate(target, seed) != generate(plain, seed)] == [2, 12, 22]
    case = generate(target, 12)
    assert case.steps == (
        Wait(until=parse_goal("any state=up"), within=120.0),
        Step(do=(op.Kill(("state=up:1",)),), after=24.0, allow_failure=True),
    )
    assert not case.expects
    assert load(dump(case)) == case


@pytest.mark.parametrize(
    ("checks", "kinds"),
    [
        ([at_least()], ("pause", "cut")),
        ([at_least(min_members=2)], ("kill",)),
        ([at_least(), at_least(equals="standby")], ("kill",)),
        ([replace(at_least(), off=True)], ("kill",)),
        ([at_least(equals="Mode: leader")], ("kill",)),
        ([Expect(check="/checks.py:mine")], ("kill",)),
    ],
)
def test_a_takeover_needs_kill_and_one_role_with_one_holder(checks: list[Expect], kinds: tuple[str, ...]) -> None:
    plain = Target("etcd", kinds=kinds)
    assert generate(replace(plain, recipe_checks=tuple(checks)), 2) == generate(plain, 2)
