"""The notes that tell the page whether the members agree, which of them leads, and what has caused each change."""

import json
from typing import Any

import pytest

from moot.lab.history.history import History
from moot.lab.history.metadata import Metadata
from moot.lab.history.records import Command, HttpProbe, Record, Value
from moot.lab.language.syntax import format_operation, parse_operation
from moot.lab.page.commentary import Commentary, notes_on
from tests.support.runs import POLLED, at_the_end, crash, fault, history, pause, saw, started, with_capabilities


def notes(run: History, kind: str) -> list[dict[str, Any]]:
    return [note for note in map(json.loads, notes_on(run)) if note["t"] == kind]


def triggers(lines: list[str]) -> list[str]:
    """The trigger of each change after the pool has formed, such as `15 a c: 10 c`. The last note counts."""
    found = {}
    for note in (note for note in map(json.loads, lines) if note["t"] == "effects"):
        for _, at, agent, subject in note["changes"]:
            found[at, agent, subject] = (
                f"{at:g} {agent} {subject}: {note['at']:g} {note['agent'] or note['operation']}"
            )
    return [text for (at, _, _), text in sorted(found.items()) if at > 1]


@pytest.mark.parametrize(
    ("records", "expected"),
    [
        ([crash(10, "c"), saw(12, "a", "c", "failed"), saw(13, "b", "c", "failed")], [(1, 1), (10, 0), (13, 1)]),
        (
            [
                fault(10, 999, "partition c")[0],
                *(saw(15, pair[0], pair[1], "failed") for pair in ("ac", "bc", "ca", "cb")),
            ],
            [(1, 1), (15, 2)],
        ),
        ([saw(10, "a", "b", "suspect"), HttpProbe(39, "a"), HttpProbe(41, "a")], [(1, 1), (41, 0)]),
        (
            [crash(10, "b"), started(11, "b", address="new:1"), *(saw(12, "b", x, "alive") for x in "ac")],
            [(1, 1), (10, 0)],
        ),
    ],
)
def test_the_page_learns_when_the_pools_have_agreed(records: list[Record], expected: list[tuple[float, int]]) -> None:
    assert [(note["at"], note["pools"]) for note in notes(history(records), "agreement")] == expected


def tagged(at: float, observers: str, member: str, color: str) -> list[Record]:
    return [saw(at, observer, member, "alive", metadata=Metadata.of({"color": color})) for observer in observers]


def test_the_page_learns_of_stale_entries_within_each_pool() -> None:
    split = [saw(15, pair[0], pair[1], "failed") for pair in ("ac", "bc", "ca", "cb")]
    changes = [*tagged(2, "abc", "b", "red"), *tagged(5, "b", "b", "blue"), *tagged(20, "a", "b", "blue")]
    run = history(changes, fault(10, 999, "partition c")[0], split)
    assert [(note["at"], note["pools"], note["stale"]) for note in notes(run, "agreement")[1:]] == [
        (5, 1, [["b", "stale-tags", ["a", "c"]]]),
        (15, 2, [["b", "stale-tags", ["a"]]]),
        (20, 2, []),
    ]


def did(at: float, text: str) -> Command:
    return Command(at, parse_operation(text))


@pytest.mark.parametrize(
    ("records", "expected"),
    [
        ([did(10, "tag c x=1"), *tagged(10, "c", "c", "blue"), did(15, "tag c y=2")], ["20 a c: 10 tag c x=1"]),
        ([did(10, "tag c x=1"), did(10, "tag c y=2"), *tagged(10, "c", "c", "blue")], ["20 a c: 10 tag c y=2"]),
        ([did(20, "tag c x=1"), *tagged(21, "c", "c", "blue")], ["20 a c: 20 tag c x=1"]),
        ([crash(10, "c"), started(11, "c"), *tagged(11, "c", "c", "blue")], ["20 a c: 11 c"]),
        ([*tagged(10, "c", "c", "blue"), *fault(12, 19, "cut c"), did(19, "join a c")], []),
    ],
)
def test_new_tags_are_attributed_to_what_gave_them_to_the_member(records: list[Record], expected: list[str]) -> None:
    run = history(tagged(1, "abc", "c", "red"), records, tagged(20, "a", "c", "blue"))
    assert [line for line in triggers(notes_on(run)) if line.startswith("20 ")] == expected


