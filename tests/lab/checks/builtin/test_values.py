"""The checkers `same-value` and `at-most`."""

import pytest
from msgspec import UNSET
from msgspec.structs import replace

from moot.lab.history.history import History
from moot.lab.history.records import Command, Life, Overload, Record, Value
from moot.lab.language.operations import Custom
from tests.support.runs import (
    POLLED,
    crash,
    fault,
    history,
    life,
    outcome,
    prune,
    started,
    symptoms,
    verdict,
    with_capabilities,
)


def leader(at: float, value: str | None, agents: str = "abc") -> list[Record]:
    return [Value(at, agent, "leader", UNSET if value is None else value) for agent in agents]


def led_by_c(*records: Record) -> History:
    return with_capabilities(history(leader(1, "c"), records), POLLED)


def lasting(operation: str) -> Record:
    return fault(10, 100, operation)[0]


@pytest.mark.parametrize(
    ("records", "expected"),
    [
        ([crash(10, "c"), *leader(12, "a", "ab")], []),
        ([crash(10, "c"), *leader(12, "a", "a")], ["b c dead-as-named"]),
        ([crash(10, "c")], ["a c dead-as-named", "b c dead-as-named"]),
        ([crash(10, "c"), *leader(12, "a", "a"), *leader(12, "b", "b")], ["b leader connected-as-different"]),
        ([life(10, "c", "paused")], ["a c paused-as-named", "b c paused-as-named"]),
        ([lasting("partition c")], ["a c unreachable-as-named", "b c unreachable-as-named"]),
        ([*fault(10, 50, "partition c"), *leader(12, "a", "ab"), *leader(52, "a", "c")], []),
        ([*fault(10, 50, "partition c"), *leader(12, "a", "ab")], ["c leader connected-as-different"]),
        # one majority is enough, but there must be one
        ([lasting("cut b<>c"), *leader(12, "", "b")], []),
        ([lasting("cut a<>c"), *leader(12, "", "a")], []),
        ([lasting("cut b<>c"), *leader(12, "")], ["a leader connected-as-empty", "b leader connected-as-empty"]),
        ([lasting("cut all>b"), *leader(12, "", "ab")], ["a leader connected-as-empty"]),
        ([lasting("cut b tcp"), *leader(12, "", "b")], []),
        ([lasting("cut c udp")], []),
    ],
)
def test_a_connected_majority_must_name_one_running_member(records: list[Record], expected: list[str]) -> None:
    run = led_by_c(*records)
    assert symptoms(run, "same-value", within=5.0) == expected
    assert outcome(run, "same-value", within=5.0) == ("failed" if expected else "passed")


@pytest.mark.parametrize(
    ("records", "expected"),
    [
        ([crash(98, "c"), *leader(99, "a", "a")], "inconclusive"),
        ([crash(10, "b"), crash(10, "c"), *leader(12, "", "a")], "inconclusive"),  # there is no majority
        ([lasting("delay 1ms"), *leader(50, None, "a"), *leader(52, "c", "a")], "passed"),
        ([lasting("delay 1ms"), *leader(50, None, "a"), *leader(60, "c", "a")], "inconclusive"),
        ([crash(10, "c"), *leader(12, None, "ab")], "inconclusive"),
    ],
)
def test_a_gap_or_a_lost_majority_is_no_violation(records: list[Record], expected: str) -> None:
    assert outcome(led_by_c(*records), "same-value", within=5.0) == expected


@pytest.mark.parametrize(
    "value", ["c", "c.global", "rabbit@c", '{"id":"c"}', "node-3", "10.0.0.3", "10.0.0.3:8300", "http://10.0.0.3:80/"]
)
def test_a_value_can_name_a_member_in_many_ways(value: str) -> None:
    run = history(
        crash(5, "c"), started(6, "c", address="10.0.0.3:1", pool_name="node-3"), leader(7, value), crash(10, "c")
    )
    assert symptoms(with_capabilities(run, POLLED), "same-value") == ["a c dead-as-named", "b c dead-as-named"]


