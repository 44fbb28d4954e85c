"""The comparison with serf: goals, the table, and one small run."""

import math
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from bench.networks.table import CASES, Comparison
from bench.networks.trial import Figure, Outcome
from bench.peer import main
from bench.peer.gossip import time_between
from bench.peer.main import BEGIN, BEGIN_NETWORKS, END, PAGE, PrintedTable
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


@pytest.mark.parametrize("begin", [BEGIN, BEGIN_NETWORKS])
def test_writing_a_table_keeps_the_rest_of_the_page(
    begin: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    before, rest = PAGE.read_text().split(begin)
    after = rest.split(END, 1)[1]
    monkeypatch.setattr(main, "PAGE", Path(shutil.copy(PAGE, tmp_path)))
    main.write_page(begin, "A note.", PrintedTable("| new |\n"))
    written = main.PAGE.read_text()
    assert written.startswith(before + begin)
    assert written.endswith(f"A note.\n\n| new |\n{END}{after}")
    assert written.count(END) == 2


@pytest.mark.parametrize(
    ("moot", "met"),
    [
        (Outcome(1, 9, 1, [Figure("healed, s", 30.0)]), True),
        (Outcome(2, 0, 0, [Figure("healed, s", 1.0)]), False),
        (Outcome(0, 2, 2, [Figure("healed, s", 1.0)]), False),
        (Outcome(0, 0, 0, [Figure("healed, s", math.inf)]), False),
        (Outcome(0, 0, 0, [Figure("healed, s", 6.0, BenchGoal(0.5, ratio=True))]), False),
    ],
)
def test_on_a_hostile_network_moot_must_do_no_worse_than_serf(moot: Outcome, met: bool) -> None:
    serf = Outcome(false_failures=1, late_events=1, lost_events=1, figures=[Figure("healed, s", 10.0)])
    assert Comparison(CASES["crash"], moot, serf).is_met() is met


@pytest.mark.live
@pytest.mark.peer
def test_a_small_benchmark_runs(serf_binary: str) -> None:
    command = [sys.executable, "-m", "bench", "--only", "event", "--size", "3", "--repeats", "1"]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
    assert "| event: reaches all, 3, s |" in done.stdout
