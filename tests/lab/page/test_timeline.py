"""The timeline keeps its cursor in sight, and its lane shows a wrong view as it was."""

from pathlib import Path

import pytest

from moot.lab.report.report import write_report
from tests.lab.page.pages import button, click, recorded, shows, until
from tests.lab.report.test_report import failed_run
from tests.support.chromium import Chromium
from tests.support.runs import crash, history

pytestmark = pytest.mark.slow
IS_IN_SIGHT = """
    const { from, to } = page.player.wantedRange();
    return from <= page.player.time && page.player.time <= to;
"""


async def test_a_zoomed_timeline_follows_the_cursor(browser: Chromium, tmp_path: Path) -> None:
    await browser.open(write_report([failed_run()], tmp_path).as_uri())
    await until(browser, "page.state")
    await browser.run("page.player.scale(0.02, 70)")
    await click(browser, button("Go to the violation"))
    assert await browser.run(IS_IN_SIGHT)
    for move in (
        "page.player.shift(50); page.play()",
        "page.player.advance(30)",
        "page.toEnd(); page.play()",
        "page.replay(80, 81); page.player.advance(7)",
        "page.seek(Infinity)",
    ):
        assert await browser.run(f"{move}; {IS_IN_SIGHT}"), move
        assert await browser.run("return page.player.span") == 2


async def test_slow_motion_ends_with_its_replay(browser: Chromium, tmp_path: Path) -> None:
    moves = {"seek(50.002)": True, "seek(20)": False, "scale(2, 50)": False, "toEnd()": False}
    async with recorded(browser, tmp_path, run=history(crash(50, "c"))):
        for move, is_slow in moves.items():
            script = f"page.replay(50, 50.005); page.player.{move}; return page.player.speed < 1"
            assert await browser.run(script) is is_slow, move
        await browser.run("page.textAt = page.frameAt = performance.now(); page.seek(49.9); page.play()")
        await shows(browser, "#player", "Freeze")
        await browser.run("page.player.cursor = 50; page.draw(page.textAt + 1)")
        await shows(browser, "#player", "Play")
