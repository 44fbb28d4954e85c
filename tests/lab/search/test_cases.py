"""What generated cases contain."""

from collections import Counter
from collections.abc import Iterator
from functools import cache

import pytest

from moot.lab.checks.review import Review
from moot.lab.language import operations as op
from moot.lab.language.errors import Unsupported
from moot.lab.language.roster import Roster
from moot.lab.language.scenario import Scenario, Step
from moot.lab.runs.outlook import ISOLATE_LEADER, Outlook
from moot.lab.runs.scenario_file import dump, load
from moot.lab.runs.simulated import run
from moot.lab.search.cases import Target, generate
from moot.lab.search.shrink import reductions
from moot.lab.world.fates import Fate, fate_of


@cache
def cases() -> list[Scenario]:
    return [generate(Target(), seed) for seed in range(200)]


def operations_of(case: Scenario) -> list[op.Operation]:
    return [step.do[0] for step in case.steps if isinstance(step, Step)]


def followed(case: Scenario, outlook: Outlook) -> Iterator[op.Operation]:
    """Yield each resolved operation, and then apply it."""
    for step in case.steps:
        assert isinstance(step, Step)
        operation = step.do[0] if "~" in str(step.do) else Roster(case.cluster).resolve(step.do[0])
        yield operation
        outlook.apply(operation)


def test_each_state_meets_each_sensible_operation_and_mistakes_are_rare() -> None:
    pairs: Counter[tuple[Fate | None, str]] = Counter()
    for case in cases():
        outlook = Outlook(case.cluster.names)
        for operation in followed(case, outlook):
            if not isinstance(operation, op.Fault | op.Heal):
                pairs[outlook.absence(op.names_in(operation)[0]), operation.verb] += 1
    down = (Fate.CRASH, Fate.LEAVE, Fate.FORCE_LEAVE, Fate.PRUNE)
    assert pairs.keys() >= {(fate, verb) for fate in down for verb in ("start", "force-leave", "prune")}
    assert 0 < pairs[None, "prune"] < pairs[Fate.CRASH, "prune"] / 2


@pytest.mark.slow
def test_cases_are_valid_files_that_end_by_undoing_their_faults() -> None:
    for seed, case in enumerate(cases()[:100]):
        assert load(dump(case)) == case == generate(Target(), seed)
        outlook = Outlook(case.cluster.names)
        assert all(map(outlook.allows, followed(case, outlook)))
        assert not outlook.ending()


@pytest.mark.slow
def test_the_outlook_predicts_the_fates_of_a_run() -> None:
    target = Target().limited_to(["kill", "leave", "force-leave", "prune"])
    for seed in range(10):
        case = generate(target, seed)
        outlook = Outlook(case.cluster.names)
        list(followed(case, outlook))
        review = Review(run(case, seed).history)
        if any(command.error for command in review.world.commands):  # an outlook assumes that each one succeeds
            continue
        for member in filter(outlook.absence, outlook.members):
            assert fate_of(review.world, review.epochs, member, review.world.end) is outlook.absence(member)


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
