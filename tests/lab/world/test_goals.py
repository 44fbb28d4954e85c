"""Goals, and the definitions of agreement and pools that they use."""

import dataclasses

import pytest
from hypothesis import given
from msgspec.structs import replace

from moot.common.errors import ConfigError
from moot.lab.history.capabilities import MOOT, Capabilities, Observable
from moot.lab.history.history import History
from moot.lab.history.records import FaultBegan, Listing, Record
from moot.lab.history.symptoms import Claim, Symptom, Truth
from moot.lab.language.goals import Agreed, Goal, PoolCount, format_goal, parse_goal
from moot.lab.language.operations import Partition
from moot.lab.language.selectors import original_of
from moot.lab.language.views import Status, View, Views, observers_by_view
from moot.lab.world.current_state import StateTracker
from moot.lab.world.goals import GoalCheck
from tests.lab.language.strategies import goals
from tests.support.runs import at_the_end, crash, fault, history, life, saw, started


def view(alive: str, **others: str) -> View:
    return dict.fromkeys(alive, Status.ALIVE) | {name: Status(status) for name, status in others.items()}


@pytest.mark.slow
@given(goals)
def test_parsing_is_the_inverse_of_formatting(goal: Goal) -> None:
    assert parse_goal(format_goal(goal)) == goal


@pytest.mark.parametrize("text", ["", "pools 0", "pools", "3 tired", "3 none", "agreed now"])
def test_an_invalid_goal_is_refused(text: str) -> None:
    with pytest.raises(ConfigError, match="is not a goal"):
        parse_goal(text)


@pytest.mark.parametrize(
    ("views", "reached"),
    [
        ({}, []),
        ({"a": view("abc"), "b": view("abc"), "c": view("abc")}, ["agreed", "pools 1", "c alive"]),
        ({"a": view("abc"), "b": view("abc")}, ["c alive"]),
        ({"a": view("ab", c="failed"), "b": view("ab", c="failed")}, ["agreed", "pools 1", "c failed"]),
        ({"a": view("ab", c="failed"), "b": view("ab", c="left")}, ["agreed", "pools 1"]),
        ({"a": view("ab"), "b": view("ab")}, ["agreed", "pools 1", "c unlisted"]),
        ({"a": view("a", b="leaving"), "b": view("ab")}, ["c unlisted"]),
        ({"a": view("ab", c="leaving"), "b": view("ab", c="left")}, []),
        ({"a": view("ab"), "b": view("ab"), "c": view("c")}, ["pools 2", "c unlisted"]),
        ({"a": view("a"), "a~2": view("a")}, ["agreed", "pools 1", "c unlisted"]),
    ],
)
def test_a_goal_is_reached_if_all_views_meet_it(views: Views, reached: list[str]) -> None:
    candidates = ["agreed", "pools 1", "pools 2", "c alive", "c failed", "c unlisted"]
    assert [text for text in candidates if state_of(views).is_reached(parse_goal(text))] == reached


def test_observers_are_grouped_by_the_members_that_they_list_as_alive() -> None:
    views = {"a": view("a"), "b": view("bc", a="failed"), "c": view("bc", a="left")}
    assert observers_by_view(views) == [["b", "c"], ["a"]]


def state_of(views: Views, *records: Record, capabilities: Capabilities = MOOT) -> GoalCheck:
    """The members are a, b and c. Those without a view have exited. x is an outsider, and z was invented."""
    starts = [
        started(0, name, capabilities=capabilities, member=original_of(name))
        for name in dict.fromkeys([*"abc", *views])
    ]
    earlier = [saw(1, "a", name, "alive", address="a:2" if name == "x" else "") for name in "bcxz"]
    earlier += [saw(2, "a", name, "none", address="") for name in "bcxz"]
    exits = [crash(3, name) for name in "abc" if name not in views]
    listed = [saw(4, each, name, status, address="") for each in views for name, status in views[each].items()]
    return at_the_end(History(list("abc"), records=[*starts, *earlier, *exits, *listed, *records]))


