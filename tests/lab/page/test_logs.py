"""Log lines get their times in the run, in whichever time zone they were written."""

import json
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
from msgspec.structs import replace

from moot.lab.history.history import History
from moot.lab.page.logs import log_records
from tests.support.runs import crash, history, started

BEGAN = datetime(2026, 1, 6, 23, 50, tzinfo=UTC)
SERF, VALKEY = "%Y/%m/%d %H:%M:%S [INFO] text", "7:M %d %b %Y %H:%M:%S.000 * text"


def lines(form: str, hours: float, *times: int) -> list[str]:
    """Lines from these times of the run, in a zone that is `hours` ahead of UTC."""
    return [(BEGAN + timedelta(hours=hours, seconds=at)).strftime(form) for at in times]


def times_of(run: History, folder: Path, log: list[str], agent: str = "a") -> list[float]:
    (folder / "log").write_text("\n".join(log))
    records = log_records(replace(run, began=BEGAN.timestamp()), {agent: folder / "log"}, folder)
    return [record["at"] for record in map(json.loads, records) if record["t"] == "log"]


@pytest.mark.parametrize("hours", [0, 1, -8, 5.75, 14])
@pytest.mark.parametrize("form", [SERF, VALKEY])
def test_the_zone_of_a_log_does_not_matter(tmp_path: Path, form: str, hours: float) -> None:
    run = history(started(2000, "late"), crash(5000, "b"), end=9000)
    assert times_of(run, tmp_path, lines(form, hours, 1, 40, 8000)) == [1, 40, 8000]
    assert times_of(run, tmp_path, lines(form, hours, 2001), "late") == [2001]
    note = "[moot has dropped the first 5000000 bytes of this log]"
    assert times_of(run, tmp_path, [note, *lines(form, hours, 3000, 8990)]) == [3000, 8990]
    assert times_of(run, tmp_path, [note, *lines(form, hours, 3000, 4990)], "b") == [3000, 4990]


def test_a_stamp_with_a_zone_is_believed(tmp_path: Path) -> None:
    log = [*lines("%Y-%m-%dT%H:%M:%S+02:00 text", 2, 1), *lines(SERF, -3, 2), *lines("%FT%TZ text", 0, 3600)]
    assert times_of(history(), tmp_path, log) == [1, 2, 3600]


def test_another_date_in_a_log_does_not_shift_it(tmp_path: Path) -> None:
    assert times_of(history(), tmp_path, ["built 2020-01-01 10:00:00", *lines(SERF, 3, 1, 40)])[1:] == [1, 40]


@pytest.mark.parametrize("hours", [0, 3])
@pytest.mark.parametrize("times", [[500, 520], [-1200, 1, 20]], ids=["quiet at first", "built just before"])
def test_a_log_need_not_begin_with_the_start(tmp_path: Path, hours: float, times: list[int]) -> None:
    assert times_of(history(end=900), tmp_path, lines(SERF, hours, *times)) == times