def test_a_tag_changes_no_value() -> None:
    assert triggers(notes_on(history(did(80, "tag c x=1"), Value(81, "c", "role", "leader")))) == []


def test_the_page_learns_the_leader_and_the_agent_that_a_value_names() -> None:
    votes = [Value(5, "b", "id", "7"), *(Value(6, voter, "leader", "7") for voter in "abc")]
    run = with_capabilities(history(votes, fault(10, 20, "cut b")), POLLED)
    assert [(note["at"], note["agent"]) for note in notes(run, "leader")] == [(6, "b"), (10, ""), (20, "b")]
    assert [(note["value"], note["agent"]) for note in notes(run, "named")] == [("7", "b")]


@pytest.mark.parametrize(
    ("records", "expected"),
    [
        ([saw(20, "a", "b", "failed")], []),
        ([*fault(10, 80, "duplicate 9%"), *fault(10, 80, "delay 1ms"), saw(20, "a", "b", "failed")], []),
        ([*pause(10, 10.5, "b"), saw(50, "a", "b", "suspect")], []),
        (
            [*pause(10, 10.5, "b"), saw(10.4, "a", "b", "suspect"), saw(11, "a", "b", "alive")],
            ["10.4 a b: 10 b", "11 a b: 10.5 b"],
        ),
        (
            [
                *fault(10, 80, "cut a>c"),
                *fault(11, 80, "cut b>c"),
                saw(20, "a", "c", "failed"),
                saw(21, "b", "c", "failed"),
            ],
            ["20 a c: 10 cut a>c", "21 b c: 11 cut b>c"],
        ),
        (
            [*fault(10, 80, "loss 1% c"), *fault(11, 80, "loss 40% a>b"), saw(20, "a", "b", "suspect")],
            ["20 a b: 11 loss 40% a>b"],
        ),
        ([crash(10, "c"), saw(11, "a", "c", "failed"), saw(90, "a", "c", "none")], ["11 a c: 10 c", "90 a c: 10 c"]),
    ],
)
def test_a_change_is_attributed_to_its_cause(records: list[Record], expected: list[str]) -> None:
    assert triggers(notes_on(history(records))) == expected


def test_a_request_that_is_recorded_after_its_effects_still_explains_them() -> None:
    commentary = Commentary("abc")
    lines = commentary.add(history(crash(10, "c"), saw(20, "a", "c", "left"), end=21).records)
    assert triggers(lines) == ["20 a c: 10 c"]
    lines += commentary.add([Command(25, parse_operation("force-leave c by a"), seconds=6)])
    assert triggers(lines) == ["20 a c: 19 force-leave c by a"]


@pytest.mark.parametrize(
    ("text", "is_named"),
    [
        *(
            (text, True)
            for text in ("cut a", "cut b>a", "cut b>c", "cut b udp", "loss 5%", "partition b,c", "slow b 1s")
        ),
        *(
            (text, False)
            for text in ("duplicate 9%", "delay 1ms", "cut a>c", "partition a,b", "loss 9% c>d", "slow c 1s")
        ),
    ],
)
def test_a_fault_is_named_if_it_can_explain_a_suspicion_of_the_member(text: str, is_named: bool) -> None:
    assert faults_against_b(text) == [text] * is_named


def faults_against_b(*texts: str) -> list[str]:
    run = history([fault(10 + number, 999, text)[0] for number, text in enumerate(texts)], names=list("abcd"))
    return list(map(format_operation, at_the_end(run).state.faults_against(["b"], "a")))


@pytest.mark.parametrize("texts", [("cut a>b", "cut b>a"), ("cut b", "partition b"), ("cut b udp", "cut b tcp")])
def test_every_fault_that_has_to_end_is_named(texts: tuple[str, ...]) -> None:
    assert faults_against_b(*texts) == list(texts)


@pytest.mark.parametrize(("text", "expected"), [("partition b", "partition b"), ("cut c>d", "pause b")])
def test_the_last_fault_that_has_ended_is_named_if_it_concerns_the_member(text: str, expected: str) -> None:
    run = history(pause(10, 20, "b"), fault(30, 40, text), names=list("abcd"))
    last = at_the_end(run).state.last_fault_against(["b"], "a", 0)
    assert last is not None
    assert format_operation(last.fault) == expected
