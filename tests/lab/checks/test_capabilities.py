"""Checkers on programs that reveal less than moot does, and the checker for traffic."""

from collections.abc import Sequence

import pytest
from msgspec.structs import replace

from moot.lab.checks.judge import judge
from moot.lab.checks.registry import CHECKERS
from moot.lab.checks.verdicts import Outcome, Verdict
from moot.lab.history.capabilities import Capabilities, Observable
from moot.lab.history.history import History
from moot.lab.history.records import Command, Ended, Life, LifeEvent, Overload, Record, Sample
from moot.lab.language.operations import Join, Joined
from moot.lab.language.scenario import Expect, Scenario
from moot.lab.runs.recipes import checks_of_recipes
from tests.support.runs import (
    NAMES,
    POLLED,
    crash,
    fault,
    history,
    life,
    outcome,
    prune,
    saw,
    started,
    verdict,
    with_capabilities,
)

HIDDEN = Capabilities("hidden", ())
LIVE_ONLY = replace(POLLED, has_left=False)


def detected(after: float, end: float = 100.0) -> History:
    return history(crash(10, "c"), saw(11, "a", "c", "failed"), saw(10 + after, "b", "c", "failed"), end=end)


@pytest.mark.parametrize(
    "checker",
    sorted(
        CHECKERS.keys() - {"operations-succeed", "no-unexpected-exits", "goals-reached", "no-live-removal", "quorum"}
    ),
)
def test_a_check_is_skipped_for_a_program_that_reveals_nothing(checker: str) -> None:
    assert outcome(with_capabilities(detected(1), HIDDEN), checker) is Outcome.SKIPPED


def test_a_limit_on_suspicions_needs_a_program_that_reveals_them() -> None:
    run = with_capabilities(history(), POLLED)
    assert "false_suspicions" not in verdict(run, "accuracy").metrics
    assert verdict(run, "accuracy", max_false_suspicions=0).in_full == "the lab cannot observe suspicions of polled"


@pytest.mark.parametrize(
    ("checks", "exit_code"), [(["monotonic-incarnations"], 2), (["monotonic-incarnations", "accuracy"], 0)]
)
def test_a_run_needs_one_check_that_is_not_skipped(checks: list[str], exit_code: int) -> None:
    scenario = Scenario(name="polled", expects=tuple(Expect(check=check) for check in checks))
    run = with_capabilities(history(), POLLED)
    assert judge(scenario, run, checks_of_recipes).exit_code == exit_code


@pytest.mark.parametrize("checker", ["detection", "convergence"])
def test_members_without_a_view_and_clients_are_not_observers(checker: str) -> None:
    client = Life(0.0, "client", LifeEvent.STARTED, is_client=True)
    run = history(client, crash(10, "c"), saw(11, "a", "c", "failed"))
    assert outcome(run, checker) is Outcome.FAILED
    assert outcome(with_capabilities(run, HIDDEN, ["b"]), checker) is Outcome.PASSED


@pytest.mark.parametrize(("checker", "parameter"), [("detection", "within"), ("convergence", "within")])
@pytest.mark.parametrize(("after", "expected"), [(4.9, "passed"), (5.3, "inconclusive"), (5.6, "failed")])
def test_a_limit_within_the_polling_interval_is_undecided(
    checker: str, parameter: str, after: float, expected: str
) -> None:
    assert outcome(with_capabilities(detected(after), POLLED), checker, **{parameter: 5.0}) == expected


@pytest.mark.parametrize("checker", ["detection", "convergence"])
def test_a_run_that_ends_too_early_learns_how_long_to_continue(checker: str) -> None:
    def decided_at(end: float) -> float | None:
        run = history(crash(10, "c"), saw(11, "a", "c", "failed"), end=end)
        return verdict(with_capabilities(run, POLLED), checker, within=5.0).decided_at

    assert [decided_at(12), decided_at(15.2), decided_at(16)] == [15.0, 15.5, None]


def test_a_program_that_lists_only_live_peers_declares_a_failure_by_dropping_one() -> None:
    dropped = [saw(50, "a", "c", "none"), saw(55, "a", "c", "alive")]
    assert outcome(with_capabilities(history(dropped), LIVE_ONLY), "accuracy") is Outcome.FAILED
    assert (
        outcome(with_capabilities(history(crash(45, "c"), dropped), LIVE_ONLY), "no-resurrection") is Outcome.FAILED
    )
    assert outcome(with_capabilities(history(prune(49, "c"), dropped), LIVE_ONLY), "accuracy") is Outcome.PASSED
    assert (
        outcome(with_capabilities(history(fault(45, 54, "cut c"), dropped), LIVE_ONLY), "accuracy") is Outcome.PASSED
    )


