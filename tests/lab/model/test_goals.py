"""Goals, and the definitions of agreement and groups that they use."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from moot.gossip.errors import ConfigError
from moot.lab.model.backend import ProcessState
from moot.lab.model.goals import Goal, format_goal, is_reached, parse_goal
from moot.lab.model.views import Status, View, Views, groups
from moot.lab.model.waiting import ClusterState
from tests.lab.model.strategies import goals


def view(alive: str, **others: str) -> View:
    return dict.fromkeys(alive, Status.ALIVE) | {name: Status(status) for name, status in others.items()}


@given(goals)
def test_parsing_is_the_inverse_of_formatting(goal: Goal) -> None:
    assert parse_goal(format_goal(goal)) == goal


@pytest.mark.parametrize("text", ["", "groups 0", "groups", "3 tired", "3 none", "agreed now"])
def test_an_invalid_goal_is_refused(text: str) -> None:
    with pytest.raises(ConfigError, match="is not a goal"):
        parse_goal(text)


@pytest.mark.parametrize(
    ("views", "reached"),
    [
        ({}, []),
        ({"a": view("abc"), "b": view("abc"), "c": view("abc")}, ["agreed", "groups 1", "c alive"]),
        ({"a": view("abc"), "b": view("abc")}, ["c alive"]),
        ({"a": view("ab", c="failed"), "b": view("ab", c="failed")}, ["agreed", "groups 1", "c failed"]),
        ({"a": view("ab", c="failed"), "b": view("ab")}, ["agreed", "groups 1"]),
        ({"a": view("ab"), "b": view("ab")}, ["agreed", "groups 1", "c gone"]),
        ({"a": view("a", b="leaving"), "b": view("ab")}, ["c gone"]),
        ({"a": view("ab"), "b": view("ab"), "c": view("c")}, ["groups 2"]),
        ({"a": view("a"), "a~2": view("a")}, ["agreed", "groups 1", "c gone"]),
    ],
)
def test_a_goal_is_reached_if_it_holds_in_all_views(views: Views, reached: list[str]) -> None:
    candidates = ["agreed", "groups 1", "groups 2", "c alive", "c failed", "c gone"]
    assert [text for text in candidates if is_reached(parse_goal(text), views, "abc")] == reached


def test_observers_are_grouped_by_the_members_that_they_see_as_alive() -> None:
    views = {"a": view("a"), "b": view("bc", a="failed"), "c": view("bc", a="left")}
    assert groups(views) == [["b", "c"], ["a"]]


def state_of(views: Views, **processes: ProcessState) -> ClusterState:
    """The members are a, b and c. Those without a view have exited, unless `processes` says otherwise."""
    states = {name: ProcessState.RUNNING if name in views else ProcessState.ENDED for name in "abc"} | processes
    return ClusterState(views=views, members="abc", processes=states, external={"x", "ghost-1"})


@pytest.mark.parametrize(
    ("goal", "views", "obstacles"),
    [
        ("agreed", {"a": view("abx"), "b": view("abx")}, []),
        ("groups 2", {"a": view("ax"), "b": view("b")}, []),
        ("x,b alive", {"a": view("abx"), "b": view("abx")}, []),
        ("x gone", {"a": view("a")}, []),
        ("y gone", {"a": view("a")}, ["y is not an agent of this cluster, and no agent has ever listed it"]),
        ("agreed", {}, ["no agent with a view is running"]),
        (
            "agreed",
            {"a": view("abx"), "b": view("ab", x="left")},
            ["x was not started by this cluster, and the agents disagree: a sees it as alive; b sees it as left"],
        ),
        (
            "agreed",
            {"a": view("abc"), "b": view("bc")},
            ["a is running, but b does not list it", "c has exited, but a, b see it as alive"],
        ),
        ("agreed", {"a": view("a", **{"ghost-1": "alive"})}, ["ghost-1 is a forged member, but a sees it as alive"]),
        ("c left", {"a": view("a", c="failed"), "b": view("b", c="left")}, ["c has exited, and a sees it as failed"]),
        (
            "groups 2",
            {"a": view("ab"), "b": view("ab")},
            ["the agents form 1 group, not 2", "a, b see a, b as alive"],
        ),
    ],
)
def test_the_obstacles_to_a_goal_are_named(goal: str, views: Views, obstacles: list[str]) -> None:
    assert state_of(views).obstacles(parse_goal(goal)) == obstacles


def test_an_agent_that_is_starting_is_an_obstacle() -> None:
    assert state_of({"a": view("a")}, c=ProcessState.NEW).obstacles(parse_goal("agreed")) == ["still starting: c"]


@given(
    st.sampled_from(["agreed", "groups 1", "groups 2", "a alive", "c,x failed", "x gone", "y gone"]),
    st.dictionaries(
        st.sampled_from("abc"),
        st.dictionaries(st.sampled_from([*"abcx", "ghost-1"]), st.sampled_from([Status.ALIVE, Status.FAILED])),
    ),
)
def test_a_goal_that_is_not_reached_has_an_obstacle(goal: str, views: Views) -> None:
    state = state_of(views)
    assert state.is_reached(parse_goal(goal)) != bool(state.obstacles(parse_goal(goal)))
