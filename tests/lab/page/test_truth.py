"""The page says what it has cut, tells members apart, and claims nothing that it cannot know."""

import os
import signal

import pytest
from msgspec.structs import replace

from moot.lab.history.records import Command, Sample, Value
from moot.lab.language.operations import Kill
from moot.lab.page import logs
from moot.lab.page.server import records_handlers
from moot.lab.supervisor import records
from tests.lab.checks.builtin.test_quorum import played
from tests.lab.checks.test_script_notes import dead
from tests.lab.page.pages import button, click, recorded, served, shows, text, until
from tests.lab.page.test_status import status_at
from tests.lab.world.test_raft import led
from tests.support.agents import run_cluster
from tests.support.runs import POLLED, crash, history, pool, with_capabilities

pytestmark = pytest.mark.slow


async def test_the_header_has_no_tick_without_a_majority(browser, tmp_path):
    result = played("kill 2,3", 'do="start 2,3", after="60s"', "?voters=3")
    async with recorded(browser, tmp_path, run=result.history):
        began, ended = await browser.run("const [{ began, ended }] = page.model.notes.losses; return [began, ended]")
        assert await status_at(browser, began - 0.001) == "✓ All 3 members agree"
        assert await status_at(browser, ended - 1) == "✗ One member is responding,"
        assert await text(browser, ".verdict b") == "One member is responding, but the majority is lost"
        assert await status_at(browser, ended + 10) == "✓ All 3 members agree"


async def test_a_program_without_voters_keeps_its_tick(browser, tmp_path):
    run = with_capabilities(history(led(1, "abc", "a"), dead("bc", "a")), POLLED)
    async with recorded(browser, tmp_path, run=run):
        assert await status_at(browser, 50) == "✓ One member is responding"


async def test_the_logs_say_what_was_cut_and_where_it_is(browser, tmp_path, monkeypatch):
    monkeypatch.setattr(logs, "LINES_MAX", 30)
    (folder := tmp_path / "logs/run").mkdir(parents=True)
    (folder / "a.log").write_text("needle\n" + 14 * "hay\n")
    (folder / "b.log").write_text(10 * "hay\n")
    (folder / "c.log").write_text("[moot has dropped the first 5000000 bytes of this log]\nhay\n")

    async def panel_of(member):
        await browser.run(f"page.logFilter = 'needle'; page.select({member}); page.showTab('logs')")
        await shows(browser, "#logs", f"of {'abc'[member]} at")
        return await text(browser, "#logs")

    async with recorded(browser, tmp_path, run=history()):
        cut, whole, overflowed = [await panel_of(member) for member in range(3)]
    assert "omits 5 lines. The whole logs are in logs/run, relative to the report. No lines match in the part" in cut
    assert (whole.endswith("No lines match."), "cut" in whole) == (True, False)
    assert ("overflowed 8 MiB" in overflowed, "whole" in overflowed) == (True, False)


async def test_the_metrics_say_from_when_they_are_complete(browser, tmp_path):
    runs = {f"r{end}": history([Sample(at, "a", health=0) for at in range(end)], end=end) for end in (2500, 1500)}
    async with recorded(browser, tmp_path, **runs):
        await click(browser, button("Metrics"))
        await shows(browser, "#player", "The metrics before 16:40.0 are cut. The run's .jsonl file has them all.")
        await browser.run("await page.open('r1500')")
        await click(browser, button("Metrics"))
        await until(browser, "page.showsMetrics && !page.isChanged")
        assert "cut" not in await text(browser, "#player")


async def test_a_live_page_knows_of_the_metrics_that_its_server_has_dropped(browser, monkeypatch):
    monkeypatch.setattr(records, "RECENT_MAX", 100)
    recent = records.RecentRecords()
    for record in [*pool("a"), *(Sample(at, "a", health=0) for at in range(2, 120))]:
        recent.add(record)
    async with served(browser, records_handlers(recent, dict)):
        await click(browser, button("Metrics"))
        await shows(browser, "#player", "before 0:50.0 are cut. moot cluster save run.jsonl writes them all.")


@pytest.mark.parametrize("role", ["", "client"])
async def test_long_names_stay_distinct(role, browser, tmp_path):
    names = [f"payments-staging-{region}-{number}" for region in ("eu", "us") for number in (1, 11)]
    names = names[:2] if role else names
    run = history([Value(2, name, "state", name[-4:]) for name in names], names=names)
    for index, own in enumerate(("server", role) if role else ()):
        run.records[index] = replace(pool(names)[index], role=own)
    drawn = """
        const texts = [];
        const context = page.timeline.image.getContext("2d");
        context.fillText = (text) => texts.push(text);
        page.showTab("views");
        page.relayout();
        page.draw(performance.now());
        return [texts.filter((text) => text.startsWith("pa")), page.matrix.grid.names];
    """
    await browser.size(420, 900)
    async with recorded(browser, tmp_path, run=run):
        timeline, views = await browser.run(drawn)
    for labels in (timeline[: len(names)], timeline[len(names) :], views):
        assert len({label.partition(" ")[0] for label in labels}) == len(names), labels
        assert all("…" in label for label in labels)


async def test_a_signal_in_a_scripts_report_is_no_request(browser, tmp_path):
    async with recorded(browser, tmp_path, run=history(crash(10, "c"), Command(10, Kill(("c",)), is_direct=True))):
        await shows(browser, "#news .direct", "a signal from outside the lab")


@pytest.mark.usefixtures("own_state_folder")
async def test_a_signal_from_a_shell_can_be_saved_and_a_long_log_names_its_file(browser):
    with run_cluster(size=2, name="d") as cluster:
        await browser.open(cluster.page())
        await shows(browser, ".verdict", "Both members agree")
        assert "Save as scenario" not in await text(browser, "#news")
        os.kill(cluster.status().agents[1].pid, signal.SIGTERM)
        await shows(browser, "#news", "Save as scenario")
        await browser.run("page.select(1); page.toggleLog()")
        await until(browser, "page.log.text")
        assert "d-2 exited" in await text(browser, "#news")
        aside = await text(browser, "aside")
        assert ("on its own" in aside, "is cut" in aside) == (False, False)
        with (cluster.folder / "d-2.log").open("a") as log:
            log.write(3000 * "one more line\n")
        await shows(browser, "#member", f"cut here. Its file is {cluster.folder}/d-2.log")
