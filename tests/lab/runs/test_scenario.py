"""Scenarios and histories: their files, errors with line numbers, and simulated runs."""

from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from moot.gossip.errors import ConfigError
from moot.lab.checks.verdicts import Outcome
from moot.lab.model.history import Command, FaultBegan, FaultEnded, History, Life, Waited
from moot.lab.model.history import load as load_history
from moot.lab.model.operations import Operation
from moot.lab.model.scenario import ClusterSpec, Expect, Goal, RandomFaults, Scenario, Step, Wait, dump, load
from moot.lab.runs.nemesis import FAULT_GENERATORS, draw
from moot.lab.runs.results import Result, judge
from moot.lab.runs.runner import ScenarioRunner
from moot.lab.runs.simulation import Simulation, run
from tests.support.simulated import do, scenario_of

FIXTURES = Path(__file__).parents[2] / "fixtures"
WHOLE = """
name = "whole"
story = '''
two
lines'''
source = "a report 🐛"
settle = "1m"

[cluster]
size = 6
profile = "lan"
keys = "first"
islands = ["1-3", "4-6"]
snapshots = true

[cluster.settings]
probe_interval = "500ms"
event_buffer = 64

[[step]]
at = "2s"
do = ["partition 1 2", "loss 10%"]
for = 20

[[step]]
after = "1s"
until = "3 failed"
within = "30s"

[[step]]
random = ["kill", "cut"]
for = "1m"
every = 7
members = "2-4"

[[expect]]
check = "accuracy"
most = 2
grace = "10s"
on = "processes"
serf = "violated"
"""


def test_a_scenario_is_read_and_written() -> None:
    scenario = load(WHOLE)
    assert scenario == Scenario(
        name="whole",
        story="two\nlines",
        source=("a report 🐛",),
        settle=60.0,
        cluster=ClusterSpec(
            size=6,
            profile="lan",
            keys=("first",),
            islands=("1-3", "4-6"),
            snapshots=True,
            settings={"probe_interval": 0.5, "event_buffer": 64},
        ),
        steps=(
            Step(do=(Operation("partition 1 2"), Operation("loss 10%")), at=2.0, lasts=20.0),
            Wait(until=Goal("3 failed"), within=30.0, after=1.0),
            RandomFaults(faults=("kill", "cut"), lasts=60.0, every=7.0, members="2-4"),
        ),
        expects=(Expect(check="accuracy", bounds={"most": 2.0, "grace": 10.0}, on="processes", serf="violated"),),
    )
    assert load(dump(scenario)) == scenario
    assert scenario.cluster.configs()[0].probe_interval == 0.5


@pytest.mark.parametrize(
    ("old", "new", "error"),
    [
        ('name = "whole"', "name = whole", "2: "),
        ('name = "whole"', "title = 1", "2: title: unknown"),
        ('settle = "1m"', 'settle = "soon"', "7: settle: 'soon' is not a duration"),
        ("size = 6", "size = 0", "10: cluster.size: Expected `int` >= 1"),
        (
            'profile = "lan"',
            'profile = "moon"',
            "11: cluster.profile: invalid value 'moon'; choose local, lan or wan",
        ),
        ("event_buffer = 64", "event_buffer = 0", "9: cluster: event_buffer"),
        (
            "event_buffer = 64",
            "event_bufer = 64",
            "18: cluster.settings.event_bufer: unknown; did you mean event_buff",
        ),
        ('"loss 10%"]', '"loss 110%"]', "22: step.1.do.2: '110%' is not a fraction"),
        ('"loss 10%"]', '"loss 10% 9"]', "22: step.1.do: there is no member 9"),
        ('"loss 10%"]', '"start 2 via moot-7"]', "22: step.1.do: there is no member moot-7"),
        ('at = "2s"', 'at = "2s"\nafter = 1', "22: step.1.after: cannot be combined with at"),
        ('until = "3 failed"', "", "25: step.2: needs one of the keys `do`, `until` or `random`"),
        ('until = "3 failed"', 'until = "3 tired"', "27: step.2.until: '3 tired' is not a goal"),
        ('until = "3 failed"', 'until = "moot-3~2 alive"', "27: step.2.until: there is no member moot-3~2"),
        ('["kill", "cut"]', '["dance"]', "31: step.3.random: 'dance' is not a random fault"),
        ('members = "2-4"', 'members = "2-7"', "34: step.3.members: there is no member 2-7"),
        ('check = "accuracy"', 'check = "beauty"', "37: expect.1.check: there is no checker 'beauty'"),
        ("most = 2", "least = 2", "38: expect.1.least: unknown; choose most, suspicions, healthy-only or grace"),
        ("most = 2", "healthy-only = 1", "38: expect.1.healthy-only: Expected `bool`"),
        ('on = "processes"', 'on = "mars"', "40: expect.1.on: invalid value 'mars'; choose simulator or processes"),
    ],
)
def test_errors_name_the_line_and_the_key(old: str, new: str, error: str) -> None:
    assert old in WHOLE
    with pytest.raises(ConfigError, match=f"^file.toml:{error}"):
        load(WHOLE.replace(old, new), "file.toml")


