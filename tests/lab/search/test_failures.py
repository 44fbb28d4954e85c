"""The names by which a search tells failures apart, and the explanation of a crash."""

from pathlib import Path

import pytest

from moot.lab.checks.judge import judge
from moot.lab.checks.results import Result
from moot.lab.history.crashes import last_output
from moot.lab.history.history import History
from moot.lab.history.records import Command, Life, LifeEvent, Record, Value, Waited
from moot.lab.history.symptoms import Claim, Obstacle, Symptom, Truth
from moot.lab.language.goals import parse_goal
from moot.lab.language.operations import Custom, Prune
from moot.lab.language.scenario import Expect, Scenario
from moot.lab.report.report import write_report
from moot.lab.runs.recipes import checks_of_recipes
from moot.lab.search.failures import failures_of
from tests.support.runs import (
    NAMES,
    POLLED,
    crash,
    fault,
    force_leave,
    history,
    life,
    outcome,
    pause,
    prune,
    saw,
    started,
    with_capabilities,
)

GO = """[INFO] serf: EventMemberJoin: c
panic: runtime error: index out of range [7] with length 3

goroutine 41 [running]:
github.com/hashicorp/memberlist.(*Memberlist).probe(0xc0001a2000)
\t/src/state.go:213 +0x1d
"""
PYTHON = 'Traceback (most recent call last):\n  File "ring.py", line 3, in <module>\n    peers[name]\nKeyError: 7\n'
GROUP = """  + Exception Group Traceback (most recent call last):
  |   File "ring.py", line 9, in main
  | ExceptionGroup: Exceptions from Trio nursery (1 sub-exception)
  +-+---------------- 1 ----------------
    | Traceback (most recent call last):
    |   File "ring.py", line 5, in serve
    |   File "ring.py", line 2, in decode
    | struct.error: too short
    +------------------------------------
"""
NODE = """RangeError [ERR_OUT_OF_RANGE]: too large
    at boundsError (node:internal/buffer:88:9) {
  code: 'ERR_OUT_OF_RANGE'
}

Node.js v20.20.2
"""
RUST = "thread 'main' panicked at src/ring.rs:10:5:\nring is empty\n"
C = "corosync: totemsrp.c:2871: orf_token_rtr: Assertion `range < 16384' failed.\n"
VALKEY = "7:M # === ASSERTION FAILED ===\n7:M # ==> cluster.c:95 'n != NULL' is not true\n" + "stack\n" * 500


def result_of(run: History) -> Result:
    scenario = Scenario(name="by hand", expects=(Expect(check="prune-removes-dead", lenient=True),))
    return judge(scenario, run, checks_of_recipes)


def names(*records: Record | list[Record]) -> set[str]:
    return {failure.name for failure in failures_of(result_of(history(*records, end=400.0)))}


def seen_by_both(at: float, status: str) -> list[Record]:
    return [saw(at, observer, "c", status) for observer in "ab"]


def returns(at: float, address: str = "c:1") -> list[Record]:
    return [started(at, "c", address=address), *(saw(at, "c", name, "alive") for name in NAMES)]


@pytest.mark.parametrize(
    ("before", "prior_event"),
    [
        (pause(10, 20, "c"), "pause"),
        (fault(10, 20, "cut a>c"), "cut"),
        ([crash(10, "c"), *returns(20)], "restart"),
        ([life(9, "c", "leaving"), life(10, "c", "left"), *returns(20)], "rejoin"),
        ([force_leave(20, "c")], "force-leave"),
        ([force_leave(20, "c"), *fault(15, 25, "drop leave-intent all>c")], "missed-force-leave"),
        ([prune(10, "c"), *pause(12, 20, "c")], "live-prune"),
        ([crash(9, "c"), Command(20.5, Prune(("c",), by=("a",)), seconds=6), *returns(20)], "live-prune"),
    ],
)
def test_a_name_says_what_happened_to_the_member_before_the_entry_went_wrong(
    before: list[Record], prior_event: str
) -> None:
    found = names(before, saw(21, "a", "c", "leaving"), pause(60, 70, "c"))
    assert found == {f"running-as-leaving-after-{prior_event}"}


