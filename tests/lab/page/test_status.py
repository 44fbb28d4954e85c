"""The status line can be read, and describes the views at the timeline's cursor."""

from pathlib import Path

import pytest

from moot.lab.history.capabilities import Capabilities, Observable
from moot.lab.history.history import History
from moot.lab.history.records import Record, Value
from tests.lab.page.pages import recorded, shows, text, until
from tests.lab.page.test_recorded import began
from tests.support.chromium import Chromium
from tests.support.runs import crash, history, life, saw, with_capabilities

pytestmark = pytest.mark.slow


async def status_at(browser: Chromium, at: float) -> str:
    """The mark and the summary in the first frame that shows this time."""
    script = f"page.seek({at}); page.draw(page.textAt); return document.querySelector('.verdict').innerText"
    return " ".join(str(await browser.run(script)).split()[:5])


async def test_an_agreement_ends_with_the_first_change(browser: Chromium, tmp_path: Path) -> None:
    """The changes in each list are so close that the notes treat them as one."""
    brief = [saw(10.001, "a", "c", "leaving"), saw(10.005, "a", "c", "alive")]
    own = [saw(20.001, "c", "c", "leaving"), saw(20.005, "c", "c", "alive")]
    killed = [crash(30.001, "c"), saw(30.005, "a", "c", "failed"), saw(30.007, "b", "c", "failed")]
    async with recorded(browser, tmp_path, run=history(brief, own, killed)):
        assert await status_at(browser, 10) == "✓ All 3 members agree"
        assert await status_at(browser, 10.001) == "… News is spreading 1"
        assert await status_at(browser, 10.005) == "✓ All 3 members agree"
        assert await status_at(browser, 20.001) == "✗ The members disagree 2"
        assert await status_at(browser, 30.001) == "… Both members have the"
        assert await status_at(browser, 30.007) == "✓ Both members agree 2"


async def test_a_member_without_a_view_need_not_be_listed_by_all(browser: Chromium, tmp_path: Path) -> None:
    run = with_capabilities(history(saw(10, "a", "c", "none")), Capabilities("hidden", ()), ["c"])
    async with recorded(browser, tmp_path, run=run):
        assert await text(browser, ".verdict b") == "Both members agree"


async def test_a_leader_does_not_outlast_its_process(browser: Chromium, tmp_path: Path) -> None:
    records: list[Record] = [life(0, name, "started") for name in "abc"]
    records += [Value(2, name, "leader", "a") for name in "abc"]
    records += [crash(10.001, "a"), Value(10.005, "b", "leader", "")]
    run = with_capabilities(History(list("abc"), records=records), Capabilities("raft", (Observable.VALUES,)))
    async with recorded(browser, tmp_path, run=run):
        assert await status_at(browser, 10) == "✓ a leads named by"
        assert await status_at(browser, 10.001) == "✗ No majority names a"


async def test_many_faults_leave_room_for_the_status(browser: Chromium, tmp_path: Path) -> None:
    faults = [began(at, f"delay 10{at}ms a>b tcp") for at in range(2, 9)]
    is_whole = """
        const [line, details] = [".verdict", ".verdict span"].map((each) => document.querySelector(each));
        return line.scrollWidth <= line.clientWidth && details.scrollWidth <= details.clientWidth;
    """
    await browser.size(1280, 720)
    async with recorded(browser, tmp_path, run=history(faults)):
        await shows(browser, ".verdict", "All 3 members agree")
        for number, fault in enumerate(faults, 1):
            await browser.run(f"page.seek({fault.at})")
            await until(browser, f"document.querySelectorAll('.fault').length === {number}")
            assert await browser.run(is_whole), number