def test_failed_counts_as_left_unless_the_program_has_that_status() -> None:
    def judged(capabilities: Capabilities, status: str) -> Verdict:
        leave = [life(9, "c", "leaving"), life(10, "c", "left")]
        run = history(leave, saw(11, "a", "c", "failed"), saw(11, "b", "c", status))
        return verdict(with_capabilities(run, capabilities), "left-stays-left")

    assert judged(LIVE_ONLY, "failed").in_full.endswith("`failed` counts as `left`, which polled never showed")
    assert judged(LIVE_ONLY, "failed").outcome is Outcome.PASSED
    assert judged(LIVE_ONLY, "alive").outcome is Outcome.FAILED
    assert judged(LIVE_ONLY, "left").outcome is Outcome.FAILED
    assert judged(POLLED, "failed").outcome is Outcome.FAILED


def test_a_program_may_forget_a_dead_member_at_any_time() -> None:
    run = history(crash(10, "c"), saw(11, "a", "c", "failed"), saw(11, "b", "c", "none"), saw(80, "a", "c", "none"))
    assert outcome(run, "convergence", same_status=True) is Outcome.FAILED
    assert outcome(with_capabilities(run, POLLED), "convergence", same_status=True) is Outcome.PASSED


@pytest.mark.parametrize(
    ("loud_until", "end", "expected"),
    [(30, 100, "passed"), (70, 100, "failed"), (100, 100, "failed"), (30, 30, "inconclusive")],
)
def test_traffic_must_return_to_the_idle_rate(loud_until: int, end: int, expected: str) -> None:
    samples: list[Record] = []
    sent = 0
    for second in range(1, end):
        sent += 17 if 10 < second <= loud_until else 2
        samples += [Sample(second, name, messages=sent) for name in NAMES]
    run = history(samples, prune(10, "c"), end=end)
    assert (
        outcome(with_capabilities(run, replace(POLLED, observables=(Observable.TRAFFIC,))), "traffic-settles")
        == expected
    )


@pytest.mark.parametrize(("added", "expected"), [("", "failed"), ("de", "passed")])
def test_traffic_may_grow_with_the_pool(added: str, expected: str) -> None:
    samples = [Sample(at, "a", messages=4 * at + 10 * max(0, at - 20)) for at in range(1, 100)]
    starts = [started(21, name, peers=("a",)) for name in added]
    assert outcome(history(samples, prune(20, "c"), starts), "traffic-settles") == expected


def merging(pools: Sequence[str], at: int, rate: int) -> History:
    """A run in which pools are joined. A member sends 2 messages per second before that, and `rate` afterwards."""
    names = [name for pool in pools for name in pool]
    starts = [started(0, name, peers=(pool[0],)) for pool in pools for name in pool]
    join = Command(at, Join(("a",), tuple(names[1:])), reply=Joined(len(names) - 1, len(names) - 1))
    samples = [Sample(now, "a", messages=2 * min(now, at) + rate * max(0, now - at)) for now in range(1, 100)]
    records: list[Record] = [*starts, join, *samples]
    return History(names, "by hand", records=[*sorted(records, key=lambda record: record.at), Ended(100)])


@pytest.mark.parametrize(("rate", "expected"), [(17, "passed"), (19, "failed")])
def test_a_merge_raises_the_limit_for_traffic_in_proportion_to_the_peers(rate: int, expected: str) -> None:
    assert outcome(merging(["ab", "cd"], 15, rate), "traffic-settles") == expected


@pytest.mark.parametrize("joined_at", [2, 15])
def test_members_without_peers_have_no_idle_rate_however_long_they_wait(joined_at: int) -> None:
    found = verdict(merging(["a", "b", "c"], joined_at, 100), "traffic-settles")
    assert (found.outcome, found.is_vacuous) == ("inconclusive", True)
    assert "no member had a peer" in found.summary


def test_busy_tcp_does_not_hide_a_storm_of_gossip() -> None:
    samples = [Sample(at, "a", messages=100 * at, datagrams=2 * at + 15 * max(0, at - 10)) for at in range(1, 100)]
    assert "17.0 datagrams/s" in verdict(history(samples, prune(10, "c")), "traffic-settles").in_full


@pytest.mark.parametrize(("loud_until", "expected"), [(90, "inconclusive"), (200, "failed")])
def test_traffic_during_an_overload_is_no_storm(loud_until: int, expected: str) -> None:
    samples = [Sample(at, "a", messages=2 * at + 15 * max(0, min(at, loud_until) - 35)) for at in range(1, 200)]
    assert (
        outcome(history(samples, prune(15, "c"), Overload(90, 45.0, "machine"), end=200), "traffic-settles")
        == expected
    )


def test_traffic_that_the_lab_could_not_measure_leaves_the_run_inconclusive() -> None:
    samples = [Sample(at, "a", messages=2 * at) for at in range(1, 20)]
    found = verdict(history(samples, prune(15, "c"), end=60), "traffic-settles")
    assert (found.outcome, found.is_vacuous, found.decided_at) == ("inconclusive", False, 70)


def test_members_without_a_count_of_datagrams_leave_no_run_undecided() -> None:
    samples = [Sample(at, "a", messages=2 * at) for at in range(1, 100)]
    samples += [Sample(at, "c", messages=2 * at, datagrams=at) for at in range(1, 15)]
    assert verdict(history(samples, crash(15, "c")), "traffic-settles").decided_at is None