@pytest.mark.parametrize(("corrected_at", "ending"), [([], ""), ([60], "-temporarily")])
def test_an_old_address_is_temporary_only_if_it_is_corrected(corrected_at: list[float], ending: str) -> None:
    move = [crash(10, "c"), started(11, "c", address="c:2", peers=("a", "b"))]
    views = [saw(12, "c", name, "alive") for name in "ab"]
    views += [saw(12, name, "c", "alive", address="c:2") for name in "bc"]
    views += [saw(at, "a", "c", "alive", address="c:2") for at in corrected_at]
    scenario = Scenario(name="moved", expects=(Expect(check="convergence", parameters={"within": 20}),))
    (failure,) = failures_of(judge(scenario, history(move, views, end=400), checks_of_recipes))
    assert failure.name == f"running-as-old-address-after-move{ending}"


def test_a_symptom_that_also_hits_an_untouched_member_is_one_failure() -> None:
    assert names(pause(10, 20, "c"), saw(90, "a", "b", "none"), saw(90, "a", "c", "none")) == {"running-as-unlisted"}


@pytest.mark.parametrize(
    ("faults", "prior_event"),
    [
        ([], "prune"),
        (fault(25, 40, "partition b"), "missed-prune"),
        ([*fault(16, 20, "partition b"), prune(17, "c")], "prune"),
        ([*fault(16, 25, "partition b"), saw(22, "a", "b", "failed"), saw(45, "a", "b", "alive")], "missed-prune"),
    ],
)
def test_a_prune_during_a_fault_differs_from_one_on_a_healthy_network(faults: list[Record], prior_event: str) -> None:
    found = names(crash(10, "c"), seen_by_both(15, "failed"), faults, prune(30, "c"), saw(31, "a", "c", "none"))
    assert found == {f"pruned-as-failed-after-{prior_event}"}


@pytest.mark.parametrize(
    ("views", "prior_event"),
    [([], "ignored-prune"), ([*seen_by_both(31, "none"), *seen_by_both(130, "failed")], "prune")],
)
def test_a_fault_does_not_explain_a_prune_that_was_heard(views: list[Record], prior_event: str) -> None:
    found = names(crash(10, "c"), seen_by_both(15, "failed"), fault(25, 45, "loss 1%"), prune(30, "c"), views)
    assert f"pruned-as-failed-after-{prior_event}" in found


@pytest.mark.parametrize(("back", "prior_event"), [("ab", "rejoin"), ("b", "live-prune")])
def test_a_prune_of_a_running_member_explains_nothing_once_all_list_it_again(back: str, prior_event: str) -> None:
    views = [*seen_by_both(11, "none"), *(saw(20, observer, "c", "alive") for observer in back)]
    assert f"running-as-leaving-after-{prior_event}" in names(prune(10, "c"), views, saw(200, "b", "c", "leaving"))


@pytest.mark.parametrize(
    ("log", "name"),
    [
        (GO, "crash-panic-index-out-of-range-with-length-in-memberlist-memberlist-probe"),
        (PYTHON, "crash-keyerror"),
        (RUST, "crash-panicked-at-src-ring-rs-ring-is-empty"),
        (C, "crash-totemsrp-c-orf_token_rtr-assertion-range-failed"),
        (VALKEY, "crash-cluster-c-n-null-is-not-true"),
        (PYTHON + "all is well\n" * 10, "crash-signal-6"),
        (GROUP, "crash-struct-error-too-short-in-decode"),
        (NODE, "crash-rangeerror-err_out_of_range-too-large"),
        (
            "panic: 8f3a1c2e-ab4f-4cde-b1fa-12ab34cd56ef is not in /tmp/moot-k_xwabz/run-1/raft.db",
            "crash-panic-is-not-in-raft-db",
        ),
    ],
    ids=["go", "python", "rust", "c", "valkey", "survived", "group", "node", "varying"],
)
def test_a_crash_is_named_after_its_message(log: str, name: str) -> None:
    end = Life(10, "c", LifeEvent.KILLED, is_unasked=True, exit_code=-6, output=last_output(log))
    assert names(end, seen_by_both(15, "failed")) == {name}


