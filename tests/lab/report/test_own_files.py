"""A report replaces only the files that moot has written."""

import os
import stat
from pathlib import Path

import pytest

from tests.cli.commands import moot

SCENARIO = 'name = "q"\ncluster = { size = 3 }\nstep = [{ do = "kill 3" }, { until = "3 failed" }]\n'
FAILING = SCENARIO + 'expect = [{ check = "detection", within = "1ms" }]\n'
SAVED = Path("out/q-simulator-1.toml")
INDEX = Path("out/index.html")


@pytest.fixture(autouse=True)
def in_own_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    Path("out").mkdir()


def report(scenario: str = SCENARIO, runs: int = 1) -> int:
    Path("q.toml").write_text(scenario)
    return moot("lab", "run", "q.toml", "--sim", "--jobs", "1", "--repeat", str(runs), "--report", "out").returncode


@pytest.mark.parametrize(
    "name", ["index.html", "summary.md", "junit.xml", *(f"q-simulator-2.{end}" for end in ("html", "jsonl", "toml"))]
)
def test_a_foreign_file_stops_the_command_before_its_first_run(name: str) -> None:
    Path("out", name).write_text("mine")
    Path("q.toml").write_text(SCENARIO)
    done = moot("lab", "run", "q.toml", "--sim", "--repeat", "2", "--report", "out")
    assert (done.returncode, done.stdout) == (2, "")
    assert f"{name}; move them" in done.stderr
    assert {file.name: file.read_text() for file in Path("out").iterdir()} == {name: "mine"}


def test_judging_spares_foreign_files_too() -> None:
    report()
    Path("out/summary.md").write_text("mine")
    assert "summary.md; move them" in moot("lab", "judge", "out/q-simulator-1.jsonl", "--report", "out").stderr
    assert Path("out/summary.md").read_text() == "mine"


def test_a_foreign_file_that_the_report_does_not_need_is_no_obstacle() -> None:
    files = [INDEX, SAVED.with_suffix(".pcap")]
    for file in files:
        file.write_text("mine")
    assert report() == 0
    assert [file.read_text() for file in files] == ["mine", "mine"]


def test_a_report_replaces_an_earlier_one_even_after_a_checkout_with_crlf() -> None:
    assert report(FAILING, runs=2) == 1
    for file in Path("out").iterdir():
        file.write_bytes(file.read_bytes().replace(b"\n", b"\r\n"))
    SAVED.chmod(0o640)
    assert report(runs=2) == 0
    assert "1ms" not in SAVED.read_text()
    assert stat.S_IMODE(SAVED.stat().st_mode) == 0o640


def test_an_edited_scenario_stays() -> None:
    report()
    SAVED.write_text(edited := SAVED.read_text() + "# my notes\n")
    assert (report(), report(FAILING)) == (0, 2)  # only the second one would need the file
    assert SAVED.read_text() == edited


def test_an_index_lasts_until_one_of_its_outcomes_changes() -> None:
    report(runs=2)
    report()
    assert "PASSED" in INDEX.read_text()
    report(FAILING)
    assert not INDEX.exists()


def test_a_pipe_gets_the_content_and_stays_a_pipe() -> None:
    os.mkfifo("pipe")
    reader = os.open("pipe", os.O_RDONLY | os.O_NONBLOCK)
    Path("out/summary.md").symlink_to("../pipe")
    report()
    with os.fdopen(reader) as pipe:
        assert pipe.read().startswith("# Nothing to report")
    assert Path("pipe").is_fifo()
