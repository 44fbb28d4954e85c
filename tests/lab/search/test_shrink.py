"""Shrinking and varying scenarios: the smallest one that still fails in the same way; members renumbered."""

from collections.abc import Callable

import pytest
from msgspec.structs import replace

from moot.lab.checks.results import Trial
from moot.lab.checks.verdicts import Evidence
from moot.lab.history.records import Command
from moot.lab.history.symptoms import Claim, Symptom, Truth
from moot.lab.language.goals import format_goal
from moot.lab.language.scenario import Expect, RandomFaults, Scenario, Step, Wait
from moot.lab.language.selectors import numbered
from moot.lab.language.spec import build_spec
from moot.lab.language.syntax import format_operation, parse_operation
from moot.lab.runs import library
from moot.lab.runs.nemesis import expand_random_steps
from moot.lab.runs.scenario_file import dump, load
from moot.lab.runs.simulated import run, run_trial
from moot.lab.search.failures import Failure, failures_of
from moot.lab.search.findings import Example
from moot.lab.search.shrink import guesses, reductions
from moot.lab.search.timeline import timeline_of
from moot.lab.search.variations import randomize, renumber
from tests.support.runs import history
from tests.support.simulated import do, scenario_of, wait


def steps(*operations: str) -> tuple[Step, ...]:
    return tuple(map(do, operations))


def operations_of(scenario: Scenario) -> list[str]:
    return [format_operation(operation) for step in scenario.steps if isinstance(step, Step) for operation in step.do]


def smallest(trial: Trial, fails: Callable[[Trial], bool]) -> Scenario:
    """Follow the first reduction that still fails, until there is none."""
    candidates = (Trial(smaller, trial.seed) for smaller in reductions(trial.scenario, thorough=True))
    found = next(filter(fails, candidates), None)
    return trial.scenario if found is None else smallest(found, fails)


def test_only_the_operations_that_are_needed_remain() -> None:
    def fails(trial: Trial) -> bool:
        return {"loss 10%", "heal"} <= set(operations_of(trial.scenario)) and trial.scenario.cluster.size >= 2

    many = steps("kill 3", "loss 10%", "pause 2", "partition 1,2 3-5", "resume 2", "slow 1 300ms", "heal", "clear")
    found = smallest(Trial(Scenario(name="many", settle=20.0, steps=many), 7), fails)
    assert operations_of(found) == ["loss 10%", "heal"]
    assert (found.cluster.size, found.settle) == (2, 0.0)
    assert [step.after for step in found.steps] == [0.0, 0.0]


@pytest.mark.parametrize(
    ("selector", "renumbered"),
    [
        ("3", "2"),
        ("1-5", "1-4"),
        ("2", ""),
        ("2,4", "3"),
        ("all", "all"),
        ("!2,!*~*", "!*~*"),
        ("!2", "all"),
        ("3,!leader", "2,!leader"),
        ("2,!leader", ""),
        ("ghost", "ghost"),
        ("moot-5", "4"),
        ("moot-3~2", "moot-2~2"),
        ("moot-2~2", ""),
        ("1,moot-4~3", "1,moot-3~3"),
        ("moot-9~2", "moot-9~2"),
    ],
)
def test_selectors_follow_members_that_are_renumbered(selector: str, renumbered: str) -> None:
    scenario = scenario_of(do("clone 2-4", "clone 4"), do(f"kill {selector}"), size=5)
    kills = operations_of(renumber(scenario, {1: 1, 3: 2, 4: 3, 5: 4}))[2:]
    assert kills == ([f"kill {renumbered}"] if renumbered else [])


def test_consecutive_numbers_become_ranges() -> None:
    assert numbered([1, 2, 3, 5, 7, 8]) == ("1-3", "5", "7-8")


def test_added_members_stay_after_the_others_and_keep_the_step_that_adds_them() -> None:
    def fails(trial: Trial) -> bool:
        return f"kill {trial.scenario.cluster.size + 1}" in operations_of(trial.scenario)

    found = smallest(Trial(scenario_of(do("add 1"), do("kill 5"), size=4), 1), fails)
    assert operations_of(found) == ["add 1", "kill 2"]


@pytest.mark.slow
def test_a_failed_wait_keeps_the_operations_that_its_goal_depends_on() -> None:
    def fails(trial: Trial) -> bool:
        return any(before.is_like(other) for other in failures_of(run_trial(trial)))

    scenario = scenario_of(do("event x", "kill 3"), wait("3 left", within=10.0))
    (before,) = failures_of(run(scenario, 1))
    assert operations_of(smallest(Trial(scenario, 1), fails)) == ["kill 1"]


def test_clones_are_renumbered_with_their_members() -> None:
    clones = scenario_of(do("clone 3 via 1", "kill moot-3~2"), expects=(Expect(check="operations-succeed"),))
    for seed in range(4):
        assert failures_of(run(randomize(clones, seed), seed)) == []


