"""Every checker: when it passes, when it fails, and when it is inconclusive."""

from math import inf, nextafter

import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from moot.lab.checks.registry import CHECKERS
from moot.lab.checks.verdicts import EVIDENCE_MAX, Outcome
from moot.lab.history.capabilities import Observable
from moot.lab.history.history import History
from moot.lab.history.records import (
    Command,
    EventDelivered,
    EventSent,
    HttpProbe,
    KeyState,
    Listing,
    Overload,
    Record,
    Refuted,
    Sample,
    Value,
    Waited,
)
from moot.lab.history.symptoms import Claim, Obstacle, Symptom, Truth
from moot.lab.language.goals import Agreed
from moot.lab.language.operations import Join, Leave, Start
from tests.support.runs import (
    POLLED,
    crash,
    fault,
    history,
    life,
    outcome,
    pause,
    prune,
    saw,
    symptoms,
    verdict,
    with_capabilities,
)

PASSED, FAILED, INCONCLUSIVE = Outcome.PASSED, Outcome.FAILED, Outcome.INCONCLUSIVE


def all_saw(at: float, subject: str, status: str, *, by: str = "ab") -> list[Record]:
    return [saw(at, observer, subject, status) for observer in by]


NEED_NO_EVENT = ("accuracy", "convergence", "no-unexpected-exits", "responsiveness")
"""The checks that can judge a run in which nothing happens."""
DETECTED = [crash(10, "c"), *all_saw(15, "c", "failed")]
LEFT = [life(10, "c", "leaving"), life(12, "c", "left"), *all_saw(11, "c", "leaving"), *all_saw(13, "c", "left")]


@pytest.mark.parametrize(
    ("checker", "records"),
    [
        *(
            (name, [])
            for name, checker in CHECKERS.items()
            if name not in NEED_NO_EVENT and Observable.VALUES not in checker().needs()
        ),
        ("detection", [crash(75, "c")]),  # the run is too short
        ("detection", [crash(10, "c"), life(12, "c", "started")]),
        ("prune-removes-dead", [prune(20, "c")]),  # the member is running
        ("prune-removes-dead", [*DETECTED, prune(90, "c")]),
        ("no-resurrection", [crash(10, "c")]),
        ("left-stays-left", [life(98, "c", "left")]),
        ("delivery", [EventSent(90, "a", "deploy", "v"), EventDelivered(91, "a", "deploy", "v", 1)]),
        ("http-responds", [life(9, "a", "paused"), HttpProbe(10, "a")]),
    ],
)
def test_a_checker_is_inconclusive_without_its_events_or_enough_time(checker: str, records: list[Record]) -> None:
    if checker == "monotonic-incarnations":
        assert outcome(History(["a"]), checker) is INCONCLUSIVE
    else:
        assert outcome(history(*records), checker) is INCONCLUSIVE


# detection


def test_all_running_members_must_notice_a_crash_in_time() -> None:
    run = history(DETECTED)
    assert outcome(run, "detection", within=5.0) is PASSED
    assert outcome(run, "detection", within=4.9) is FAILED
    missed = [crash(10, "c"), *all_saw(15, "c", "failed", by="a")]
    [evidence] = verdict(history(missed), "detection").evidence
    assert evidence.text == "b listed c as alive for at least 90s after it crashed (limit: 45s)"
    assert evidence.symptom == Symptom("b", "c", Truth.DEAD, Claim.ALIVE)


@pytest.mark.parametrize(
    ("exemption", "expected"),
    [
        ([life(11, "b", "paused")], PASSED),
        (fault(9, 200, "cut b")[:1], PASSED),
        ([crash(20, "b")], PASSED),
        ([*pause(11, 30, "b"), saw(50, "b", "c", "failed")], PASSED),
        (pause(11, 30, "b"), FAILED),
        (fault(11, 30, "cut b"), FAILED),
        (fault(11, 200, "cut a<>b")[:1], FAILED),
        (pause(30, 80, "b"), INCONCLUSIVE),
    ],
)
def test_an_observer_that_is_held_up_gets_more_time(exemption: list[Record], expected: Outcome) -> None:
    noticed = [*all_saw(15, "c", "failed", by="ad"), *all_saw(35, "b", "failed", by="ad")]
    assert outcome(history(crash(10, "c"), noticed, exemption, names="abcd"), "detection", within=30.0) is expected


