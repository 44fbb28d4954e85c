"""The comparison with serf: its tables, how they are saved, and one small run."""

import math
import subprocess
import sys
from functools import partial
from pathlib import Path

import pytest

from bench import sections
from bench.networks.table import CASES, Comparison, combined
from bench.networks.trial import Figure, Outcome
from bench.peer import behind
from bench.peer.gossip import time_between
from bench.peer.table import HEADER, Row, number
from bench.sections import Table

ROOT = Path(__file__).parents[2]


def test_the_time_until_a_timeout_is_infinite() -> None:
    assert time_between([1.0, 2.0, math.inf], [1.5, math.inf, math.inf]) == [0.5, math.inf, math.inf]


def test_a_row_shows_median_range_and_timeouts() -> None:
    row = Row("time, s", [(1, 20), (2, 40), (3, math.inf)])
    assert row.cells("join") == ["join: time, s", "2.00 (1.00 to 3.00)", "40.0 (20.0 to timeout)", "0.0500"]
    assert [number(value) for value in (0.0, 0.01234, 1234.5)] == ["0", "0.0123", "1,234"]


@pytest.fixture
def page(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """An empty page in place of docs/background/benchmarks.md."""
    path = tmp_path / "page.md"
    names = ("behind", "serf", "networks")
    path.write_text("".join(f"# {name}\n<!-- begin {name} -->\n<!-- end {name} -->\n" for name in names))
    monkeypatch.setattr(sections, "PAGE", path)
    return path


def test_saving_a_table_replaces_only_its_section(page: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sections, "caption", lambda: "A caption.")
    empty = page.read_text()
    for text in ("a long old row", "new"):
        table = Table("serf", "| a |\n| --- |")
        table.add(text)
        table.save()
    assert page.read_text() == empty.replace("<!-- end serf", "A caption.\n\n| a |\n| --- |\n| new |\n<!-- end serf")


def test_saving_a_part_keeps_the_other_parts_with_their_captions(page: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    for run, labels in enumerate((["join: a", "join: b", "kill: a"], ["start: a"], ["start: a", "join: c"])):
        monkeypatch.setattr(sections, "caption", partial("run {}".format, run))
        table = Table("serf", HEADER, parts=["start", "join", "kill"])
        for label in labels:
            table.add(label, run)
            table.save()
    assert sections.saved_rows("serf") == [["start: a", "2"], ["join: c", "2"], ["kill: a", "0"]]
    assert sections.CAPTION.findall(page.read_text()) == [("run 0", "kill"), ("run 2", "start join")]


def test_the_list_names_the_rows_in_which_moot_is_behind(page: Path) -> None:
    table = Table("serf", HEADER)
    pairs = {"slow": (2000, 500), "stuck": (math.inf, 1), "lossy": (3, 0), "same": (1, 1), "fast": (9, math.inf)}
    for title, pair in pairs.items():
        table.add(*Row(title, [pair]).cells("join"))
    table.add("kill: not measured", "", "", "")
    table.save()
    table = Table("networks", HEADER)
    for name, lost in (("crash", 1), ("ipv6", 0)):
        table.add(*Comparison(CASES[name], Outcome(0, 0, lost, []), Outcome(0, 0, 0, [])).cells())
    table.save()
    behind.write_list()
    assert [line for line in page.read_text().splitlines() if line.startswith("- ")] == [
        "- join: slow: 2,000, compared with 500 (4.00 times as much)",
        "- join: stuck: timeout, compared with 1.00",
        "- join: lossy: 3.00, compared with 0",
        "- [hostile network](#hostile-networks) `crash`: lost events",
    ]


@pytest.mark.parametrize(
    ("moot", "worse"),
    [
        (Outcome(1, 0, 1, [Figure("healed", 10.01), Figure("acks", 4, more_is_better=True)]), []),
        (
            Outcome(2, 1, 0, [Figure("healed", 1.0), Figure("acks", 2, more_is_better=True)]),
            ["false failures", "acks"],
        ),
        (
            Outcome(0, 2, 2, [Figure("healed", math.inf), Figure("acks", 3, more_is_better=True)]),
            ["late events", "lost events", "healed"],
        ),
    ],
)
def test_a_hostile_network_names_the_figures_in_which_moot_did_worse(moot: Outcome, worse: list[str]) -> None:
    serf = Outcome(1, 1, 1, [Figure("healed", 10.0), Figure("acks", 3, more_is_better=True)])
    assert Comparison(CASES["crash"], moot, serf).where_moot_did_worse() == worse


def test_the_runs_of_a_hostile_network_keep_a_rare_failure() -> None:
    runs = [
        Outcome(count, 2, count, [Figure("healed", seconds)]) for count, seconds in ((0, 1.0), (1, 9.0), (0, 2.0))
    ]
    assert combined(runs) == Outcome(1, 6, 1, [Figure("healed", 2.0)])


@pytest.mark.slow
@pytest.mark.live
@pytest.mark.peer
def test_a_small_benchmark_runs(serf_binary: str) -> None:
    command = [sys.executable, "-m", "bench", "--only", "event", "--size", "3", "--repeats", "1"]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
    assert "| event: reaches all, 3, s |" in done.stdout
