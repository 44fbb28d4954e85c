"""Simulated runs of scenarios: random faults, steps and their undoing, and which checks apply."""

from collections import Counter

import pytest
from msgspec.structs import replace

from moot.lab.checks.judge import judge
from moot.lab.checks.verdicts import Outcome
from moot.lab.history.history import History, load
from moot.lab.history.records import Command, FaultBegan, FaultEnded, Life, Waited
from moot.lab.history.symptoms import Claim, Obstacle, Symptom, Truth
from moot.lab.language.scenario import Expect, RandomFaults, Step, Wait
from moot.lab.language.syntax import format_operation
from moot.lab.runs import scenario_file
from moot.lab.runs.nemesis import KINDS, expand_random_steps
from moot.lab.runs.recipes import checks_of_recipes
from moot.lab.runs.simulated import run
from moot.lab.world.goals import GoalCheck
from tests.support.simulated import do, scenario_of, wait

UNDOABLE = tuple(
    kind for kind in KINDS if kind not in ("join", "force-leave", "prune", "tag", "move", "fresh", "clone")
)


@pytest.mark.slow
def test_random_faults_overlap_and_can_all_run() -> None:
    kinds = tuple(kind for kind in KINDS if kind != "clone")
    history = run(scenario_of(RandomFaults(faults=kinds, lasts=300.0), size=4), 1).history
    active = peak = 0
    for record in history.records:
        active += isinstance(record, FaultBegan) - isinstance(record, FaultEnded)
        peak = max(peak, active)
    assert peak > 1
    assert active == 0
    assert {"force-leave", "prune", "move", "join"} <= {command.operation.verb for command in history.of(Command)}


def test_a_seed_always_draws_the_same_faults_but_each_step_has_its_own() -> None:
    scenario = scenario_of(*[RandomFaults(faults=UNDOABLE, lasts=102.0)] * 2)
    drawn = expand_random_steps(scenario, 7)
    assert drawn == expand_random_steps(scenario, 7) != expand_random_steps(scenario, 8)
    assert drawn.least_seconds == scenario.least_seconds == 204.0
    assert drawn.steps[1:21] != drawn.steps[22:]


def test_a_random_restart_does_not_start_a_member_that_the_scenario_has_stopped() -> None:
    restarts = RandomFaults(faults=("restart",), lasts=200.0)
    scenario = scenario_of(do("add 1", "kill 1,2,5"), do("leave 3"), do("start 2"), restarts, size=4)
    drawn = [step for step in expand_random_steps(scenario, 1).steps[3:] if isinstance(step, Step)]
    assert {format_operation(step.do[0]) for step in drawn} == {"restart moot-2", "restart moot-4"}


# simulated runs


def run_log(*steps: Step | Wait | RandomFaults) -> list[str]:
    """The lives, faults and commands of a run, as text."""
    lines = []
    for record in run(scenario_of(*steps, settle=15.0), 1).history.records:
        match record:
            case Life() if record.at > 0 and record.what != "started":
                lines.append(f"{record.agent} {record.what}")
            case FaultBegan():
                lines.append(f"began {format_operation(record.operation)}")
            case FaultEnded():
                lines.append(f"ended {format_operation(record.operation)}")
            case Command():
                lines.append(f"{format_operation(record.operation)}: {record.error or record.reply or 'done'}")
    return lines


def lives(history: History, name: str) -> list[str]:
    return [life.what for life in history.of(Life) if life.agent == name]


def test_a_pending_join_does_not_restart_a_killed_member() -> None:
    scenario = scenario_of(do("kill 1"), do("restart 2 via 1"), do("kill 2", after=2.0), settle=15.0)
    assert lives(run(scenario, 1).history, "moot-2")[-1] == "killed"


def test_random_faults_know_that_resume_all_starts_no_member() -> None:
    steps = do("kill 2"), do("pause all"), do("resume all"), RandomFaults(faults=("restart",), lasts=100.0)
    drawn = expand_random_steps(scenario_of(*steps, size=3), 1).steps[3:]
    restarts = {format_operation(step.do[0]) for step in drawn if isinstance(step, Step)}
    assert restarts == {"restart moot-1", "restart moot-3"}


def test_operations_are_undone_when_their_time_is_over() -> None:
    steps = do("loss 10%", lasts=5.0), do("slow 2 1s", lasts=1.0), do("pause 3", lasts=1.0), do("event x", after=2.0)
    assert [line for line in run_log(*steps) if ":" not in line] == [
        "began loss 10%",
        "began slow moot-2 1s",
        "ended slow moot-2 1s",
        "moot-3 paused",
        "moot-3 resumed",
        "ended loss 10%",
    ]


