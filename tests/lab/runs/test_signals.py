"""A saved scenario has a step for each signal that a user has sent, and none for any other exit."""

from collections.abc import Sequence
from signal import SIGABRT, SIGINT, SIGKILL, SIGSEGV, SIGTERM

import pytest

from moot.lab.cluster.status import ClusterAgent, ClusterStatus
from moot.lab.history.crashes import last_output
from moot.lab.history.history import History
from moot.lab.history.records import Command, Life, LifeEvent, Record, Sample, Waited
from moot.lab.language.goals import parse_goal
from moot.lab.language.scenario import Step, Wait
from moot.lab.language.syntax import format_operation, parse_operation
from moot.lab.programs.description import local_spec
from moot.lab.runs.replay import omissions, scenario_of
from moot.lab.runs.signals import with_stops_by_user
from moot.lab.supervisor import records
from moot.lab.world.exits import Exit
from moot.lab.world.world import World
from tests.support.runs import fault, history, life, pause, saw, started

NAMES = ("moot-1", "moot-2", "moot-3")
STATUS = ClusterStatus(
    name="saved",
    spec=local_spec(size=3),
    pid=1,
    directory="",
    agents=[ClusterAgent(name, name, "moot", "", {}) for name in NAMES],
    faults=[],
    pools=[NAMES],
)
CAUGHT = "==> Caught signal: terminated\n"
CAUGHT_BY_CONSUL = "2027-01-02T04:00:00.000Z [INFO]  agent: Caught: signal=interrupt\n"
GOODBYES = 10 * "[INFO] shutting down\n"
TRACEBACK = 'Traceback (most recent call last):\n  File "a.py", line 1, in stop\nNameError: close'


def did(began: float, ended: float, text: str, error: str = "") -> Command:
    return Command(ended, parse_operation(text), ended - began, error)


def exited(code: int, log: str = "", *, sent_by_lab: Sequence[int] = ()) -> Life:
    """moot-3 exits at 20 s, when the lab does not expect that."""
    return Exit(code, sent_by_lab, last_output(log)).record(20, "moot-3", LifeEvent.ENDED)


def lists_itself(at: float, status: str) -> Record:
    return saw(at, "moot-3", "moot-3", status)


def run_with(*parts: Record) -> History:
    """The first operation is at 0 s, so that the steps have the times of the records."""
    return history(did(0, 0, "event first"), parts, names=NAMES)


def steps(run: History) -> list[str]:
    texts = []
    for step in scenario_of(STATUS, run).steps[1:]:
        assert isinstance(step, Step)
        texts.append(f"{step.at:g}: {format_operation(step.do[0])}{', may fail' if step.allow_failure else ''}")
    return texts


@pytest.mark.parametrize(
    ("code", "log"),
    [
        (-SIGKILL, ""),
        (-SIGTERM, "listening"),
        (-SIGINT, TRACEBACK.replace("NameError: close", "KeyboardInterrupt")),
        (128 + SIGINT, ""),
        (128 + SIGTERM, ""),
        (1, CAUGHT),
        (1, CAUGHT_BY_CONSUL + GOODBYES),
        (1, '{"@level":"info","@message":"Caught","@module":"agent","signal":15}\n' + GOODBYES),
        (0, 'level=info msg="Received SIGTERM, exiting gracefully..."\n' + GOODBYES),
    ],
)
def test_an_exit_with_evidence_of_a_signal_is_saved_as_a_kill(code: int, log: str) -> None:
    run = run_with(exited(code, log))
    assert (steps(run), omissions(STATUS, run)) == (["20: kill moot-3"], [])