def test_a_verdict_names_what_kept_an_observer_from_being_judged() -> None:
    run = history(crash(10, "c"), life(11, "b", "paused"), saw(15, "a", "c", "failed"), saw(15, "a", "b", "failed"))
    assert verdict(run, "detection").in_full.endswith("some of the time was not judged, because of pause b")


def test_a_restart_does_not_make_the_detection_of_another_crash_inconclusive() -> None:
    assert outcome(history(DETECTED, crash(50, "b"), life(50.1, "b", "started")), "detection") is PASSED


@pytest.mark.parametrize(
    ("records", "expected"),
    [
        ([life(10, "c", "paused")], ["a c paused-as-alive"]),
        (fault(10, 200, "cut c")[:1], ["a c unreachable-as-alive"]),
        (fault(10, 200, "cut c>all")[:1], ["a c unreachable-as-alive"]),
        (fault(10, 50, "cut c"), []),
        # some of its messages still arrive
        (fault(10, 200, "cut all>c")[:1], []),
        (fault(10, 200, "cut c<>a")[:1], []),
        (fault(10, 200, "cut c udp")[:1], []),
        (fault(10, 200, "cut c port gossip")[:1], []),
    ],
)
def test_a_member_that_nobody_can_hear_must_be_marked_as_gone(records: list[Record], expected: list[str]) -> None:
    assert symptoms(history(records, saw(20, "b", "c", "failed")), "detection") == expected


@pytest.mark.parametrize(
    ("records", "expected"),
    [([], ["a d dead-as-alive", "b d dead-as-alive", "c d dead-as-alive"]), ([crash(10, "c")], [])],
)
def test_a_list_that_needs_a_majority_is_judged_only_with_one(records: list[Record], expected: list[str]) -> None:
    run = with_capabilities(
        history(crash(10, "d"), records, names="abcd"), replace(POLLED, needs_majority=True), "abcd"
    )
    assert symptoms(run, "detection") == symptoms(run, "convergence") == expected


@pytest.mark.parametrize(("masters", "is_judged"), [("abe", True), ("ade", False)])
def test_a_majority_needs_most_of_the_voters(masters: str, is_judged: bool) -> None:
    roles = [Value(1, name, "role", "master" if name in masters else "replica") for name in "abcde"]
    capabilities = replace(POLLED, needs_majority=True, voters=(("role", "master"),))
    run = with_capabilities(history(roles, crash(10, "d"), crash(10, "e"), names="abcde"), capabilities, "abcde")
    assert bool(symptoms(run, "detection")) is is_judged


@pytest.mark.parametrize(("error", "is_judged"), [("", True), ("the pool did not take b", False)])
def test_a_process_that_was_turned_away_does_not_count_for_a_majority(error: str, is_judged: bool) -> None:
    restart = [crash(5, "b"), life(6, "b", "started"), Command(7, Start(("b",)), seconds=2, error=error)]
    run = with_capabilities(
        history(restart, crash(10, "c")), replace(POLLED, needs_majority=True, needs_admission=True)
    )
    assert ("a c dead-as-alive" in symptoms(run, "detection")) is is_judged


def test_detection_measures_the_first_and_the_last_member() -> None:
    run = history(crash(10, "c"), saw(12, "a", "c", "failed"), saw(16, "b", "c", "failed"))
    assert verdict(run, "detection").metrics == {"first": 2.0, "median": 4.0, "p99": 6.0, "last": 6.0}


# accuracy