@given(st.text(max_size=200))
def test_any_text_is_a_scenario_or_a_config_error(text: str) -> None:
    for attempt in (text, WHOLE.replace("kill", text), WHOLE.replace("3 failed", text), WHOLE + text):
        try:
            scenario = load(attempt)
        except ConfigError:
            continue
        assert load(dump(scenario)) == scenario


def test_a_history_of_real_agents_is_written_as_it_was_read() -> None:
    lines = (FIXTURES / "lab" / "real-agents.jsonl").read_text().splitlines()
    assert list(load_history(lines).dump()) == lines


@pytest.mark.parametrize(
    ("lines", "number"),
    [
        ([], 1),
        (['{"t": "ended", "at": 1}'], 1),
        (['{"moot-history": 2}'], 1),
        *(
            (['{"moot-history": 1}', line], 2)
            for line in (
                "",
                "[" * 100_000,
                '{"t": "rumour", "at": 1}',
                '{"t": "ended", "at": 1e999}',
                '{"t": "ended", "at": 1, "more": 1}',
            )
        ),
    ],
)
def test_an_invalid_history_is_refused_with_the_number_of_the_line(lines: list[str], number: int) -> None:
    with pytest.raises(ConfigError, match=f"line {number}"):
        load_history(lines)


def test_a_seed_always_draws_the_same_faults() -> None:
    drawn = draw(7, list(FAULT_GENERATORS), ["a", "b", "c"], 300.0, 5.0)
    assert drawn == draw(7, list(FAULT_GENERATORS), ["a", "b", "c"], 300.0, 5.0)
    assert drawn != draw(8, list(FAULT_GENERATORS), ["a", "b", "c"], 300.0, 5.0)
    assert [at for at, _ in drawn] == [5.0 * number for number in range(60)]
    assert len({operation.verb for _, operation in drawn}) >= 5


# simulated runs


def run_log(*steps: Step | Wait | RandomFaults) -> list[str]:
    """The lives, faults and commands of a run, as text."""
    lines = []
    for record in run(scenario_of(*steps, settle=15.0), 1).history.records:
        match record:
            case Life() if record.at > 0 and record.what != "started":
                lines.append(f"{record.agent} {record.what}")
            case FaultBegan():
                lines.append(f"began {record.operation}")
            case FaultEnded():
                lines.append(f"ended {record.operation}")
            case Command():
                lines.append(f"{record.operation}: {record.error or record.result or 'done'}")
    return lines


def lives(history: History, name: str) -> list[str]:
    return [life.what for life in history.of(Life) if life.agent == name]


def test_a_pending_join_does_not_restart_a_killed_member() -> None:
    scenario = scenario_of(do("kill 1"), do("restart 2 via 1"), do("kill 2", after=2.0), settle=15.0)
    assert lives(run(scenario, 1).history, "moot-2")[-1] == "killed"


def test_operations_are_undone_when_their_time_is_over() -> None:
    steps = do("loss 10%", lasts=5.0), do("slow 2 1s", lasts=1.0), do("stop 3", lasts=1.0), do("event x", after=2.0)
    assert [line for line in run_log(*steps) if ":" not in line] == [
        "began loss 10%",
        "began slow moot-2 1s",
        "ended slow moot-2 1s",
        "moot-3 stopped",
        "moot-3 continued",
        "ended loss 10%",
    ]


def test_commands_have_a_result_or_an_error() -> None:
    lines = run_log(
        *(do(operation) for operation in ("query load", "force-leave unknown", "join 2 1", "leave 4")),
        do("kill 2", "stop 2", "start 1", "kill 9", "join 1 2", "kill 1-3"),
    )
    assert [line for line in lines if ":" not in line] == ["moot-4 leaving", "moot-2 killed", "moot-4 left"]
    for line in (
        "query load: 0 answers",
        "force-leave unknown by moot-1: done",
        "join 2 1: joined 1 of 1",
        "stop 2: moot-2 is not running",
        "start 1: moot-1 is already running",
    ):
        assert line in lines
    assert any(line.startswith("kill 9: there is no member 9") for line in lines)
    assert any("connection refused" in line for line in lines)


def test_clear_ends_all_faults() -> None:
    wrong = ("stop 2", "slow 3 1s", "clock 4 +5s", "disk-full 1", "loss 5%", "flood 1")
    result = run(scenario_of(do(*wrong), do("clear", after=3.0), settle=40.0), 1)
    assert result.history.records[-1].at > 40
    began = {record.operation for record in result.history.of(FaultBegan)}
    ended = {record.operation for record in result.history.of(FaultEnded)}
    assert began == ended
    assert len(began) == 5


