"""Goals, and the definitions of agreement and groups that they use."""

import pytest
from hypothesis import given

from moot.gossip.errors import ConfigError
from moot.lab.model.goals import Goal, format_goal, is_reached, parse_goal
from moot.lab.model.views import Status, View, Views, groups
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