@pytest.mark.parametrize(
    ("code", "log", "how"),
    [
        (0, "minority in name conflict, quitting", "exited unexpectedly with code 0"),
        (1, "lost my lease", "exited unexpectedly with code 1"),
        (1, "==> Caught signal: hangup\nlost my lease", "exited unexpectedly with code 1"),
        (1, CAUGHT + TRACEBACK, "exited unexpectedly with code 1"),
        (2, CAUGHT + "panic: close of closed channel", "exited unexpectedly with code 2"),
        (128 + SIGSEGV, "", "exited unexpectedly with code 139"),
        (-SIGSEGV, CAUGHT, "died of SIGSEGV, which no operation sent"),
        (-SIGTERM, TRACEBACK, "died of SIGTERM, which no operation sent"),
        (-SIGABRT, "", "died of SIGABRT, which no operation sent"),
        (-SIGKILL, "panic: killing myself", "died of SIGKILL, which no operation sent"),
    ],
)
def test_any_other_exit_is_only_named(code: int, log: str, how: str) -> None:
    run = run_with(exited(code, log))
    assert (steps(run), omissions(STATUS, run)) == ([], [f"Omitted: moot-3 {how}."])
    assert how in scenario_of(STATUS, run).description


CASES: dict[str, tuple[list[Record], list[str]]] = {
    "a pause and a resume": (pause(10, 15, "moot-3"), ["10: pause moot-3", "15: resume moot-3"]),
    "a pause is too brief for a step's time": (
        [*pause(10, 10.04, "moot-3"), life(10.1, "moot-2", "paused")],
        ["10: pause moot-3, may fail", "10: resume moot-3", "10.1: pause moot-2"],
    ),
    "a user ends an operation's pause at once": (
        [did(10, 10.01, "pause moot-3"), *pause(10.01, 10.04, "moot-3")],
        ["10: pause moot-3, may fail", "10: resume moot-3"],
    ),
    "only the first of two faults is brief": (
        [
            *(did(10, 10.01, "cut moot-3"), *fault(10, 10.03, "cut moot-3"), did(10.03, 10.04, "heal")),
            *(did(11, 11.01, "cut moot-3"), *fault(11, 12, "cut moot-3"), did(12, 12.01, "heal")),
        ],
        ["10: cut moot-3, may fail", "10: heal", "11: cut moot-3", "12: heal"],
    ),
    "a kill ends a pause": (
        [life(10, "moot-3", "paused"), exited(-SIGKILL)],
        ["10: pause moot-3", "20: kill moot-3"],
    ),
    "an operation ends a user's pause": (
        [*pause(10, 15, "moot-3"), did(14.9, 15.1, "clear")],
        ["10: pause moot-3", "14.9: clear"],
    ),
    "a user ends an operation's pause": (
        [did(10, 10.1, "pause moot-3"), *pause(10, 15, "moot-3")],
        ["10: pause moot-3", "15: resume moot-3"],
    ),
    "an operation pauses another member meanwhile": (
        [did(9, 11, "pause moot-2"), life(9, "moot-2", "paused"), life(10, "moot-3", "paused")],
        ["9: pause moot-2", "10: pause moot-3"],
    ),
    "the signal causes a leave": (
        [lists_itself(17, "leaving"), lists_itself(19, "left"), exited(0, CAUGHT)],
        ["17: leave moot-3"],
    ),
    "an earlier leave has failed": (
        [lists_itself(5, "leaving"), lists_itself(6, "alive"), exited(-SIGKILL)],
        ["20: kill moot-3"],
    ),
    "an earlier process has left": (
        [lists_itself(5, "left"), life(6, "moot-3", "left"), started(7, "moot-3"), exited(-SIGKILL)],
        ["20: kill moot-3"],
    ),
    "a kill interrupts an operation's leave": (
        [did(18, 20.1, "leave moot-3"), lists_itself(18, "leaving"), exited(-SIGKILL)],
        ["18: leave moot-3", "20: kill moot-3, may fail"],
    ),
    "the program leaves without a signal": ([lists_itself(17, "left"), exited(0)], []),
    "a recipe's own operation sends the signal": (
        [did(19, 19.1, "call stop by moot-3"), exited(-SIGTERM, sent_by_lab=[SIGTERM])],
        ["19: call stop by moot-3"],
    ),
    "the program stops in an unusual way for a restart": (
        [did(20, 22, "restart moot-3"), exited(128 + SIGTERM, sent_by_lab=[SIGINT]), started(21, "moot-3")],
        ["20: restart moot-3"],
    ),
    "the start that a kill interrupts is omitted too": (
        [life(5, "moot-3", "killed"), started(19, "moot-3"), exited(-SIGKILL), did(19, 21, "start moot-3", "died")],
        [],
    ),
}