def test_the_failure_of_a_running_member_is_false_and_has_a_source() -> None:
    run = history(
        saw(40, "a", "c", "suspect", accuser="b"),
        saw(44, "a", "c", "failed", accuser="b", confirmed=2),
        Refuted(45, "c", 2, "b"),
        saw(46, "a", "c", "alive", incarnation=2),
    )
    found = verdict(run, "accuracy")
    assert found.outcome is FAILED
    assert found.evidence[0].text == (
        "a listed c as failed, although c was running (1 false failure, limit: 0); "
        "accused by b, confirmed by 2 others, "
        "refuted after 1s, listed as alive again after 2s"
    )
    assert outcome(run, "accuracy", max_false_failures=1) is PASSED
    assert outcome(run, "accuracy", max_false_failures=1, max_per_view=0) is FAILED
    assert outcome(run, "accuracy", max_per_view=1) is PASSED
    assert outcome(run, "accuracy", max_false_failures=0, max_per_view=1) is FAILED


def test_false_suspicions_are_reported_and_count_on_request() -> None:
    run = history(saw(40, "a", "c", "suspect", accuser="b"), saw(41, "a", "c", "alive", incarnation=2))
    found = verdict(run, "accuracy")
    assert (found.outcome, found.metrics["false_suspicions"]) == (PASSED, 1)
    assert found.in_full.endswith(", 1 false suspicion")
    strict = verdict(run, "accuracy", max_false_suspicions=0)
    assert strict.evidence[0].text.startswith("a suspected c, although c was running (1 false suspicion, limit: 0)")
    caused = history(crash(39, "c"), saw(40, "a", "c", "suspect", accuser="b"))
    assert outcome(caused, "accuracy", max_false_suspicions=0) is PASSED


def test_a_suspicion_that_expires_counts_once() -> None:
    run = history(
        saw(40, "a", "c", "suspect"), saw(44, "a", "c", "suspect", confirmed=1), saw(44, "a", "c", "failed")
    )
    assert verdict(run, "accuracy").metrics["false_suspicions"] == 1


@pytest.mark.parametrize(
    "cause",
    [
        [life(39, "c", "paused"), life(40, "c", "resumed")],
        [life(39, "c", "killed"), life(40, "c", "started")],
        [life(39, "c", "leaving")],
        fault(20, 35, "partition c"),
        fault(20, 80, "cut c>a"),
        [life(30, "a", "paused"), life(43, "a", "resumed")],
        [life(30, "b", "paused"), life(40, "b", "resumed"), saw(42, "b", "c", "suspect")],
    ],
)
def test_a_failure_with_a_cause_is_not_false(cause: list[Record]) -> None:
    run = history(cause, saw(44, "a", "c", "failed"), saw(46, "a", "c", "alive"))
    assert outcome(run, "accuracy") is PASSED


@pytest.mark.parametrize(
    ("accuser", "elsewhere"),
    [
        ("", [life(5, "d", "paused")]),
        ("a", [life(20, "d", "paused"), life(40, "d", "resumed")]),
        ("a", [crash(35, "d")]),
        ("a", fault(5, 90, "cut d")),
        ("a", fault(5, 90, "clock d +1h")),
    ],
)
def test_a_fault_of_one_member_is_no_cause_for_failures_of_others(accuser: str, elsewhere: list[Record]) -> None:
    false = [saw(44, "a", "c", "failed", accuser=accuser), saw(46, "a", "c", "alive", incarnation=2)]
    run = history(elsewhere, false, names="abcd")
    assert outcome(run, "accuracy") is FAILED


def test_a_slow_member_counts_unless_only_healthy_ones_are_wanted() -> None:
    run = history(fault(20, 80, "slow c 2s"), saw(44, "a", "c", "failed"))
    assert outcome(run, "accuracy") is FAILED
    assert outcome(run, "accuracy", healthy_only=True) is PASSED


# convergence