def replaced(old: str, new: str, at: float) -> list[Record]:
    """A new server starts and names c as the leader. An old one crashes, and is pruned."""
    return [started(at, new, peers=("c",)), *leader(at, "c", new), crash(at + 1, old), prune(at + 2, old)]


def test_a_member_stops_counting_if_it_was_removed_while_a_majority_ran() -> None:
    run = history(leader(1, "c"), replaced("a", "d", 10), replaced("b", "e", 20), replaced("c", "f", 30))
    expected = [f"{agent} c dead-as-named" for agent in "def"]
    assert symptoms(with_capabilities(run, POLLED, "abcdef"), "same-value", within=5.0) == expected


@pytest.mark.parametrize(("stopped_after", "expected"), [(1, "failed"), (40, "inconclusive")])
def test_a_server_that_is_removed_and_then_stopped_no_longer_counts(stopped_after: float, expected: str) -> None:
    removed = [prune(5, "e"), crash(5 + stopped_after, "e"), prune(10, "d"), crash(10 + stopped_after, "d")]
    run = history(leader(1, "c", "abcde"), removed, crash(60, "c"), names="abcde")
    assert outcome(with_capabilities(run, POLLED, "abcde"), "same-value", within=5.0) == expected


@pytest.mark.parametrize("removals", [[], [prune(60, "b"), prune(61, "c")]])
def test_a_run_that_ends_without_a_majority_is_not_judged(removals: list[Record]) -> None:
    run = led_by_c(crash(10, "c"), *leader(12, "a", "ab"), crash(50, "b"), *leader(52, "", "a"), *removals)
    found = verdict(run, "same-value", within=5.0)
    assert (found.outcome, "a missing majority" in found.in_full) == ("inconclusive", True)


@pytest.mark.parametrize(("disturbing", "expected"), [(("failover",), "passed"), ((), "failed")])
def test_a_call_starts_the_time_again_if_the_recipe_says_so(disturbing: tuple[str, ...], expected: str) -> None:
    call = Command(51, Custom("failover", by=("c",)), seconds=1.0)
    run = history(leader(1, "c"), call, leader(50.5, ""), leader(53, "a"))
    assert (
        outcome(with_capabilities(run, replace(POLLED, disturbing=disturbing)), "same-value", within=5.0) == expected
    )


def test_a_value_must_not_be_an_address_that_the_member_has_left() -> None:
    run = history(
        crash(5, "c"), started(6, "c", address="old:1"), crash(10, "c"), started(11, "c"), leader(12, "old")
    )
    assert symptoms(with_capabilities(run, POLLED), "same-value")[0] == "a c running-as-old-address"


def test_only_members_of_one_program_and_location_are_compared() -> None:
    run = led_by_c(lasting("delay 1ms"), *leader(2, "a", "ab"))
    assert outcome(run, "same-value") == "failed"
    assert outcome(with_capabilities(run, replace(POLLED, program="other"), ["c"]), "same-value") == "passed"
    records = [
        replace(each, location="west") if isinstance(each, Life) and each.agent == "c" else each
        for each in run.records
    ]
    assert outcome(replace(run, records=records), "same-value") == "passed"
    without = with_capabilities(history(leader(1, "a", "ab"), lasting("delay 1ms")), POLLED)
    assert outcome(with_capabilities(without, replace(POLLED, program="other"), ["c"]), "same-value") == "passed"


def test_the_verdict_shows_the_value_and_can_require_one() -> None:
    run = with_capabilities(history(leader(1, "fail"), lasting("delay 1ms")), POLLED)
    assert verdict(run, "same-value").in_full.endswith("the last one was 'fail', which names no member")
    assert (
        "a reported the leader 'fail' for at least 90s after `delay 1ms` began, but it should be 'ok' (limit: 60s)"
        in verdict(run, "same-value", equals="ok").evidence[0].text
    )
    assert "the values are: leader" in verdict(run, "same-value", name="laeder").in_full


