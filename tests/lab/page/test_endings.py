"""The page says how a run has ended, and gives the command that repeats it in the same way."""

from pathlib import Path

import pytest
from msgspec.structs import replace

from moot.lab.history.records import Ended
from moot.lab.page.recorded import RecordedRuns
from moot.lab.report.report import write_report
from tests.cli.commands import moot
from tests.lab.page.pages import button, click, recorded, served, shows, text, until
from tests.lab.page.test_reports import choose
from tests.lab.report.test_report import ran
from tests.support.chromium import Chromium
from tests.support.runs import history

pytestmark = pytest.mark.slow
TOO_SLOW = """
name = "x"
cluster.size = 3
settle = "1s"
step = [{ do = "pause 3" }]
expect = [{ check = "detection", within = "1ms" }]
"""
NO_MAJORITY = """
name = "x"
cluster = { size = 3, pool = "nomad" }
step = [{ do = "kill 2,3" }, { until = "voters=4", within = "1h" }]
expect = [{ check = "quorum" }]
"""


async def open_report(browser: Chromium, folder: Path, scenario: str, *options: str) -> None:
    (folder / "x.toml").write_text(scenario)
    assert moot("lab", "run", str(folder / "x.toml"), "--report", str(folder), *options).returncode == 1
    await browser.open((folder / "x-real-1.html").as_uri())
    await click(browser, button("Checks", "#tabs"))


@pytest.mark.live
@pytest.mark.usefixtures("own_state_folder")
async def test_the_command_has_the_options_that_the_scenario_lacks(browser: Chromium, tmp_path: Path) -> None:
    options = "--no-fail-fast --timeout 300"
    await open_report(browser, tmp_path, TOO_SLOW, *options.split())
    await shows(browser, "#verdicts dl", f"x-real-1.toml --seed 1 {options}")
    assert "ended early" not in await text(browser, "header")
    moot("lab", "judge", str(tmp_path / "x-real-1.jsonl"), "--report", str(tmp_path / "judged"))
    for name in ("summary.md", "junit.xml"):
        assert options in (tmp_path / "judged" / name).read_text()


@pytest.mark.live
@pytest.mark.usefixtures("own_state_folder")
@pytest.mark.parametrize("scenario", [TOO_SLOW, NO_MAJORITY], ids=["checks", "steps"])
async def test_a_run_that_fails_fast_says_so(browser: Chromium, tmp_path: Path, scenario: str) -> None:
    await open_report(browser, tmp_path, scenario)
    await shows(browser, ".unfinished", "The run ended early, because a check had failed. --no-fail-fast")
    assert (await text(browser, "#verdicts dl")).endswith("--seed 1")


async def test_a_history_says_why_its_run_is_unfinished(browser: Chromium, tmp_path: Path) -> None:
    whole = history()
    ends = {
        "cut": ([], "The history is cut off: the end of the run is missing."),
        "aborted": ([Ended(100, "the cluster died\nits log")], "The run ended early: the cluster died"),
        "late": ([Ended(100, is_cut_short=True)], "The run reached its timeout before all checks could decide."),
    }
    runs = {name: replace(whole, records=[*whole.records[:-1], *end]) for name, (end, _) in ends.items()}
    async with recorded(browser, tmp_path, whole=whole, **runs):
        assert await browser.run("return document.querySelector('.unfinished')") is None
        for name, (_, expected) in ends.items():
            await choose(browser, name)
            await until(browser, f"page.header.run === '{name}' && !page.isChanged")
            assert await text(browser, ".unfinished") == expected


async def test_a_report_whose_history_was_cut_later_says_so(browser: Chromium, tmp_path: Path) -> None:
    file = write_report([ran(history())], tmp_path).with_suffix(".jsonl")
    file.write_text("".join(file.read_text().splitlines(keepends=True)[:-1]))
    async with served(browser, RecordedRuns([file]).handlers):
        await shows(browser, ".unfinished", "The history is cut off")
        file.write_text(file.read_text()[:-9])
        await browser.open(await browser.run("return location.href"))
        await shows(browser, ".verdict", "not JSON; the history is cut off")