def test_a_restart_may_follow_an_exit_within_a_rounding_error() -> None:
    run = history(life(10.0, "c", "killed"), life(nextafter(10.0, inf), "c", "started"))
    assert outcome(run, "convergence", within=10.0) is FAILED  # the new process never lists a member


def healed(*more: Record, end: float = 100.0) -> History:
    split = [*all_saw(12, "c", "failed"), saw(12, "c", "a", "failed"), saw(12, "c", "b", "failed")]
    return history(fault(10, 20, "partition c"), split, more, end=end)


def back(at: float, pairs: str) -> list[Record]:
    return [saw(at, pair[0], pair[1], "alive") for pair in pairs.split()]


def test_views_converge_if_they_agree_after_the_fault_and_do_not_diverge_again() -> None:
    run = healed(*back(25, "ac bc ca"), *back(28, "cb"))
    found = verdict(run, "convergence", within=10.0)
    assert found.outcome is PASSED
    assert found.metrics["slowest"] == pytest.approx(8.0)
    assert outcome(run, "convergence", within=7.9) is FAILED
    split = healed(*back(25, "ac bc ca cb"), saw(50, "a", "c", "failed"))
    assert verdict(split, "convergence", within=10.0).evidence[0].text == (
        "a listed c as failed from 30s to at least 80s after `partition c` ended, although c was running (limit: 10s)"
    )


@pytest.mark.parametrize(
    "lasting",
    [
        [life(10, "d", "paused"), *all_saw(12, "d", "failed", by="abc")],
        *(fault(10, 90, operation) for operation in ("clock d +1h", "cut d", "partition d")),
        [*fault(10, 90, "cut d"), crash(10, "d"), *all_saw(12, "d", "failed", by="abc")],
    ],
)
def test_a_lasting_fault_of_one_member_does_not_hide_that_others_disagree(lasting: list[Record]) -> None:
    assert outcome(history(lasting, names="abcd"), "convergence", within=30.0) is PASSED
    wrong = history(lasting, saw(15, "a", "c", "failed"), names="abcd")
    assert symptoms(wrong, "convergence", within=30.0) == ["a c running-as-failed"]


@pytest.mark.parametrize(
    "operations",
    [
        ["partition a,b"],
        ["cut all>d"],
        ["cut a<>c"],
        ["cut d<>c"],
        ["loss 100%"],
        ["cut a>c udp", "cut a>c tcp"],
    ],
)
def test_faults_that_separate_members_excuse_disagreement(operations: list[str]) -> None:
    faults = [record for operation in operations for record in fault(10, 200, operation)[:1]]
    run = history(faults, saw(15, "a", "c", "failed"), names="abcd")
    found = verdict(run, "convergence", within=30.0)
    assert found.outcome is not FAILED
    assert operations[0] in found.in_full


@pytest.mark.parametrize("operation", ["delay 1ms", "loss 30%", "slow d 1s", "cut d udp", "cut all tcp", "flood d"])
def test_other_faults_only_restart_the_clock(operation: str) -> None:
    def judged(*records: Record) -> Outcome:
        return outcome(history(fault(30, 100, operation)[0], records, names="abcd"), "convergence", within=30.0)

    wrong = [crash(10, "b"), *all_saw(11, "b", "failed", by="acd"), saw(15, "a", "c", "failed")]
    assert judged(*wrong, saw(59, "a", "c", "alive")) is PASSED
    assert judged(*wrong, saw(61, "a", "c", "alive")) is FAILED


def test_a_member_that_is_leaving_does_not_count_as_alive() -> None:
    run = history(fault(5, 6, "loss 5%"), saw(7, "a", "c", "leaving"))
    assert symptoms(run, "convergence") == ["a c running-as-leaving"]