def test_a_pool_that_was_never_ready_is_a_violation() -> None:
    islands = ("1-3", "3-4")  # they overlap, so they never form two groups
    result = run(scenario_of(islands=islands, expects=(Expect(check="accuracy", bounds={}),)), 1)
    assert [expect.check for expect, _ in result.verdicts] == ["accuracy", "reached"]
    assert not result.as_expected


@pytest.mark.parametrize(
    ("steps", "expected"),
    [
        ([do("stop 3", lasts=4.0), do("stop 1-3", lasts=1.0)], {"moot-3": "stopped continued"}),
        ([do("kill 2"), do("kill 2", lasts=2.0)], {"moot-2": "killed"}),
        ([do("kill 2-3", lasts=5.0), do("start 3")], {"moot-2": "killed started", "moot-3": "killed started"}),
    ],
)
def test_only_the_effects_of_an_operation_are_undone(steps: list[Step], expected: dict[str, str]) -> None:
    history = run(scenario_of(*steps, settle=20.0), 1).history
    assert {name: " ".join(lives(history, name)[1:]) for name in expected} == expected


def test_a_pool_of_mostly_serf_agents_has_expectations_of_its_own() -> None:
    expects = (
        Expect(check="accuracy", bounds={}),
        Expect(check="flaps", bounds={}, serf="violated"),
        Expect(check="detection", bounds={}, verdict="any"),
    )
    for serf, flaps in ((2, "holds"), (3, "violated")):
        scenario = Scenario(name="mixed", cluster=ClusterSpec(size=5, serf=serf), expects=expects)
        result = Result(scenario, History(source="processes"), ())
        assert [result.expected(expect) for expect in expects] == ["holds", flaps, ""]


def test_expectations_of_the_other_driver_are_not_checked() -> None:
    expects = (Expect(check="answered", bounds={}, on="processes"), Expect(check="accuracy", bounds={}))
    result = run(scenario_of(expects=expects), 1)
    assert [expect.check for expect, _ in result.verdicts] == ["accuracy"]
    assert result.outcome is Outcome.HOLDS
    result.history.source = "processes"
    verdicts = judge(result.scenario, result.history)
    assert [verdict.outcome for _, verdict in verdicts] == [Outcome.UNKNOWN, Outcome.HOLDS]


def test_random_faults_end_with_their_time() -> None:
    scenario = scenario_of(
        RandomFaults(faults=tuple(FAULT_GENERATORS), lasts=60.0, every=3.0), Wait(until=Goal("agreed")), size=6
    )
    lab = Simulation(scenario, 3)
    history = lab.play()
    assert len(lab.cluster.hosts) == 6
    assert not lab.cluster.faults.links
    assert judge(scenario, history)[0][1].outcome is Outcome.HOLDS


class SlowDriver:
    """A driver on which each operation takes time, as with real processes."""

    names = ("moot-1", "moot-2", "moot-3")
    busy = False

    def __init__(self) -> None:
        self.history = History()
        self.now = 0.0

    def pass_time(self, until: float) -> None:
        self.now = until + 0.001

    def do(self, operation: Operation) -> None:
        self.now += 0.02

    def is_reached(self, goal: Goal) -> bool:
        return True


@pytest.mark.parametrize(
    "steps",
    [
        [RandomFaults(faults=("partition",), lasts=20.0, every=5.0), do("event x")],
        [do("partition 1", lasts=5.0), Step(do=(Operation("partition 2"),), at=6.0, lasts=20.0)],
    ],
    ids=["random", "consecutive"],
)
def test_the_end_of_a_fault_does_not_end_the_next_one_of_its_kind(steps: list[Step | RandomFaults]) -> None:
    lines: list[str] = []
    ScenarioRunner(scenario_of(*steps), 1, SlowDriver(), lines.append).play()
    verbs = [operation.partition(" ")[0] for operation in lines if "partition" in operation]
    assert len(verbs) >= 4
    assert verbs == ["partition", "heal"] * (len(verbs) // 2)


def test_a_member_that_restarts_retries_its_own_join() -> None:
    """Ticket numbers repeat after a restart, so the result of the first join must not count for the second."""
    steps = [do(operation, after=0.1) for operation in ("delay 2s tcp", "move 2", "clear")]
    found = run(scenario_of(*steps, Wait(until=Goal("agreed"), after=1.0), size=2), 0)
    assert [wait.reached for wait in found.history.of(Waited)] == [True, True]


def test_an_agent_that_leaves_does_not_retry_its_join() -> None:
    lab = Simulation(scenario_of(size=3), 1)
    lab.boot()
    lab.pass_time(10.0)
    lab.do(Operation("leave 2"))
    lab.starts.append((lab.now + 0.05, "moot-2", ["moot-1"]))
    lab.pass_time(20.0)
    assert lives(lab.end(), "moot-2")[-2:] == ["leaving", "left"]
