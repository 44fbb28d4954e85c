"""The checks that apply after a force-leave or a prune."""

from collections.abc import Callable, Iterable

import pytest
from msgspec.structs import replace

from moot.lab.checks.builtin.removals import LeftStaysLeft
from moot.lab.checks.context import CheckContext
from moot.lab.checks.judge import judge
from moot.lab.checks.results import Result
from moot.lab.history.capabilities import MOOT, Capabilities
from moot.lab.history.records import Command, Life, LifeEvent, Overload, Record
from moot.lab.language.operations import Join, Prune, Start
from moot.lab.language.scenario import Scenario
from tests.support.runs import (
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
    symptoms,
    with_capabilities,
)

DROPPED = [prune(10, "c"), saw(10.1, "a", "c", "none"), saw(11, "b", "c", "none")]
STARTED_FRESH = [life(20, "c", "started"), Command(21, Start(("c",), fresh=True), seconds=1.5)]
DOWN_MEANWHILE = [crash(5, "b"), *DROPPED[:2], life(30, "b", "started"), saw(31, "b", "c", "alive")]


@pytest.mark.parametrize(
    ("records", "expected"),
    [
        (DROPPED, []),
        ([*DROPPED, saw(70, "b", "c", "alive")], ["b c pruned-as-alive"]),
        (DROPPED[:2], ["b c pruned-as-alive"]),
        ([*DROPPED[:2], *fault(9, 40, "cut b"), saw(41, "b", "c", "none")], []),
        ([*DROPPED, Command(60, Join(("c",), ("a",))), saw(70, "b", "c", "alive")], []),
        ([*DROPPED, crash(50, "c"), life(60, "c", "started"), saw(70, "b", "c", "alive")], []),
        ([*DROPPED, prune(20, "b"), saw(20.1, "a", "b", "none")], []),  # c is out, and gets no more news
        (DOWN_MEANWHILE, ["b c pruned-as-alive"]),
        ([*DOWN_MEANWHILE, saw(33, "b", "c", "none")], []),
    ],
)
def test_a_pruned_member_stays_out_until_it_is_asked_back(records: list[Record], expected: list[str]) -> None:
    run = with_capabilities(history(records), POLLED)
    assert symptoms(run, "prune-is-final", within=5.0) == expected
    assert outcome(run, "prune-is-final", within=5.0) == ("failed" if expected else "passed")


@pytest.mark.parametrize(
    "records",
    [[prune(98, "c")], [*DROPPED[:2], Overload(30, 21, "machine"), saw(31, "b", "c", "none")]],
    ids=["too early", "stall"],
)
def test_a_view_that_had_no_time_is_not_blamed(records: list[Record]) -> None:
    assert outcome(with_capabilities(history(records), POLLED), "prune-is-final", within=5.0) == "inconclusive"


@pytest.mark.parametrize(
    ("records", "expected"),
    [
        ([prune(10, "c"), life(11, "c", "ended")], "passed"),
        ([prune(10, "c"), *fault(5, 80, "cut c"), life(81, "c", "ended")], "passed"),
        ([crash(5, "c"), prune(10, "c"), life(80, "c", "started"), life(83, "c", "ended")], "passed"),
        ([prune(10, "c"), life(81, "c", "ended")], "failed"),
        ([prune(10, "c"), *fault(5, 80, "cut a<>b"), life(81, "c", "ended")], "failed"),
        ([*DROPPED, saw(12, "a", "c", "alive"), life(20, "c", "ended")], "failed"),
        ([crash(5, "c"), prune(10, "c"), *STARTED_FRESH, life(23, "c", "ended")], "failed"),
        ([prune(10, "c"), life(11, "b", "ended")], "failed"),
        ([prune(10, "c"), life(9, "c", "ended")], "failed"),
        ([prune(10, "c"), Life(11, "c", LifeEvent.KILLED, is_unasked=True)], "failed"),
        ([Command(10, Prune(("c",), by=("a",)), error="no"), life(11, "c", "ended")], "failed"),
    ],
)
def test_a_member_may_exit_when_it_learns_of_its_removal(records: list[Record], expected: str) -> None:
    assert outcome(with_capabilities(history(records), POLLED), "no-unexpected-exits") == expected
    assert outcome(history(records), "no-unexpected-exits") == "failed"  # moot's agents never may