def test_a_run_must_continue_after_its_last_fault() -> None:
    early = fault(5, 6, "loss 5%")
    found = verdict(healed(*early, end=20.0), "convergence", within=10.0)
    assert found.outcome is INCONCLUSIVE
    assert found.decided_at == 30.0
    assert outcome(healed(*early, end=25.0), "convergence", within=10.0) is INCONCLUSIVE
    assert outcome(healed(end=25.0), "convergence", within=60.0) is INCONCLUSIVE
    assert outcome(healed(*early, *back(25, "ac bc ca cb"), end=26.0), "convergence", within=10.0) is PASSED


def test_different_views_of_members_that_are_gone_count_only_on_request() -> None:
    run = history(crash(10, "c"), saw(15, "a", "c", "failed"), saw(15, "b", "c", "left"))
    assert outcome(run, "convergence", within=10.0) is PASSED
    assert outcome(run, "convergence", within=10.0, same_status=True) is FAILED


@pytest.mark.parametrize(("has_listed", "expected"), [(False, PASSED), (True, FAILED)])
def test_a_process_that_never_heard_of_a_member_need_not_list_it(has_listed: bool, expected: Outcome) -> None:
    restart = [crash(11, "b"), life(12, "b", "started"), saw(12.1, "b", "a", "alive"), saw(12.1, "b", "b", "alive")]
    dropped = [saw(13, "b", "c", "alive"), saw(15, "b", "c", "none")] if has_listed else []
    run = history(crash(10, "c"), restart, dropped, saw(15, "a", "c", "failed"))
    assert outcome(run, "convergence", within=10.0, same_status=True) is expected


# prune-removes-dead, no-resurrection, left-stays-left


def test_a_pruned_member_is_removed_and_does_not_return() -> None:
    pruned = [*DETECTED, prune(20, "c"), saw(21, "a", "c", "none")]
    removed = [*pruned, saw(21, "b", "c", "none")]
    assert outcome(history(removed), "prune-removes-dead") is PASSED
    again = verdict(history(removed, saw(50, "b", "c", "failed")), "prune-removes-dead")
    assert again.evidence[0].text == "b listed c as failed again 30s after it was pruned"
    assert (
        "b listed c as failed for at least 80s after it was pruned (limit: 60s)"
        in verdict(history(pruned), "prune-removes-dead", within=60.0).evidence[0].text
    )
    late = history(pruned, saw(90, "b", "c", "none"))
    assert outcome(late, "prune-removes-dead", within=60.0) is FAILED
    assert outcome(late, "prune-removes-dead", within=75.0) is PASSED
    restarted = history(removed, life(40, "c", "started"), all_saw(41, "c", "alive"))
    assert outcome(restarted, "prune-removes-dead") is outcome(restarted, "no-resurrection") is PASSED


@pytest.mark.parametrize(
    "unlisted",
    [
        [crash(5, "c"), crash(8, "b"), life(9, "b", "started"), saw(9, "b", "c", "none")],
        [crash(10, "c"), saw(10.1, "b", "c", "none")],
    ],
    ids=["new observer", "last message"],
)
def test_news_that_crosses_a_prune_is_no_violation(unlisted: list[Record]) -> None:
    crossing = [prune(10.05, "c"), saw(10.5, "b", "c", "alive"), saw(20, "a", "c", "none"), saw(20, "b", "c", "none")]
    assert outcome(history(*unlisted, crossing), "prune-removes-dead") is PASSED


@pytest.mark.parametrize("started_at", [9.9, 31])
def test_an_observer_that_has_not_met_a_dead_member_may_believe_old_news_only_once(started_at: float) -> None:
    restart = [crash(started_at - 1, "b"), life(started_at, "b", "started"), saw(started_at, "b", "c", "none")]
    learning = [saw(32, "b", "c", "failed"), saw(33, "b", "c", "alive"), saw(40, "b", "c", "failed")]
    assert outcome(history(DETECTED, restart, learning), "no-resurrection") is PASSED
    assert symptoms(history(DETECTED, restart, learning, saw(80, "b", "c", "alive")), "no-resurrection") == [
        "b c dead-as-alive"
    ]