def test_operations_on_removed_members_are_removed() -> None:
    acts = steps(
        "kill 2", "cut 2>1", "cut 1<>3 tcp", "join 2 1", "prune 3 by 2", "start 3 via 2", "event deploy by 1"
    )
    scenario = Scenario(name="less", steps=(*acts, wait("2 failed"), wait("agreed")))
    fewer = renumber(scenario, {1: 1, 3: 2})
    assert operations_of(fewer) == ["cut 1<>2 tcp", "prune 2", "start 2", "event deploy by 1"]
    assert [format_goal(step.until) for step in fewer.steps if isinstance(step, Wait)] == ["agreed"]


@pytest.mark.slow
def test_a_drawn_scenario_can_be_written_and_gives_the_same_run() -> None:
    many = Scenario(
        name="many", cluster=build_spec(size=2000), steps=(RandomFaults(faults=("partition",), lasts=20.0),)
    )
    assert load(dump(expand_random_steps(many, 1))).steps == expand_random_steps(many, 1).steps
    expects = (Expect(check="operations-succeed"),)
    # a member that is down cannot be killed again, which is not a finding
    chance = RandomFaults(faults=("kill",), lasts=20.0, after=1.0)
    scenario = Scenario(name="dead", steps=(do("kill 1-4", lasts=30.0), chance), expects=expects)
    written = load(dump(expand_random_steps(scenario, 1)))
    assert run(scenario, 1).digest == run(written, 1).digest
    assert failures_of(run(written, 1)) == []


def test_a_seed_always_gives_the_same_variation() -> None:
    scenario = library.scenario("zombie-after-prune")
    found = [randomize(scenario, seed) for seed in (1, 1, 2)]
    assert found[0] == found[1] != found[2]
    for variant in found:
        assert load(dump(variant)) == variant


def variations_of(text: str) -> set[tuple[str, ...]]:
    """The operations and goals that twenty seeds make of a scenario."""
    varied = [randomize(load(f'name = "x"\n{text}'), seed) for seed in range(20)]
    for each in varied:
        assert load(dump(each)) == each
    return {
        (*operations_of(each), *(format_goal(step.until) for step in each.steps if isinstance(step, Wait)))
        for each in varied
    }


@pytest.mark.parametrize(
    ("cluster", "operation", "goal"),
    [
        ('size = 2, clients = 1, program = "nomad"', "kill {},moot-client-1", "moot-client-1 failed"),
        ('size = 2, clients = 1, pool = "nomad"', "kill {},moot-client-1", "{} failed"),
        ('size = 2, clients = 1, pool = "nomad"', "kill !{}", "{} alive"),
        ('size = 2, program = "etcd"', "kill {},leader", "{} unlisted"),
        ('size = 2, program = "etcd"', "clone leader via {}", "leader"),
        ('size = 2, program = "etcd"', "call write blue by {}", "colour=blue"),
        ('group = [{ name = "eu", size = 2 }, { name = "us" }]', "partition eu-{} us-*", "us-1 alive"),
    ],
)
def test_a_variation_renumbers_all_steps_alike_within_each_group(cluster: str, operation: str, goal: str) -> None:
    steps = f'[{{ do = "{operation.format(1)}" }}, {{ until = "{goal.format(1)}" }}]'
    expected = {(operation.format(number), goal.format(number)) for number in (1, 2)}
    assert variations_of(f"cluster = {{ {cluster} }}\nstep = {steps}") == expected


@pytest.mark.parametrize(
    ("step", "expect"),
    [
        ('do = "call failover 2 by 3"', 'check = "goals-reached"'),
        ('do = "call write blue"', 'check = "goals-reached"'),
        ('do = "force-leave moot-1.global by 2"', 'check = "goals-reached"'),
        ('do = "kill moot-[23]"', 'check = "goals-reached"'),
        ('until = "2 role=leader"', 'check = "goals-reached"'),
        ('until = "leader=moot-2"', 'check = "goals-reached"'),
        ('until = "leader"', 'check = "same-value", equals = "moot-2"'),
        ('until = "leader"', 'check = "checks.py:mine"'),
    ],
)
def test_members_keep_their_places_if_the_meaning_may_depend_on_them(step: str, expect: str) -> None:
    text = f'cluster.program = "nomad"\nstep = [{{ do = "kill 1" }}, {{ {step} }}]\nexpect = [{{ {expect} }}]'
    assert variations_of(text) == {("kill 1", step.split('"')[1])}


def test_a_finding_names_the_members_of_several_groups() -> None:
    text = """
        name = "x"
        cluster.group = [{ name = "db" }, { name = "app", size = 2 }]
        step = [{ do = "pause 1,2" }]
    """
    scenario = renumber(load(text), {1: 1, 2: 3, 3: 2})
    timeline = timeline_of(Example(run(scenario, 1), Failure("x", "")))
    assert operations_of(scenario) == [line.operation for line in timeline] == ["pause db-1,app-2"]