@pytest.mark.parametrize(
    ("goal", "views", "obstacles"),
    [
        ("agreed", {"a": view("abx"), "b": view("abx")}, []),
        ("pools 2", {"a": view("ax"), "b": view("b")}, []),
        ("pools 2", {"a": view("ab"), "b": view("b")}, ["b is in another pool, but a lists it as alive"]),
        ("x,b alive", {"a": view("abx"), "b": view("abx")}, []),
        ("x unlisted", {"a": view("a")}, []),
        ("y unlisted", {"a": view("a")}, ["y is not a member of this cluster, and no view has ever listed it"]),
        ("y alive", {"a": view("a", **{"y.eu": "alive"})}, ["no member has the name y; use the full name, y.eu"]),
        ("agreed", {}, ["no member with a view is running"]),
        (
            "agreed",
            {"a": view("abx"), "b": view("ab", x="left")},
            ["x was not started by this cluster, and the members disagree: a lists it as alive; b lists it as left"],
        ),
        (
            "agreed",
            {"a": view("abc"), "b": view("bc")},
            ["c has exited, but a, b list it as alive", "a is running, but b does not list it"],
        ),
        ("agreed", {"a": view("a", **{"ghost-1": "alive"})}, ["ghost-1 is a forged member, but a lists it as alive"]),
        (
            "agreed",
            {"a": view("az"), "b": view("bz")},
            [
                "b is running, but a does not list it",
                "z never existed, but a, b list it as alive",
                "a is running, but b does not list it",
            ],
        ),
        (
            "c left",
            {"a": view("a", c="failed"), "b": view("b", c="left")},
            ["c has exited, and a lists it as failed"],
        ),
        (
            "pools 2",
            {"a": view("ab"), "b": view("ab")},
            ["the members form 1 pool, not 2: a, b"],
        ),
    ],
)
def test_the_obstacles_to_a_goal_are_named(goal: str, views: Views, obstacles: list[str]) -> None:
    assert [obstacle.text for obstacle in state_of(views).obstacles(parse_goal(goal))] == obstacles


def test_an_agent_that_is_starting_is_an_obstacle() -> None:
    [obstacle] = dataclasses.replace(state_of({"a": view("a")}), starting=["c"]).obstacles(parse_goal("agreed"))
    assert obstacle.text == "still starting: c"


def test_an_obstacle_has_a_symptom() -> None:
    [obstacle] = state_of({"a": view("a", b="leaving"), "b": view("ab")}).obstacles(Agreed())
    assert obstacle.symptom == Symptom("a", "b", Truth.RUNNING, Claim.LEAVING)


INEXACT = Capabilities("service", (Observable.MEMBERS,), is_exact=False)


@pytest.mark.parametrize(
    ("capabilities", "shown", "reached"),
    [
        (MOOT, "failed", ["failed"]),
        (MOOT, "none", ["unlisted"]),
        (INEXACT, "none", ["failed", "left", "unlisted"]),
        (INEXACT, "left", ["failed", "left"]),
        (INEXACT, "failed", ["failed"]),
        (INEXACT, "leaving", []),
        (replace(INEXACT, has_left=False), "failed", ["failed", "left"]),
        (replace(INEXACT, has_left=False, missing=Status.FAILED), "failed", ["failed", "left", "unlisted"]),
    ],
)
def test_a_goal_accepts_the_statuses_that_mean_the_same_in_a_program(
    capabilities: Capabilities, shown: str, reached: list[str]
) -> None:
    state = state_of({"a": view("a", c=shown)}, capabilities=capabilities)
    assert [word for word in ("failed", "left", "unlisted") if state.is_reached(parse_goal(f"c {word}"))] == reached


def test_a_running_member_that_no_peer_has_listed_is_only_unlisted() -> None:
    state = state_of({"b": view("b"), "c": view("c")}, capabilities=INEXACT)
    assert [word for word in ("failed", "left", "unlisted") if state.is_reached(parse_goal(f"c {word}"))] == [
        "unlisted"
    ]


def partition(name: str) -> Record:
    return FaultBegan(5, Partition(((name,),)))


def test_a_pool_cannot_span_a_partition() -> None:
    views = {"a": view("ab"), "b": view("ab"), "c": view("c")}
    assert state_of(views, partition("c")).is_reached(PoolCount(2))
    assert not state_of(views, partition("a")).is_reached(PoolCount(2))


@pytest.mark.parametrize(
    ("majority_view", "reached"), [(view("ab", c="failed"), ["pools 2", "c failed"]), (view("abc"), [])]
)
def test_no_goal_waits_for_a_list_that_lacks_its_majority(majority_view: View, reached: list[str]) -> None:
    views = {"a": majority_view, "b": majority_view, "c": view("abc")}
    state = state_of(views, partition("c"), capabilities=replace(INEXACT, needs_majority=True))
    assert [goal for goal in ("pools 2", "c failed", "agreed") if state.is_reached(parse_goal(goal))] == reached


def test_a_list_that_cannot_be_read_reaches_no_goal() -> None:
    assert not state_of({"a": view("a")}, Listing(5, "a", is_readable=False)).is_reached(Agreed())


MOVED = [
    crash(10, "b"),
    started(11, "b", address="new:1"),
    saw(12, "b", "a", "alive"),
    saw(12, "b", "b", "alive", address="new:1"),
]