def test_a_failed_member_must_not_be_listed_as_alive() -> None:
    assert outcome(history(DETECTED), "no-resurrection") is PASSED
    found = verdict(history(DETECTED, saw(50, "b", "c", "alive")), "no-resurrection")
    assert found.evidence[0].text == "b listed c as alive again 40s after it went down"


def test_a_member_that_left_stays_left_or_is_forgotten() -> None:
    assert outcome(history(LEFT), "left-stays-left") is PASSED
    assert outcome(history(LEFT, saw(50, "a", "c", "none")), "left-stays-left") is PASSED
    assert outcome(history(LEFT, saw(50, "a", "c", "failed")), "left-stays-left") is FAILED
    never = history(LEFT[:2], saw(13, "a", "c", "left"))
    assert "b listed c as alive" in verdict(never, "left-stays-left").evidence[0].text


# incarnations and Lamport times


def test_incarnations_and_lamport_times_never_fall_without_a_restart() -> None:
    before = saw(10, "a", "b", "alive", incarnation=3, ltime=5)
    assert (
        outcome(history(before, saw(20, "a", "b", "suspect", incarnation=3, ltime=5)), "monotonic-incarnations")
        is PASSED
    )
    found = verdict(history(before, saw(20, "a", "b", "suspect", incarnation=2, ltime=4)), "monotonic-incarnations")
    assert [piece.text for piece in found.evidence] == [
        "in the view of a, the incarnation of b fell from 3 to 2",
        "in the view of a, the Lamport time of b fell from 5 to 4",
    ]
    assert outcome(history(Sample(10, "a", ltime=7), Sample(11, "a", ltime=6)), "monotonic-incarnations") is FAILED
    restarted = [crash(20, "b"), life(21, "b", "started"), saw(22, "a", "b", "alive", incarnation=1, ltime=5)]
    samples = [Sample(10, "b", ltime=7), Sample(22, "b", ltime=1)]
    assert outcome(history(before, restarted, samples), "monotonic-incarnations") is not FAILED


@pytest.mark.parametrize(("back_at", "expected"), [(20, FAILED), (26, PASSED)])
def test_a_view_may_forget_the_incarnation_of_a_member_that_is_long_gone(back_at: float, expected: Outcome) -> None:
    run = history(saw(10, "a", "b", "failed", incarnation=3), saw(back_at, "a", "b", "alive", incarnation=2))
    assert outcome(run, "monotonic-incarnations") is expected


@pytest.mark.parametrize(
    ("at", "operation", "expected"),
    [
        (15, "clock a +30s", PASSED),
        (15, "clock a +1s", FAILED),
        (15, "clock c +30s", FAILED),
        (2, "clock a +30s", FAILED),
    ],
)
def test_a_view_forgets_by_its_own_clock(at: float, operation: str, expected: Outcome) -> None:
    returns = [saw(10, "a", "b", "failed", incarnation=3), saw(20, "a", "b", "alive", incarnation=3)]
    assert outcome(history(returns, fault(at, 50, operation)), "monotonic-incarnations") is expected


def test_a_force_leave_does_not_refresh_the_memory_of_a_failed_member() -> None:
    gone = [saw(10, "a", "b", "failed", incarnation=3), saw(40, "a", "b", "left", incarnation=3)]
    assert outcome(history(gone, saw(45, "a", "b", "alive", incarnation=2)), "monotonic-incarnations") is PASSED


@pytest.mark.parametrize(("incarnation", "expected"), [(3, FAILED), (4, PASSED), (None, PASSED)])
def test_a_member_returns_only_with_a_higher_incarnation(incarnation: int | None, expected: Outcome) -> None:
    run = history(saw(10, "a", "b", "failed", incarnation=3), saw(20, "a", "b", "alive", incarnation=incarnation))
    assert outcome(run, "monotonic-incarnations") is expected


