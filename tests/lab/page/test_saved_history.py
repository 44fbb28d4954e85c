"""A history from `moot cluster save` lasts until it was saved, or until its cluster ended."""

from math import inf
from pathlib import Path

import pytest
import trio

from moot.lab.history.records import Ended
from moot.lab.page.recorded import RecordedRuns
from moot.lab.runs.library import history_of
from tests.cli.commands import moot
from tests.lab.page.pages import served
from tests.support.agents import do, run_cluster
from tests.support.chromium import Chromium

pytestmark = [pytest.mark.slow, pytest.mark.live]


@pytest.mark.parametrize("has_ended", [False, True])
async def test_the_page_shows_the_time_after_the_last_change(
    has_ended: bool, browser: Chromium, own_state_folder: Path, tmp_path: Path
) -> None:
    file = tmp_path / "saved.jsonl"
    with run_cluster(size=2) as cluster:
        do(cluster, "kill all")  # so that not even samples are recorded
        await trio.sleep(1.5)
        clock = cluster.status().clock
        age = clock.now
        if has_ended:
            assert moot("cluster", "down").returncode == 0
        ended_by = clock.now if has_ended else inf
        assert moot("cluster", "save", str(file)).returncode == 0
    (end,) = history_of(file).of(Ended)
    assert age <= end.at < ended_by
    assert not end.abort_reason
    async with served(browser, RecordedRuns([file]).handlers):
        assert await browser.run("return page.player.end") == end.at