@pytest.mark.parametrize(("status", "expected"), [("failed", ["b c left-as-failed"]), ("none", [])])
def test_only_a_sender_that_lists_a_member_can_keep_the_news_of_its_removal(status: str, expected: list[str]) -> None:
    before = [crash(5, "c"), saw(8, "a", "c", status), saw(8, "b", "c", "failed")]
    shown = [saw(20.1, "a", "c", "left")] if status == "failed" else []
    run = history(before, fault(15, 40, "partition b"), force_leave(20, "c"), shown)
    assert symptoms(run, "left-stays-left", within=5.0) == expected


@pytest.mark.parametrize(("refuted_at", "expected"), [(62, []), (90, ["a c running-as-leaving"])])
def test_a_member_has_to_refute_a_force_leave_only_once_intents_get_through(
    refuted_at: float, expected: list[str]
) -> None:
    leaving = [saw(20.1, "a", "c", "leaving"), saw(refuted_at, "a", "c", "alive")]
    run = history(fault(15, 60, "drop leave-intent"), force_leave(20, "c"), leaving)
    assert symptoms(run, "convergence", within=5.0) == expected


def test_a_drop_that_leaves_the_intents_another_path_excuses_nothing() -> None:
    run = history(
        fault(15, 60, "drop leave-intent a>c"), force_leave(20, "c"), saw(20.1, "a", "c", "leaving"), end=59
    )
    assert symptoms(run, "convergence", within=5.0) == ["a c running-as-leaving"]


@pytest.mark.parametrize(("refuted_at", "expected"), [(80, []), (25, ["b c running-as-leaving"])])
def test_a_removal_can_spread_for_as_long_as_its_sender_shows_it(refuted_at: float, expected: list[str]) -> None:
    at_sender = [saw(20.1, "a", "c", "none"), saw(refuted_at, "a", "c", "alive")]
    late = [saw(79, "b", "c", "leaving"), saw(80, "b", "c", "alive")]
    assert symptoms(history(prune(20, "c"), at_sender, late), "accuracy") == expected


@pytest.mark.parametrize(
    ("again", "more", "expected"),
    [
        ("leaving", [], ["b c running-as-leaving"]),
        ("none", [], []),  # Serf completes a prune in spite of the refutation
        ("leaving", [prune(20.5, "c")], []),
        ("leaving", [saw(20.1, "a", "c", "leaving"), saw(26, "a", "c", "alive")], []),
    ],
    ids=["old news", "next stage", "second request", "the sender still shows it"],
)
def test_a_removal_explains_nothing_more_once_it_is_refuted(
    again: str, more: list[Record], expected: list[str]
) -> None:
    refuted = [prune(20, "c"), saw(21, "b", "c", "leaving"), saw(22, "b", "c", "alive")]
    assert symptoms(history(refuted, more, saw(25, "b", "c", again)), "accuracy") == expected


def test_a_prune_takes_the_place_of_a_force_leave() -> None:
    failed = [crash(5, "c"), saw(8, "a", "c", "failed"), saw(8, "b", "c", "failed")]
    removed = [force_leave(20, "c"), saw(20.1, "a", "c", "left"), prune(30, "c"), saw(30.1, "a", "c", "none")]
    run = history(failed, fault(15, 40, "partition b"), removed)
    assert symptoms(run, "left-stays-left", within=5.0) == []
    assert symptoms(run, "prune-removes-dead", within=5.0) == ["b c pruned-as-failed"]


def test_a_prune_is_judged_in_a_list_that_has_dropped_the_member_already() -> None:
    run = history(crash(5, "c"), saw(8, "a", "c", "none"), saw(8, "b", "c", "none"), prune(20, "c"))
    assert outcome(with_capabilities(run, replace(POLLED, has_left=False)), "prune-removes-dead") == "passed"


@pytest.mark.parametrize(("healed_at", "expected"), [(30, "inconclusive"), (15, "failed")])
def test_a_sender_that_was_cut_off_since_a_restart_prunes_an_earlier_process(healed_at: float, expected: str) -> None:
    restart = [crash(6, "c"), life(10, "c", "started"), crash(12, "c")]
    views = [saw(21, "a", "c", "none"), saw(31, "b", "c", "none"), saw(32, "a", "c", "alive")]
    assert (
        outcome(history(fault(5, healed_at, "partition a"), restart, prune(20, "c"), views), "prune-removes-dead")
        == expected
    )


def test_a_sender_hears_of_a_restart_only_when_it_has_found_the_others_again() -> None:
    restart = [crash(6, "c"), saw(9, "a", "b", "failed"), life(10, "c", "started"), crash(12, "c")]
    missed = history(
        fault(5, 15, "partition a"), restart, prune(20, "c"), saw(21, "a", "c", "none"), saw(30, "a", "b", "alive")
    )
    assert outcome(missed, "prune-removes-dead", within=10.0) == "inconclusive"