def test_messages_from_before_a_restart_may_arrive_late() -> None:
    late = [
        saw(10, "a", "b", "alive", incarnation=2, ltime=5),
        crash(20, "b"),
        life(30, "b", "started"),
        saw(31, "a", "b", "alive", incarnation=1, ltime=5),
        saw(32, "a", "b", "failed", incarnation=2, ltime=5),
    ]
    again = saw(40, "a", "b", "alive", incarnation=1, ltime=5)
    assert outcome(history(*late, again), "monotonic-incarnations") is not FAILED
    assert outcome(history(*late, Refuted(31.5, "b", 2), again), "monotonic-incarnations") is FAILED


# events and keys


def delivered(at: float, by: str) -> list[Record]:
    return [EventDelivered(at, agent, "deploy", "v", 1) for agent in by]


SENT = EventSent(10, "a", "deploy", "v")


@pytest.mark.parametrize(
    ("records", "evidence"),
    [
        ([SENT, *delivered(11, "abc")], []),
        ([SENT, *delivered(11, "abcc")], ["c received the event `deploy` 2 times (limit: 1)"]),
        (
            [SENT, *delivered(11, "ab")],
            ["c did not receive the event `deploy` for at least 90s after it was sent (limit: 30s)"],
        ),
        (
            [SENT, *delivered(11, "ab"), *delivered(45, "c")],
            ["c did not receive the event `deploy` for 35s after it was sent (limit: 30s)"],
        ),
        ([SENT, *delivered(11, "ab"), crash(12, "c")], []),
        # the same event sent twice
        ([SENT, EventSent(20, "a", "deploy", "v"), *delivered(11, "abc"), *delivered(21, "abc")], []),
        ([SENT, EventSent(10.05, "a", "deploy", "v"), *delivered(10.01, "a"), *delivered(10.1, "abbcc")], []),
        (
            [SENT, EventSent(10.05, "a", "deploy", "v"), *delivered(11, "aabbc")],
            ["c did not receive the event `deploy` for at least 89.95s after it was sent (limit: 30s)"],
        ),
        (
            [SENT, EventSent(10.05, "a", "deploy", "v"), *delivered(11, "aabbccc")],
            ["c received the event `deploy` 3 times (limit: 2)"],
        ),
    ],
)
def test_each_event_is_delivered_to_each_member_once(records: list[Record], evidence: list[str]) -> None:
    found = verdict(history(*records), "delivery")
    assert [piece.text for piece in found.evidence] == evidence
    assert found.outcome is (FAILED if evidence else PASSED)
    assert all(piece.at > SENT.at for piece in found.evidence)


def test_all_running_members_have_the_same_keys_at_the_end() -> None:
    same = [KeyState(5, agent, ("k1",)) for agent in "abc"]
    assert outcome(history(same), "same-keys") is PASSED
    reordered = KeyState(5, "a", ("k1", "k2", "k3")), KeyState(5, "b", ("k1", "k3", "k2"))
    assert outcome(history(*reordered), "same-keys") is PASSED
    other = verdict(history(same, KeyState(50, "b", ("k2", "k1"))), "same-keys")
    assert other.evidence[0].text == "b ended with the keyring [k2, k1], but most members had the keyring [k1]"
    assert outcome(history(same, KeyState(50, "b", ("k2",)), crash(60, "b")), "same-keys") is PASSED


# HTTP, commands and waits