@pytest.mark.parametrize(
    ("records", "obstacles"),
    [
        (MOVED, ["b is running, but a lists it at an old address"]),
        ([*MOVED, saw(13, "a", "b", "alive", address="new:1")], []),
        ([*MOVED, saw(13, "a", "b", "alive", address="")], []),
        ([saw(70, "a", "b", "suspect")], ["b is running, but a suspects it"]),
        ([saw(71, "a", "b", "suspect")], []),
        ([saw(10, "a", "b", "suspect"), saw(80, "a", "b", "alive"), saw(81, "a", "b", "suspect")], []),
    ],
)
def test_an_outdated_entry_does_not_count_as_alive(records: list[Record], obstacles: list[str]) -> None:
    state = at_the_end(history(records, names="ab"))
    assert [obstacle.text for obstacle in state.obstacles(Agreed())] == obstacles
    assert state.is_reached(parse_goal("b alive")) == (not obstacles)


def test_an_outdated_entry_does_not_count_as_alive_within_a_pool() -> None:
    state = at_the_end(history([saw(10, observer, "b", "suspect") for observer in "ab"], names="ab"))
    assert not state.is_reached(PoolCount(1))


@pytest.mark.parametrize(
    ("records", "obstacles"),
    [
        ([saw(10, "a", "b", "suspect")], ["b is in another pool, but a suspects it"]),
        (MOVED, ["b is in another pool, but a lists it at an old address"]),
        ([*MOVED, saw(15, "a", "b", "failed")], []),
    ],
)
def test_an_outdated_entry_does_not_count_as_gone(records: list[Record], obstacles: list[str]) -> None:
    state = at_the_end(history(partition("b"), records, saw(20, "b", "a", "failed"), names="ab"))
    assert [obstacle.text for obstacle in state.obstacles(PoolCount(2))] == obstacles


def live_state(*records: Record) -> GoalCheck:
    """Four members in a world that keeps no past, like that of a running cluster."""
    run = history(records, names="abcd")
    tracker = StateTracker(run.names, keeps_past=False)
    for record in run.records:
        tracker.apply(record)
    return GoalCheck(tracker.state(), run.names)


def lasting(text: str) -> Record:
    return fault(5, 0, text)[0]


def listed(observers: str, members: str, status: str) -> list[Record]:
    return [saw(20, observer, member, status) for observer in observers for member in members]


RESTARTED = [crash(5, "c"), crash(6, "d"), started(7, "d")]
APART = "if the members are meant to be apart, wait for `pools 2`"


@pytest.mark.parametrize(
    ("records", "is_reached"),
    [
        pytest.param([lasting("cut c"), *listed("abd", "c", "failed")], True, id="it lists itself as alive"),
        pytest.param([lasting("cut c"), *listed("ab", "c", "failed")], False, id="one view is late"),
        pytest.param([lasting("partition c,d"), *listed("ab", "c", "failed")], True, id="half cannot hear it"),
        pytest.param([lasting("cut d"), *listed("d", "abc", "failed")], False, id="most can hear it"),
        pytest.param([lasting("cut a,b,d>c"), *listed("abd", "c", "failed")], True, id="it is deaf"),
        pytest.param([life(5, "c", "leaving"), *listed("abd", "c", "failed")], False, id="it is leaving"),
        pytest.param([*RESTARTED, *listed("ab", "c", "failed")], True, id="a new process never listed it"),
        pytest.param(
            [*RESTARTED, saw(8, "d", "c", "alive"), *listed("ab", "c", "failed"), *listed("d", "c", "none")],
            False,
            id="a new process has dropped it",
        ),
        pytest.param([*RESTARTED, crash(8, "a"), crash(8, "b")], False, id="no process has listed it"),
    ],
)
def test_a_loss_must_show_in_the_views_that_can_know_of_it(records: list[Record], is_reached: bool) -> None:
    assert live_state(*records).is_reached(parse_goal("c failed")) == is_reached


@pytest.mark.parametrize(
    ("goal", "records", "advice"),
    [
        ("c alive", [*listed("abd", "c", "failed"), *listed("c", "abd", "failed")], APART),
        ("a left", [*listed("abd", "c", "failed"), *listed("c", "abd", "failed")], ""),  # no view has it so
        ("c failed", [*listed("ab", "c", "failed"), *listed("c", "abd", "failed")], ""),  # d is merely late
    ],
)
def test_pools_are_suggested_only_if_a_split_is_in_the_way(goal: str, records: list[Record], advice: str) -> None:
    assert live_state(lasting("cut c"), *records).obstacles(parse_goal(goal))[0].advice == advice