@pytest.mark.parametrize(
    ("log", "expected"),
    [
        (PYTHON, "failed"),
        (RUST, "failed"),
        (PYTHON + "FATAL: unhandled exception\n", "failed"),
        ("FATAL: removed\n", "passed"),
        (PYTHON + "going on\n" * 9, "passed"),
    ],
)
def test_a_member_that_was_removed_may_exit_but_not_crash(log: str, expected: str) -> None:
    end = Life(12, "c", LifeEvent.ENDED, exit_code=1, output=last_output(log))
    assert outcome(with_capabilities(history(prune(10, "c"), end), POLLED), "no-unexpected-exits") == expected


@pytest.mark.parametrize(
    ("log", "name"),
    [
        (PYTHON + "FATAL: the journal is corrupt\n", "crash-fatal-the-journal-is-corrupt-after-keyerror"),
        ("FATAL: unexpected error\n" + PYTHON, "crash-keyerror"),
        (PYTHON.replace("KeyError: 7", "ring.Broken: FATAL: no peers"), "crash-ring-broken-fatal-no-peers"),
        (RUST.replace("ring is empty", "fatal: empty"), "crash-panicked-at-src-ring-rs-fatal-empty"),
    ],
    ids=["both", "announced", "within a traceback", "within a panic"],
)
def test_an_earlier_error_does_not_hide_the_reason_of_an_exit(log: str, name: str) -> None:
    end = Life(10, "c", LifeEvent.ENDED, exit_code=3, output=last_output(log))
    assert names(end, seen_by_both(15, "failed")) == {name}


def test_the_summary_quotes_a_crash(tmp_path: Path) -> None:
    end = Life(10, "c", LifeEvent.ENDED, exit_code=1, output=last_output(PYTHON))
    write_report([result_of(history(end, seen_by_both(15, "failed")))], tmp_path)
    text = (tmp_path / "summary.md").read_text()
    assert text.startswith("# moot: a member exited unexpectedly with code 1: KeyError: 7\n")
    assert "    peers[name]\n" in text


@pytest.mark.parametrize(
    ("goal", "first", "is_needed"),
    [
        ("colour=blue", ("red", "red", "red"), True),
        ("colour=blue", ("blue", "red", "red"), True),
        ("colour=blue", ("blue", "blue", "blue"), False),
        ("any colour=blue", ("red", "red", "red"), True),
        ("any colour=blue", ("blue", "red", "red"), False),
    ],
)
def test_a_goal_needs_its_operations_unless_the_value_was_there_at_first(
    goal: str, first: tuple[str, ...], is_needed: bool
) -> None:
    start: list[Record] = [Waited(3, parse_goal("agreed"), 1, True, True)]
    start += [Value(2, name, "colour", colour) for name, colour in zip(NAMES, first, strict=True)]
    obstacle = Obstacle("a has another colour", Symptom("a", "colour", Truth.CONNECTED, Claim.DIFFERENT))
    missed = Waited(50, parse_goal(goal), 30, False, obstacles=(obstacle,))
    (whole,) = failures_of(result_of(history(start, Command(10, Custom("write", "blue", by=("a",))), missed)))
    (smaller,) = failures_of(result_of(history(start, missed)))
    assert whole.is_like(smaller) is not is_needed


@pytest.mark.parametrize(("first", "name"), [("follower", "never-leader"), ("leader", "connected-as-missing")])
def test_a_finding_says_if_no_member_ever_had_the_role(first: str, name: str) -> None:
    obstacle = Obstacle("no running member has it", Symptom("", "role", Truth.CONNECTED, Claim.MISSING))
    missed = Waited(50, parse_goal("any role=leader"), 30, False, obstacles=(obstacle,))
    roles = [Value(2, "a", "role", first), Value(5, "a", "role", "follower")]
    (failure,) = failures_of(result_of(history(roles, missed)))
    assert failure.name == name
    assert (failure.summary == "no member ever had the role 'leader'") == (first == "follower")