def test_http_answers_commands_and_waits_end_in_time() -> None:
    sample = history(HttpProbe(10, "a", 0.2))
    assert outcome(sample, "http-responds", within=0.2) is PASSED
    assert outcome(sample, "http-responds", within=0.1) is FAILED
    assert (
        verdict(history(HttpProbe(10, "a")), "http-responds").evidence[0].text
        == "a did not answer an HTTP request (limit: 1s)"
    )
    done = Command(10, Leave(("a",)), seconds=1.5)
    failed = Command(12, Join(("a",), ("b",)), seconds=0.5, error="connection refused")
    assert outcome(history(done), "operations-succeed", within=1.5) is PASSED
    assert outcome(history(done), "operations-succeed", within=1.4) is FAILED
    assert (
        verdict(history(done, failed), "operations-succeed").evidence[0].text
        == "`join a b` failed: connection refused"
    )
    assert outcome(history(done, failed), "operations-succeed", max_failures=1) is PASSED
    start, step = Waited(9, Agreed(), 9.0, True, is_startup=True), Waited(14, Agreed(), 5.0, True)
    assert verdict(history(start, step), "goals-reached").summary == "1 goal reached within 5s"
    assert outcome(history(start), "goals-reached") is INCONCLUSIVE
    obstacle = Obstacle("c has exited, but a lists it as alive", Symptom("a", "c", Truth.DEAD, Claim.ALIVE))
    missed = verdict(history(Waited(70, Agreed(), 30.0, False, obstacles=(obstacle,))), "goals-reached")
    assert (missed.outcome, missed.in_full) == (FAILED, "1 goal not reached in time")
    assert [(piece.text, piece.symptom) for piece in missed.evidence] == [
        ("`agreed` was not reached within 30s: c has exited, but a lists it as alive", obstacle.symptom)
    ]
    without_limit = Waited(70, Agreed(), 60.0, False, obstacles=(obstacle,), has_default_limit=True)
    by_default = verdict(history(without_limit), "goals-reached")
    assert "within 60s (set `within` to wait longer): c has" in by_default.evidence[0].text


# all checkers


def records() -> st.SearchStrategy[Record]:
    member = st.sampled_from("abc")
    at = st.floats(0, 100)
    status = st.sampled_from(["alive", "suspect", "leaving", "left", "failed", "none"])
    what = st.sampled_from(["started", "paused", "resumed", "leaving", "stayed", "left", "killed", "ended"])
    small = st.none() | st.integers(0, 3)
    return st.one_of(
        st.builds(saw, at, member, member, status, incarnation=small, ltime=small),
        st.builds(life, at, member, what),
        st.builds(prune, at, member),
        st.builds(EventSent, at, member, member),
        st.builds(EventDelivered, at, member, member),
        st.builds(Sample, at, member, small, small, small, small),
        st.builds(HttpProbe, at, member, st.none() | st.floats(0, 2)),
        st.builds(KeyState, at, member, st.tuples(member)),
        st.builds(Overload, at, st.floats(0, 5), st.just("machine")),
        st.builds(Listing, at, member, st.booleans()),
        st.builds(Value, at, member, st.just("leader"), st.none() | member),
        st.builds(Waited, at, st.just(Agreed()), at, st.booleans()),
    )


@pytest.mark.slow
@given(st.lists(records(), max_size=40), st.floats(0, 50), st.sampled_from(["partition a", "cut b", "slow c 1s"]))
def test_every_checker_has_a_verdict_on_any_history(found: list[Record], at: float, operation: str) -> None:
    run = history(found, fault(at, at + 20, operation))
    for name in CHECKERS:
        result = verdict(run, name)
        assert result.in_full
        assert (result.outcome is FAILED) == bool(result.evidence)
        assert all(piece.symptom is not None for piece in result.evidence)
        # the record of `quorum` is the step to blame, and these histories have none
        assert name == "quorum" or all(piece.record is not None for piece in result.evidence)
        assert len(result.evidence) <= EVIDENCE_MAX
    assert {outcome(History([]), name) for name in CHECKERS} == {INCONCLUSIVE}


@pytest.mark.slow
def test_a_fault_may_name_hundreds_of_members() -> None:
    names = [f"moot-{number}" for number in range(1, 481)]
    split = fault(10, 20, f"partition {','.join(names[:240])} {','.join(names[240:])}")
    assert outcome(history(split, names=names), "accuracy") is PASSED
