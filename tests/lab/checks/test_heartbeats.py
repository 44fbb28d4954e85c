"""Goals and checkers for a client that sends heartbeats: a, b and c are its servers, and x is the client."""

import pytest
from msgspec.structs import replace

from moot.lab.history.capabilities import Capabilities
from moot.lab.history.history import History
from moot.lab.history.records import Record, Seen, Waited
from moot.lab.language.goals import parse_goal
from tests.support.runs import (
    POLLED,
    at_the_end,
    crash,
    fault,
    history,
    life,
    outcome,
    pause,
    saw,
    started,
    symptoms,
    with_capabilities,
)

CLIENT = Capabilities(POLLED.program, (), is_exact=False, sends_heartbeats=True, failover=300.0)


def run_of(*records: Record, end: float = 200.0) -> History:
    run = history(Waited(2, parse_goal("agreed"), 1, reached=True, is_startup=True), records, names="abcx", end=end)
    without_view = [each for each in run.records if not (isinstance(each, Seen) and each.observer == "x")]
    return with_capabilities(with_capabilities(replace(run, records=without_view), POLLED, "abc"), CLIENT, "x")


def listed(at: float, status: str, servers: str = "abc") -> list[Record]:
    return [saw(at, server, "x", status) for server in servers]


def lasting(operation: str) -> Record:
    return fault(10, 999, operation)[0]


def dead(name: str, others: str) -> list[Record]:
    return [crash(10, name), *(saw(15, other, name, "failed") for other in others)]


CUT_OFF = [lasting("partition c"), *(saw(15, pair[0], pair[1], "failed") for pair in ("ac", "bc", "ca", "cb"))]


@pytest.mark.parametrize("check", ["detection", "convergence"])
@pytest.mark.parametrize(
    ("records", "end", "expected"),
    [
        (listed(40, "failed"), 200, "passed"),
        (listed(40, "failed", "ab"), 200, "failed"),
        # a minority cannot update its list, but the majority must
        ([*CUT_OFF, *listed(40, "failed", "ab")], 500, "passed"),
        ([*CUT_OFF, *listed(40, "failed", "a")], 500, "failed"),
        ([lasting("cut b<>c"), *listed(40, "failed", "a")], 500, "passed"),
        # a new leader waits for the failover
        ([*dead("c", "ab"), *listed(315, "failed", "ab")], 500, "passed"),
        (dead("c", "ab"), 200, "inconclusive"),
        (dead("c", "ab"), 500, "failed"),
    ],
)
def test_a_majority_notices_a_crash(check: str, records: list[Record], end: float, expected: str) -> None:
    assert outcome(run_of(crash(11, "x"), *records, end=end), check) == expected


@pytest.mark.parametrize(
    ("records", "expected"),
    [
        ([lasting("cut x"), *listed(40, "failed")], []),
        ([lasting("cut x"), *listed(40, "failed", "ab")], ["c x unreachable-as-alive"]),
        ([*fault(10, 50, "cut x"), *listed(40, "failed"), *listed(60, "alive", "ab")], ["c x running-as-failed"]),
        ([lasting("cut x tcp"), *listed(40, "failed")], []),
        ([lasting("cut x port gossip")], []),
        ([lasting("cut x<>a,b")], []),  # c passes its heartbeats on
        ([lasting("partition c,x"), *CUT_OFF[1:], *listed(40, "failed", "a")], ["b x unreachable-as-alive"]),
    ],
)
def test_a_client_is_alive_while_it_reaches_its_servers(records: list[Record], expected: list[str]) -> None:
    run = run_of(*records, end=500)
    assert symptoms(run, "convergence") + symptoms(run, "detection") == expected


@pytest.mark.parametrize(
    ("records", "expected"),
    [
        ([], "failed"),
        ([lasting("cut x tcp")], "passed"),
        ([lasting("cut c")], "passed"),  # the client may have been sending its heartbeats to c
        (pause(20, 35, "c"), "passed"),
        (dead("c", "ab"), "failed"),
        ([crash(30, "a"), started(39, "a"), saw(39.5, "a", "x", "alive")], "passed"),  # a replays its log
    ],
)
def test_only_lost_heartbeats_excuse_a_failure(records: list[Record], expected: str) -> None:
    assert outcome(run_of(*records, *listed(40, "failed", "a")), "accuracy") == expected


@pytest.mark.parametrize("records", [pause(10, 30, "x"), fault(10, 30, "cut x"), fault(10, 90, "cut a<>b,c")])
def test_a_client_spreads_no_accusations(records: list[Record]) -> None:
    assert outcome(run_of(*records, saw(40, "b", "c", "failed")), "accuracy") == "failed"


def test_a_server_that_starts_alone_need_not_list_the_clients() -> None:
    run = run_of(*pause(5, 8, "x"), started(10, "d"), saw(11, "d", "d", "alive"))
    assert outcome(with_capabilities(run, POLLED, "d"), "convergence") == "passed"


def test_a_client_that_leaves_need_not_be_listed_as_left() -> None:
    run = run_of(life(10, "x", "leaving"), life(11, "x", "left"), *listed(40, "failed"), saw(5, "a", "z", "left"))
    assert outcome(run, "left-stays-left") == "inconclusive"


@pytest.mark.parametrize(
    ("goal", "client", "statuses", "cut", "is_reached"),
    [
        ("agreed", "running", "alive alive alive", None, True),
        ("agreed", "running", "alive alive none", None, False),
        ("agreed", "ended", "failed failed alive", None, False),
        ("agreed", "ended", "failed failed failed", None, True),
        ("x failed", "ended", "failed failed alive", None, False),
        ("x failed", "ended", "failed failed alive", "partition c", True),
        ("x failed", "ended", "failed failed alive", "partition a b c", False),
        ("x failed", "ended", "failed failed failed", "partition a b c", True),
    ],
)
def test_goals_ask_a_majority(goal: str, client: str, statuses: str, cut: str | None, is_reached: bool) -> None:
    records: list[Record] = [saw(20, name, "x", word) for name, word in zip("abc", statuses.split(), strict=True)]
    records += [] if cut is None else [lasting(cut)]
    records += [crash(10, "x")] if client == "ended" else []
    state = at_the_end(run_of(*records))
    assert state.is_reached(parse_goal(goal)) == is_reached


def test_pools_ignore_an_old_address_that_a_server_cannot_change_without_a_majority() -> None:
    moved = [
        crash(20, "x"),
        started(21, "x", address="new:1"),
        *(saw(22, each, "x", "alive", address="new:1") for each in "ab"),
    ]
    assert at_the_end(run_of(*CUT_OFF, *moved)).is_reached(parse_goal("pools 2"))
    assert not at_the_end(run_of(*CUT_OFF, *moved[:-1])).is_reached(parse_goal("pools 2"))