def leave_seen_as_failure(observers: str) -> list[Record]:
    return [life(10, "c", "leaving"), life(11, "c", "left"), *(saw(11, each, "c", "failed") for each in observers)]


def test_the_empty_list_of_a_new_process_does_not_show_a_leave() -> None:
    restart = [crash(10, "a"), life(10, "a", "started"), saw(10, "a", "c", "none"), saw(10.1, "a", "c", "alive")]
    leave = leave_seen_as_failure("ab")
    assert symptoms(history(fault(5, 15, "drop leave-intent"), restart, leave), "left-stays-left") == []


@pytest.mark.parametrize(("cut_off", "expected"), [("d", ["a c left-as-failed"]), ("b,d", [])])
def test_the_gossip_about_a_leave_may_go_only_to_those_that_are_cut_off(cut_off: str, expected: list[str]) -> None:
    leave = leave_seen_as_failure("abd")
    run = history(fault(9, 15, f"partition {cut_off}"), leave, names="abcd")
    assert symptoms(run, "left-stays-left")[:1] == expected


# the removal of a member that is paused or cut off

FOR_GOOD = 9999
NOTICED = [saw(10, "a", "c", "failed"), saw(10, "b", "c", "failed")]
ONLY_SENDER = [prune(20, "c"), saw(20.1, "a", "c", "none")]
PRUNED = [*ONLY_SENDER, saw(20.2, "b", "c", "none")]


def judged(*parts: Record | Iterable[Record], program: Capabilities = MOOT, end: float = 400) -> Result:
    """Four members, judged by the default checks. Events at `FOR_GOOD` never happen."""
    run = with_capabilities(history(*parts, names="abcd", end=end), program, "abcd")
    records = [record for record in run.records if record.at <= end]
    return judge(Scenario(name="test"), replace(run, records=records), lambda _: ())


def violations(result: Result) -> list[str]:
    """Those that the checks for removals have found."""
    verdicts = (each for expect, each in result.verdicts if expect.check in ("left-stays-left", "prune-removes-dead"))
    found = (piece.symptom for each in verdicts for piece in each.evidence)
    return [f"{symptom.observer} {symptom.name}" for symptom in found if symptom]


SPLIT = [*fault(5, FOR_GOOD, "partition c,d"), *NOTICED]
HEAL = fault(5, 40, "partition c,d")[1:]


@pytest.mark.parametrize(
    ("records", "expected"),
    [
        pytest.param([], ["b pruned-as-failed"], id="nothing changes"),
        pytest.param([crash(30, "a"), started(31, "a")], [], id="the only process with the news exits"),
        pytest.param([started(30, "e")], ["b pruned-as-failed"], id="a new member"),
        pytest.param([crash(30, "d"), started(31, "d")], ["b pruned-as-failed"], id="a restart on the other side"),
        pytest.param([crash(30, "c")], ["b pruned-as-failed"], id="the member crashes"),
        pytest.param([crash(30, "c"), started(31, "c")], [], id="the member restarts"),
        pytest.param(pause(30, 35, "b"), ["b pruned-as-failed"], id="a pause on the sender's side"),
        pytest.param(HEAL, [], id="a heal"),
        pytest.param([crash(30, "c"), *HEAL], [], id="a peer may have its last news"),
        pytest.param([crash(30, "d"), started(31, "d"), crash(35, "c"), *HEAL], [], id="so may a new process"),
        pytest.param([crash(30, "c"), crash(30, "d"), *HEAL], ["b pruned-as-failed"], id="no process has news"),
    ],
)
def test_a_removal_stands_until_the_senders_side_can_have_news(records: list[Record], expected: list[str]) -> None:
    assert violations(judged(SPLIT, ONLY_SENDER, records)) == expected


@pytest.mark.parametrize("removal", [force_leave, prune])
@pytest.mark.parametrize(
    ("before", "is_judged"),
    [
        pytest.param([life(5, "c", "paused"), *NOTICED], True, id="paused"),
        pytest.param(SPLIT, True, id="cut off"),
        pytest.param([*SPLIT, crash(12, "c"), started(13, "c")], True, id="restarted on the other side"),
        pytest.param([life(19, "c", "paused")], False, id="still listed as alive"),
        pytest.param([*fault(5, FOR_GOOD, "cut a<>c"), *NOTICED], False, id="heard through others"),
    ],
)
def test_the_removal_of_a_running_member_counts_once_the_sender_has_lost_it(
    removal: Callable[[float, str], Record], before: list[Record], is_judged: bool
) -> None:
    assert bool(violations(judged(before, removal(20, "c")))) == is_judged