def test_a_value_can_name_a_member_by_its_id() -> None:
    run = with_capabilities(history(Value(1, "c", "id", "77"), leader(1, "77"), crash(10, "c")), POLLED)
    assert symptoms(run, "same-value", within=5.0) == ["a c dead-as-named", "b c dead-as-named"]


def role(at: float, agent: str, value: str | None) -> Record:
    return Value(at, agent, "role", UNSET if value is None else value)


ONE_LEADER = [role(1, "a", "leader"), role(1, "b", "follower"), role(1, "c", "follower")]
SECOND = role(20, "b", "leader")


@pytest.mark.parametrize(
    ("records", "expected"),
    [
        ([], "passed"),
        ([SECOND], "failed"),
        ([SECOND, lasting("partition a")], "failed"),
        ([SECOND, role(21, "a", "follower")], "passed"),
        ([SECOND, role(22.3, "a", "follower")], "inconclusive"),  # within one poll
        ([SECOND, role(21.5, "a", None), role(22, "a", "leader"), role(23.5, "a", "follower")], "failed"),
        ([SECOND, role(20.2, "a", None), role(23, "a", "follower")], "inconclusive"),
        ([SECOND, crash(19, "a")], "passed"),
        ([SECOND, life(19, "a", "paused")], "passed"),
        ([SECOND, life(19, "a", "paused"), life(30, "a", "resumed")], "failed"),
        ([SECOND, role(19, "a", None)], "inconclusive"),
        ([SECOND, Overload(29, 8, "machine"), role(30, "a", "follower")], "inconclusive"),
        ([role(99, "b", "leader")], "inconclusive"),
    ],
)
def test_at_most_one_member_leads(records: list[Record], expected: str) -> None:
    run = with_capabilities(history(ONE_LEADER, records), POLLED)
    assert outcome(run, "at-most", grace=2.0) == expected
    if expected == "failed":
        assert symptoms(run, "at-most", grace=2.0) == ["b role running-as-repeated"]
        assert outcome(run, "at-most", grace=2.0, max_members=2) == "passed"


def test_elections_are_not_judged_while_a_member_has_a_clone() -> None:
    clone = [started(10, "a~2", member="a", address="clone:1"), role(11, "a~2", "leader"), crash(90, "a~2")]
    leaders = [*leader(1, "a"), *leader(11, "", "bc"), Value(11, "a~2", "leader", "a"), *leader(92, "a")]
    run = with_capabilities(history(ONE_LEADER, clone, leaders), POLLED, ["a", "b", "c", "a~2"])
    assert outcome(run, "at-most") == outcome(run, "same-value") == "passed"
    lasting_split = history(ONE_LEADER, clone[:2], crash(20, "a~2"), role(15, "b", "leader"))
    assert outcome(with_capabilities(lasting_split, POLLED, ["a", "b", "c", "a~2"]), "at-most") == "failed"


@pytest.mark.parametrize(("speed", "expected"), [(1, "inconclusive"), (10, "passed")])
def test_a_start_may_take_longer_on_a_faster_clock(speed: float, expected: str) -> None:
    run = with_capabilities(history(ONE_LEADER, crash(10, "b"), started(11, "b"), role(60, "b", "follower")), POLLED)
    assert outcome(replace(run, speed=speed), "at-most") == expected


def test_a_value_that_no_member_ever_had_proves_nothing() -> None:
    assert outcome(with_capabilities(history(ONE_LEADER), POLLED), "at-most", equals="master") == "inconclusive"


def test_with_calm_only_the_leader_is_judged_once_all_servers_are_back() -> None:
    lost = [crash(10, "c"), *leader(12, "", "ab"), started(90, "c")]
    recovered = led_by_c(*lost, *leader(92, "a"))
    assert outcome(recovered, "same-value", within=5.0) == "failed"
    assert outcome(recovered, "same-value", within=5.0, calm_only=True) == "passed"
    assert outcome(led_by_c(*lost, *leader(92, "")), "same-value", within=5.0, calm_only=True) == "failed"
