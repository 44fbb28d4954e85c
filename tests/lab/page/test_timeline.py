"""The timeline keeps its cursor in sight, and its lane shows a wrong view as it was."""

from pathlib import Path

import pytest

from moot.lab.language.scenario import Expect
from moot.lab.report.report import write_report
from tests.lab.page.pages import button, click, recorded, shows, until
from tests.lab.report.test_report import failed_run, ran
from tests.support.chromium import Chromium
from tests.support.runs import crash, history, saw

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
    looks_ahead = "page.seek(1); page.play(); page.player.shift(50); page.player.advance(0.1)"
    assert not await browser.run(f"{looks_ahead}; {IS_IN_SIGHT}")


async def test_slow_motion_ends_with_its_replay(browser: Chromium, tmp_path: Path) -> None:
    moves = {"seek(50.002)": True, "seek(20)": False, "scale(2, 50)": False, "toEnd()": False}
    async with recorded(browser, tmp_path, run=history(crash(50, "c"))):
        for move, is_slow in moves.items():
            script = f"page.replay(50, 50.005); page.player.{move}; return page.player.speed < 1"
            assert await browser.run(script) is is_slow, move
        await browser.run("page.seek(0); page.play()")
        await shows(browser, "#player", "Freeze")
        await browser.run("page.player.cursor = 100; page.draw(page.textAt + 1)")  # it ends between two texts
        await shows(browser, "#player", "Play")


async def test_the_lane_has_each_status_of_a_missed_detection(browser: Chromium, tmp_path: Path) -> None:
    noticed = [saw(15, "a", "c", "failed"), saw(35, "b", "c", "suspect"), saw(50, "b", "c", "failed")]
    result = ran(history(crash(10, "c"), noticed), Expect(check="detection", parameters={"within": 30.0}))
    drawn = """
        const { drawViolation } = await import("moot/draw/violation.js");
        const { colours } = await import("moot/draw/paint.js");
        const { STATUSES } = await import("moot/model/state.js");
        const [c, bars, texts] = [document.createElement("canvas").getContext("2d"), [], []];
        c.fillText = (text) => texts.push(text);
        c.fillRect = (x, _, width) => {
            const status = STATUSES[colours().pattern.indexOf(c.lastFill)];
            const times = [x, x + width].map((x) => Math.round(page.timeline.timeAt({ x })));
            if (status && c.globalAlpha === 1) bars.push([status, ...times]);
        };
        Object.defineProperty(c, "fillStyle", { set: (fill) => { c.lastFill = fill; } });
        drawViolation(c, page.timeline, page.model, page.violation, page.timeline.to, 0);
        return [texts.at(-1), bars];
    """
    await browser.size(1280, 800)
    await browser.open(write_report([result], tmp_path).as_uri())
    await until(browser, "window.page?.timeline.to === 100")
    assert await browser.run(drawn) == ["c: alive, then suspect", [["alive", 10, 35], ["suspect", 35, 50]]]
    await browser.run("page.player.scale(0.25, 0); page.change()")
    await until(browser, "page.timeline.to === 25")
    assert await browser.run(drawn) == ["c: alive", [["alive", 10, 25]]]