def test_a_view_that_can_hear_the_member_is_not_concerned() -> None:
    lost = [saw(10, pair[0], pair[1], "failed") for pair in ("ad", "bd", "ca", "cb", "da", "db")]
    result = judged(SPLIT, lost, PRUNED)
    assert (result.outcome, result.unchecked_end) == ("passed", "")


@pytest.mark.parametrize(("back_at", "expected"), [(299.6, []), (298, ["b pruned-as-alive"])])
def test_a_member_may_return_just_before_its_resume_is_recorded(back_at: float, expected: list[str]) -> None:
    paused = [*pause(5, 300, "c"), *NOTICED, saw(10, "d", "c", "none")]
    assert violations(judged(paused, PRUNED, saw(back_at, "b", "c", "alive"))) == expected


@pytest.mark.parametrize(("status", "expected"), [("alive", []), ("failed", ["b pruned-as-failed"])])
def test_late_news_may_bring_a_paused_member_back(status: str, expected: list[str]) -> None:
    paused = [*fault(2, 30, "delay 10s c>b"), life(15, "c", "paused"), *NOTICED, saw(10, "d", "c", "none")]
    assert violations(judged(paused, PRUNED, saw(22, "b", "c", status), saw(27, "b", "c", "none"))) == expected


# the sender of a removal that has ended

CRASHED = [crash(5, "c"), *NOTICED]


def all_drop(at: float) -> list[Record]:
    return [saw(at, observer, "c", "none") for observer in "abd"]


@pytest.mark.parametrize(
    ("records", "expected"),
    [
        pytest.param([*CRASHED, started(31, "c")], ["a left-as-failed"], id="a restart"),
        pytest.param([*NOTICED, *fault(5, 31, "cut c")], ["a left-as-failed"], id="a heal"),
        pytest.param([*CRASHED, prune(31, "c"), *all_drop(31.1)], ["a left-as-failed"], id="a prune"),
        pytest.param([*CRASHED, crash(31, "a"), started(32, "a"), started(40, "c")], ["a left-as-failed"], id="both"),
        pytest.param([*CRASHED, started(29, "c")], [], id="too soon"),
        pytest.param([*CRASHED, saw(45, "a", "c", "left"), started(50, "c")], [], id="slow, but shown"),
        pytest.param([*CRASHED, *pause(25, 40, "a"), started(45, "c")], [], id="the sender was paused"),
        pytest.param([crash(19, "c"), started(31, "c")], [], id="it was listed as alive"),
    ],
)
def test_a_return_does_not_hide_a_removal_without_effect(records: list[Record], expected: list[str]) -> None:
    assert violations(judged(force_leave(20, "c"), records)) == expected


@pytest.mark.parametrize(
    ("program", "more", "back_at", "expected"),
    [
        pytest.param(POLLED, [], 30.3, "inconclusive", id="within one poll"),
        pytest.param(POLLED, [], 31, "failed", id="after one poll"),
        pytest.param(MOOT, [Overload(26, 3, "machine")], 31, "inconclusive", id="a stall"),
        pytest.param(replace(MOOT, time_factor=2), [], 39, None, id="a slow program"),
    ],
)
def test_the_senders_limit_allows_for_the_lab_and_the_program(
    program: Capabilities, more: list[Record], back_at: float, expected: str | None
) -> None:
    result = judged(CRASHED, force_leave(20, "c"), more, started(back_at, "c"), program=program)
    assert {expect.check: each.outcome for expect, each in result.verdicts}.get("left-stays-left") == expected


def test_within_gives_a_slow_sender_more_time() -> None:
    run = history(CRASHED, force_leave(20, "c"), started(40, "c"))
    assert "set `within`" in LeftStaysLeft().verdict(CheckContext(run)).evidence[0].text
    assert outcome(run, "left-stays-left", within=25.0) == "inconclusive"


@pytest.mark.parametrize(
    ("records", "until"),
    [
        pytest.param(all_drop(20.1), 30.1, id="the member must stay out"),
        pytest.param(all_drop(35), 45, id="the prune shows late"),
        pytest.param([*all_drop(20.1), started(21, "c")], 31, id="it has restarted"),
    ],
)
def test_a_run_watches_whether_a_removal_lasts(records: list[Record], until: float) -> None:
    result = judged(CRASHED, prune(20, "c"), records, end=records[-1].at + 1)
    assert dict(result.undecided).get("recovery") == pytest.approx(until, abs=0.01)
