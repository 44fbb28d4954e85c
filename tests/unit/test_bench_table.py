"""The comparison with serf: goals, the table, and one small run."""

import math
import subprocess
import sys
from pathlib import Path

import pytest

from bench.peer.gossip import time_between
from bench.peer.main import BEGIN, END, PAGE
from bench.peer.table import BenchGoal, Row, number

ROOT = Path(__file__).parents[2]


def test_the_time_until_a_timeout_is_infinite() -> None:
    assert time_between([1.0, 2.0, math.inf], [1.5, math.inf, math.inf]) == [0.5, math.inf, math.inf]


@pytest.mark.parametrize(
    ("goal", "moot", "serf", "met"),
    [
        (BenchGoal(0.5, ratio=True), [1.0, 1.0, 9.0], [2.0, 2.0, 2.0], True),
        (BenchGoal(0.5, ratio=True), [1.1], [2.0], False),
        (BenchGoal(5.0, worst=True), [1.0, 1.0, 9.0], [], False),
        (BenchGoal(5.0), [1.0, 1.0, 9.0], [], True),
        (BenchGoal(0), [0.0], [7.0], True),
        (BenchGoal(1.0, ratio=True), [math.inf], [math.inf], False),
        (BenchGoal(0.1, ratio=True), [3.0], [math.inf], True),
        (BenchGoal(5.0), [math.inf], [3.0], False),
    ],
)
def test_a_goal_limits_the_median_the_worst_value_or_the_ratio(
    goal: BenchGoal, moot: list[float], serf: list[float], met: bool
) -> None:
    assert goal.is_met(moot, serf) is met


def test_a_row_shows_median_range_and_timeouts() -> None:
    row = Row("time, s", [(1, 20), (2, 40), (3, math.inf)], BenchGoal(0.5, ratio=True))
    cells = ["join: time, s", "2.00 (1.00 to 3.00)", "40.0 (20.0 to timeout)", "0.0500", "ratio ≤ 0.5: met"]
    assert row.markdown("join") == f"| {' | '.join(cells)} |\n"
    assert [number(value) for value in (0.0, 0.01234, 1234.5)] == ["0", "0.0123", "1,234"]


def test_the_page_has_markers_for_the_table() -> None:
    text = PAGE.read_text()
    assert 0 <= text.find(BEGIN) < text.find(END)


@pytest.mark.live
@pytest.mark.peer
def test_a_small_benchmark_runs(serf_binary: str) -> None:
    command = [sys.executable, "-m", "bench", "--only", "event", "--size", "3", "--repeats", "1"]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
    assert "| event: reaches all, 3, s |" in done.stdout