def test_removing_a_member_keeps_clients_and_goals() -> None:
    scenario = scenario_of(do("add 1", "kill 4-5"), wait("3 mode=fast"), size=3, clients=1, program="nomad")
    fewer = renumber(scenario, {1: 1, 3: 2})
    assert fewer.steps == (do("add 1", "kill moot-client-1,moot-3"), wait("2 mode=fast"))


def test_a_finding_names_a_client() -> None:
    scenario = scenario_of(size=3, clients=1, program="nomad")
    recorded = history(Command(10.0, parse_operation("kill moot-3,moot-client-1")), names=scenario.cluster.names)
    result = replace(run(scenario_of(), 1), scenario=scenario, history=recorded)
    assert [line.operation for line in timeline_of(Example(result, Failure("x", "")))] == ["kill 3,moot-client-1"]


@pytest.mark.parametrize("step", [do("call failover 4 by 1"), wait("any leader=moot-4")])
def test_shrinking_keeps_the_members_if_a_text_may_name_one(step: Step | Wait) -> None:
    scenario = scenario_of(step, size=4, program="etcd")
    assert {each.cluster.size for each in reductions(scenario, thorough=True)} == {4}


@pytest.mark.slow
@pytest.mark.parametrize(
    "timed",
    [
        [do("kill 3", lasts=18.0), do("kill 3", after=18.0, lasts=18.0)],
        [do("kill 3", lasts=18.0), do("kill 3", after=20.0), do("start 3")],
        [do("pause 3", lasts=10.0), do("kill 3", after=9.9), do("start 3", after=1.0)],
        [do("cut 3", "kill 3", lasts=30.0), wait("3 failed"), do("kill 3", after=29.0)],
        [
            do("kill 2"),
            wait("2 failed"),
            do("kill 3", lasts=5.0),
            Step(do=(parse_operation("kill 3"),), at=15.0),
        ],
        [
            wait("2 failed", within=15.0),
            do("kill 3", lasts=10.0),
            Step(do=(parse_operation("heal"),), at=20.0),
            do("kill 3", after=6.1),
        ],
    ],
)
def test_a_variation_keeps_the_order_of_steps_and_undos(timed: list[Step | Wait]) -> None:
    def verbs(varied: Scenario, seed: int) -> list[tuple[str, str]]:
        return [(command.operation.verb, command.error) for command in run(varied, seed).history.of(Command)]

    scenario = scenario_of(*timed, size=3)
    assert all(verbs(randomize(scenario, seed), seed) == verbs(scenario, 1) for seed in range(6))
    assert len({randomize(scenario, seed).least_seconds for seed in range(6)}) > 1


@pytest.mark.parametrize(("background", "after"), [(False, 12.0), (True, 2.0)])
def test_a_removed_step_passes_its_time_on(background: bool, after: float) -> None:
    scenario = scenario_of(do("kill 3"), replace(do("cut 1", lasts=10.0), background=background), do("start 3"))
    assert (do("kill 3"), do("start 3", after=after)) in [each.steps for each in reductions(scenario, thorough=False)]


def test_a_wait_for_a_value_stays_as_long_as_an_operation_selects_by_it() -> None:
    first, kill, last = wait("any leader=x"), do("kill leader=x", after=12.0), wait("any leader=y")
    smaller = {each.steps for each in reductions(scenario_of(first, kill, last, program="etcd"), thorough=False)}
    assert {steps for steps in smaller if kill in steps} <= {(first, kill), (first, kill, last)}
    assert {(first,), (first, kill)} <= smaller


def test_an_expected_failure_is_not_a_finding() -> None:
    scenario = scenario_of(do("kill 9"), expects=(Expect(check="operations-succeed", must_fail=True),))
    assert failures_of(run(scenario, 1)) == []


def allowed_to_fail(*operations: str) -> Scenario:
    """A scenario like those that a search generates."""
    return scenario_of(*(replace(do(text, after=10.0), allow_failure=True) for text in operations), size=4)


def test_a_generated_case_is_not_shrunk_to_one_that_the_generator_would_refuse() -> None:
    case = allowed_to_fail("kill 3", "partition 1", "start 3", "clear")
    smaller = {tuple(operations_of(each)) for each in reductions(case, thorough=False)}
    assert ("partition 1", "clear") in smaller
    assert all(("partition 1" in each) == ("clear" in each) for each in smaller)
    assert all("kill 3" in each for each in smaller if "start 3" in each)


def test_a_history_suggests_the_operations_on_the_subject_before_its_entry_went_wrong() -> None:
    case = allowed_to_fail("restart 2", "kill 3", "restart 1", "start 3", "restart 4")
    symptom = Symptom("moot-1", "moot-3", Truth.RUNNING, Claim.LEAVING)
    failure = Failure(symptom.name, "", (Evidence(200.0, "", symptom=symptom),), since=45.0)
    first, second, third = guesses(case, failure, formed_at=0.0)
    assert operations_of(first) == ["kill 3", "start 3"]
    assert [step.after for step in first.steps] == [10.0, 20.0]
    assert operations_of(second) == ["kill 3", "restart 1", "start 3"]
    assert operations_of(third) == operations_of(case)[:-1]