@pytest.mark.parametrize("name", CASES)
def test_signals_are_saved_once_and_in_order_with_the_operations(name: str) -> None:
    parts, expected = CASES[name]
    assert steps(run_with(*parts)) == expected


def test_the_exit_after_a_direct_leave_is_expected_even_if_it_is_recorded_first() -> None:
    run = run_with(exited(0), did(18, 20.1, "leave moot-3"))
    assert (steps(run), omissions(STATUS, run)) == (["18: leave moot-3"], [])


def test_the_records_that_the_page_keeps_still_show_an_old_leave(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(records, "RECENT_MAX", 60)
    leave = [lists_itself(17, "left"), exited(0, CAUGHT), started(21, "moot-3"), lists_itself(22, "alive")]
    recent = records.RecentRecords()
    for record in run_with(*leave, *(Sample(at, "moot-1") for at in range(30, 100))).records:
        recent.add(record)
    assert steps(recent.history(NAMES)) == ["17: leave moot-3"]


STOPS: dict[str, tuple[list[Record], list[str], LifeEvent | None]] = {
    "a kill": ([exited(-SIGKILL)], ["20-20: kill moot-3"], LifeEvent.KILLED),
    "a pause": (pause(10, 15, "moot-3"), ["10-10: pause moot-3", "15-15: resume moot-3"], None),
    "a leave after a signal": (
        [lists_itself(17, "leaving"), exited(1, CAUGHT)],
        ["17-20: leave moot-3"],
        LifeEvent.LEFT,
    ),
    "a leave by the program's own command, which another list shows first": (
        [saw(16.8, "moot-1", "moot-3", "leaving"), lists_itself(17, "leaving"), exited(0)],
        ["16.8-20: leave moot-3"],
        LifeEvent.LEFT,
    ),
    "a leave that another list first shows as a failure, because the intent is late": (
        [saw(16.8, "moot-1", "moot-3", "failed"), lists_itself(17, "left"), exited(0)],
        ["16.8-20: leave moot-3"],
        LifeEvent.LEFT,
    ),
    "a leave after a false failure, which it must not excuse": (
        [saw(15, "moot-1", "moot-3", "failed"), lists_itself(17, "left"), exited(0)],
        ["17-20: leave moot-3"],
        LifeEvent.LEFT,
    ),
    "a leave just after a false failure was refuted": (
        [
            saw(16.2, "moot-1", "moot-3", "failed"),
            saw(16.4, "moot-1", "moot-3", "alive"),
            lists_itself(17, "leaving"),
            exited(0),
        ],
        ["17-20: leave moot-3"],
        LifeEvent.LEFT,
    ),
    "a leave just after a peer has started with an empty list": (
        [life(10, "moot-1", "killed"), started(16.5, "moot-1"), lists_itself(17, "leaving"), exited(0)],
        ["17-20: leave moot-3"],
        LifeEvent.LEFT,
    ),
    "an error during a leave": ([lists_itself(17, "leaving"), exited(1, "lost my lease")], [], LifeEvent.ENDED),
    "an exit without a leave": ([exited(0)], [], LifeEvent.ENDED),
    "a crash": ([exited(-SIGSEGV)], [], LifeEvent.ENDED),
}


@pytest.mark.parametrize("name", STOPS)
def test_the_stops_by_a_script_become_operations_but_crashes_do_not(name: str) -> None:
    parts, expected, cause_of_exit = STOPS[name]
    run = with_stops_by_user(run_with(*parts))
    done = [f"{each.began:g}-{each.at:g}: {format_operation(each.operation)}" for each in run.of(Command)[1:]]
    assert (done, World.of(run).latest["moot-3"].cause_of_exit) == (expected, cause_of_exit)
    assert len(steps(run)) == len(expected)


def test_a_wait_for_the_voters_is_saved_between_its_operations() -> None:
    goal = parse_goal("voters=3")
    first, last = (Waited(at, goal, 2, reached=True) for at in (8, 20))
    run = run_with(did(5, 6, "restart moot-3"), first, did(8.01, 9, "restart moot-2"), last)
    _, before, wait, after = scenario_of(STATUS, run).steps
    assert (before.at, wait, after.at) == (5, Wait(until=goal, at=8), 8)
