"""The grammar of durations, and its two formats."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from moot.common.durations import format_duration, go_duration, parse_duration
from moot.common.errors import ConfigError


@pytest.mark.parametrize("bare_seconds", [False, True])
@pytest.mark.parametrize(
    ("text", "seconds"), [("0", 0), ("50ms", 0.05), (".5s", 0.5), ("1m30s", 90), ("1.5h", 5400), ("2µs", 2e-6)]
)
def test_durations_follow_the_grammar_of_go(text: str, seconds: float, bare_seconds: bool) -> None:
    assert parse_duration(text, bare_seconds=bare_seconds) == pytest.approx(seconds)


@pytest.mark.parametrize("text", ["", "soon", "-1s", "1m30", "1d", "1 s", "1e3", "inf", "s", "1s" * 17])
def test_other_text_is_refused(text: str) -> None:
    with pytest.raises(ConfigError, match="is not a duration"):
        parse_duration(text, bare_seconds=True)


def test_a_number_needs_a_unit_unless_bare_seconds_are_allowed() -> None:
    assert parse_duration("2.5", bare_seconds=True) == 2.5
    with pytest.raises(ConfigError, match="such as 50ms"):
        parse_duration("2.5")


def test_only_the_lab_and_the_command_line_are_limited_to_ten_years() -> None:
    assert parse_duration("90000h") == 90000 * 3600
    with pytest.raises(ConfigError, match="ten years"):
        parse_duration("90000h", bare_seconds=True)


@pytest.mark.parametrize(
    ("seconds", "ours", "gos"),
    [
        (0, "0s", "0s"),
        (7e-7, "1us", "700ns"),
        (70.977e-6, "71us", "70.977µs"),
        (0.5, "500ms", "500ms"),
        (10, "10s", "10s"),
        (90.25, "90.25s", "1m30.25s"),
        (3600, "3600s", "1h0m0s"),
    ],
)
def test_formats(seconds: float, ours: str, gos: str) -> None:
    assert format_duration(seconds) == ours
    assert go_duration(seconds) == gos


@given(st.floats(1e-6, 1e6))
def test_a_formatted_duration_can_be_parsed(seconds: float) -> None:
    assert parse_duration(format_duration(seconds)) == pytest.approx(seconds, abs=1e-6)
    assert parse_duration(go_duration(seconds)) == pytest.approx(seconds, abs=2e-9)