@pytest.mark.parametrize(
    ("first", "second", "start"),
    [
        ('do = "cut 1", for = 5', "after = 0", 5),
        ('do = "cut 1", for = 5', "after = 1", 6),
        ('do = "cut 1", for = 5', "at = 2", 2),
        ('do = "cut 1", for = 5, background = true', "after = 1", 1),
        ('do = "event x", for = 5', "after = 0", 5),
    ],
)
def test_a_step_with_for_takes_that_long(first: str, second: str, start: float) -> None:
    scenario = scenario_file.load(f'name = "x"\nstep = [{{ {first} }}, {{ {second}, do = "loss 1%", for = 9 }}]')
    history = run(scenario, 1).history
    assert history.of(FaultBegan)[-1].at - history.of(Waited)[0].at == pytest.approx(start)
    assert scenario.least_seconds == start + 9


def test_the_next_step_waits_for_an_undo_that_is_late() -> None:
    late = replace(do("leave 2", "pause 3", lasts=5.0), background=False)
    history = run(scenario_of(late, do("kill 3", after=0.0)), 1).history
    assert lives(history, "moot-3") == ["started", "paused", "resumed", "killed"]


def test_commands_have_a_result_or_an_error() -> None:
    lines = run_log(
        *(do(operation) for operation in ("query load", "force-leave unknown by 1", "join 2 1", "leave 4")),
        do("kill 2", "pause 2", "start 1", "kill 9", "join 1 2", "kill 1-3"),
    )
    assert [line for line in lines if ":" not in line] == ["moot-4 leaving", "moot-2 killed", "moot-4 left"]
    for line in (
        "query load by moot-1: 0 responses",
        "force-leave unknown by moot-1: done",
        "join moot-2 moot-1: joined 1 of 1",
        "pause 2: moot-2 is not running",
        "start 1: moot-1 is running; use `restart`",
    ):
        assert line in lines
    assert any(line.startswith("kill 9: there is no member 9") for line in lines)
    assert any("connection refused" in line for line in lines)


def test_clear_ends_all_faults() -> None:
    wrong = ("pause 2", "slow 3 1s", "clock 4 +5s", "loss 5%", "flood 1")
    result = run(scenario_of(do(*wrong), do("clear", after=3.0), settle=40.0), 1)
    assert result.history.records[-1].at > 40
    began = {record.operation for record in result.history.of(FaultBegan)}
    ended = {record.operation for record in result.history.of(FaultEnded)}
    assert began == ended
    assert len(began) == 4


