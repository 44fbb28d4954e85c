"""Filters of event handlers and of Serf's RPC."""

import pytest

from moot.agent.event_handlers import KINDS, parse_filter

EVENTS = sorted({(kind, "") for kind in KINDS} | {("user", "deploy"), ("user", "a:b c"), ("query", "deploy")})


@pytest.mark.parametrize(
    ("text", "matched"),
    [
        *((text, EVENTS) for text in ("*", "", "user,*")),
        *((kind, [event for event in EVENTS if event[0] == kind]) for kind in sorted(KINDS)),
        ("user:deploy", [("user", "deploy")]),
        ("user:a:b c", [("user", "a:b c")]),
        ("query:", [("query", ""), ("query", "deploy")]),
        ("member-join,user:deploy", [("member-join", ""), ("user", "deploy")]),
    ],
)
def test_a_filter_matches_kinds_and_names(text: str, matched: list[tuple[str, str]]) -> None:
    assert [event for event in EVENTS if parse_filter(text).matches(*event)] == matched


@pytest.mark.parametrize(
    "text", ["bogus", "user,", ",", " user", "User", "member-join:x", "*:x", "member", "query:a,frob:b"]
)
def test_other_texts_are_refused(text: str) -> None:
    with pytest.raises(ValueError, match="is not an event filter"):
        parse_filter(text)
