"""The checks that apply after a force-leave or a prune."""

import pytest
from msgspec.structs import replace

from moot.lab.history.records import Command, Life, LifeEvent, Overload, Record
from moot.lab.language.operations import Join, Prune, Start
from tests.support.runs import (
    POLLED,
    crash,
    fault,
    force_leave,
    history,
    life,
    outcome,
    prune,
    saw,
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