def test_a_pool_that_was_never_ready_fails_the_run(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(
        GoalCheck, "_obstacles", lambda *_: iter([Obstacle("stuck", Symptom("", "", Truth.DEAD, Claim.MISSING))])
    )
    result = run(scenario_of(expects=(Expect(check="accuracy"),)), 1)
    assert [expect.check for expect, verdict in result.verdicts if not verdict] == ["goals-reached"]
    assert not result.as_expected


@pytest.mark.parametrize(
    ("steps", "expected"),
    [
        ([do("pause 3", lasts=4.0), do("pause 1-3", lasts=1.0)], {"moot-3": "paused resumed"}),
        ([do("kill 2"), do("kill 2", lasts=2.0)], {"moot-2": "killed"}),
        ([do("kill 2-3", lasts=5.0), do("start 3")], {"moot-2": "killed started", "moot-3": "killed started"}),
    ],
)
def test_only_the_effects_of_an_operation_are_undone(steps: list[Step], expected: dict[str, str]) -> None:
    history = run(scenario_of(*steps, settle=20.0), 1).history
    assert {name: " ".join(lives(history, name)[1:]) for name in expected} == expected


def test_checks_for_the_other_backend_do_not_run() -> None:
    expects = (Expect(check="http-responds", backend="real"), Expect(check="accuracy"))
    result = run(scenario_of(expects=expects), 1)
    assert [expect.check for expect, _ in result.verdicts] == ["accuracy", "convergence"]
    assert result.worst_check_outcome is Outcome.PASSED
    result.history.backend = "real"
    verdicts = judge(result.scenario, result.history, checks_of_recipes).verdicts
    assert [verdict.outcome for _, verdict in verdicts[:2]] == [Outcome.INCONCLUSIVE, Outcome.PASSED]


@pytest.mark.slow
def test_random_faults_end_with_their_time_and_leave_other_faults_alone() -> None:
    random = RandomFaults(faults=UNDOABLE, lasts=60.0, every=3.0)
    result = run(scenario_of(do("delay 1ms"), random, wait("agreed"), size=6), 3)
    active = Counter(format_operation(record.operation) for record in result.history.of(FaultBegan))
    active -= Counter(format_operation(record.operation) for record in result.history.of(FaultEnded))
    assert list(active) == ["delay 1ms"]
    assert {lives(result.history, name)[-1] for name in result.history.names} <= {"started", "resumed"}
    assert result.worst_check_outcome is Outcome.PASSED


def test_settle_begins_after_the_last_undo() -> None:
    history = run(scenario_of(do("cut 1", lasts=8.0), settle=5.0), 1).history
    assert history.records[-1].at - history.of(FaultEnded)[0].at == pytest.approx(5.0)


def test_a_fault_ends_on_time_while_a_step_waits_for_a_request() -> None:
    history = run(scenario_of(do("cut 3", lasts=0.3), do("leave 2", "kill 1", after=0.0, lasts=5.0)), 1).history
    assert history.of(FaultEnded)[0].at - history.of(FaultBegan)[0].at == pytest.approx(0.3)
    killed, started = [life.at for life in history.of(Life) if life.agent == "moot-1"][1:]
    assert started - killed == pytest.approx(5.0)


@pytest.mark.parametrize("slow", [do("leave 2", after=0.0, lasts=0.1), do("leave 2", "cut 4", after=0.0)])
def test_a_late_fault_lasts_its_full_time_and_ends_before_the_step_that_follows_it(slow: Step) -> None:
    pause = do("pause 3", after=0.0, lasts=0.5)
    lives = run(scenario_of(slow, replace(pause, at=0.2), replace(pause, at=0.7)), 1).history.of(Life)
    times = [life.at for life in lives if life.what in ("paused", "resumed")]
    assert [at - times[0] for at in times] == pytest.approx([0.0, 0.5, 0.5, 1.0])


@pytest.mark.parametrize(
    "pause", [[do("pause 2", after=0.1, lasts=5.0)], [do("pause 2", after=0.1), do("resume 2", after=5.0)]]
)
def test_a_member_that_is_paused_while_it_leaves_still_returns(pause: list[Step]) -> None:
    lives = run(scenario_of(do("leave 2", lasts=2.0), *pause), 1).history.of(Life)
    assert [life.what for life in lives[4:]] == ["leaving", "paused", "resumed", "left", "started"]


def test_a_member_that_restarts_retries_its_own_join() -> None:
    """Ticket numbers repeat after a restart, so the result of the first join must not count for the second."""
    steps = [do(operation, after=0.1) for operation in ("delay 2s tcp", "move 2", "clear")]
    found = run(scenario_of(*steps, wait("agreed", after=1.0), size=2), 0)
    assert [wait.reached for wait in found.history.of(Waited)] == [True, True]


def test_an_agent_that_leaves_does_not_retry_its_join() -> None:
    steps = [do("cut 2"), do("restart 2"), do("leave 2"), do("heal")]
    found = run(scenario_of(*steps, size=3, settle=20.0), 1)
    assert lives(found.history, "moot-2")[-2:] == ["leaving", "left"]


# verdicts


def outcomes(*steps: Step | Wait, checks: list[str], **cluster: object) -> list[Outcome]:
    """The outcomes of a simulated run, which must be the same when its history is saved and judged again."""
    scenario = scenario_of(*steps, settle=200.0, expects=tuple(Expect(check=check) for check in checks), **cluster)
    result = run(scenario, 1)
    found = [verdict.outcome for _, verdict in result.verdicts]
    assert [
        verdict.outcome for _, verdict in judge(scenario, load(result.history.dump()), checks_of_recipes).verdicts
    ] == found
    return found[: len(checks)]


def test_a_dark_host_that_is_pruned_before_it_is_suspected_stays_unlisted() -> None:
    steps = do("cut 3", "kill 3", "prune 3 by 1"), wait("3 unlisted")
    assert set(outcomes(*steps, checks=["prune-removes-dead", "convergence"], size=5, profile="wan")) == {
        Outcome.PASSED
    }


@pytest.mark.slow
@pytest.mark.parametrize("lasting", ["delay 40ms±5ms 1-4<>5-8", "delay 1ms", "loss 1%", "slow 2 50ms", "cut 2 udp"])
def test_convergence_is_judged_during_a_lasting_fault(lasting: str) -> None:
    assert outcomes(do(lasting), do("kill 3", after=5.0), checks=["convergence"], size=8) == [Outcome.PASSED]


@pytest.mark.slow
def test_adding_a_member_is_a_disturbance() -> None:
    assert outcomes(do("add 1"), checks=["convergence"]) == [Outcome.PASSED]


def test_a_peer_that_slept_through_a_leave_does_not_revive_the_member() -> None:
    steps = do("pause 3"), do("leave 2", after=53.0), do("clear", after=55.0)
    expects = (Expect(check="no-resurrection"), Expect(check="left-stays-left", parameters={"within": 150.0}))
    assert run(scenario_of(*steps, size=3, settle=35.0, expects=expects), 1).worst_check_outcome is Outcome.PASSED


def test_a_starting_member_gets_seeds_within_its_reach() -> None:
    starts = run(scenario_of(do("partition 4-5", "restart 5"), do("heal"), size=5), 1).history.of(Life)
    assert starts[-1].peers[0] == "moot-4"
