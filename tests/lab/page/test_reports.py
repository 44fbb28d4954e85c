"""A recorded run shows its own data, all of it, and as it was at the displayed time."""

import json
import shutil
from pathlib import Path

import pytest
from msgspec.structs import replace

from moot.lab.history.builds import Build
from moot.lab.history.history import History
from moot.lab.history.records import Command, Record, Value
from moot.lab.language.scenario import Expect
from moot.lab.language.syntax import parse_operation
from moot.lab.page.recorded import RecordedRuns, find_histories
from moot.lab.report.report import write_report
from tests.cli.commands import moot
from tests.lab.page.pages import button, click, click_with_mouse, moot_ui, recorded, served, shows, text, until
from tests.lab.page.test_recorded import did
from tests.lab.report.test_report import failed_run, ran, with_logs
from tests.lab.report.test_scripts import SAFE
from tests.lab.report.test_scripts import ran as ran_script
from tests.support.chromium import Chromium
from tests.support.runs import crash, history, saw, started

pytestmark = pytest.mark.slow


async def choose(browser: Chromium, run: str) -> None:
    await until(browser, "document.querySelector('select')")
    await browser.run(f"""
        const list = document.querySelector("select");
        list.value = {json.dumps(run)};
        list.dispatchEvent(new Event("change"));
    """)


async def test_the_chosen_run_is_shown_or_else_its_error(browser: Chromium, tmp_path: Path) -> None:
    names = ["kill+partition", "a#b", "100%25", "a&run=b", "two  spaces", "ü?"]
    runs = {name: history(names=[f"m{each}" for each in range(size)]) for size, name in enumerate(names, 3)}
    async with recorded(browser, tmp_path, other=history(names="ab"), damaged=history(), empty=History(), **runs):
        for size, name in enumerate(names, 3):
            await choose(browser, name)
            await shows(browser, ".verdict", f"All {size} members agree")
        await browser.open(await browser.run("return location.href"))
        await shows(browser, ".verdict", "All 8 members agree")
        assert await browser.run("return document.querySelector('select').value") == "ü?"

        with (tmp_path / "damaged.jsonl").open("a") as file:
            file.write('{"t":"se')
        await choose(browser, "damaged")
        await shows(browser, ".verdict", "damaged.jsonl: line 15: not JSON")
        assert await browser.run("return document.querySelector('main').offsetHeight") == 0
        await browser.open(await browser.run("return location.href"))
        await shows(browser, ".verdict", "not JSON")
        await choose(browser, "empty")
        await shows(browser, "#member", "0 simulated members")
        await choose(browser, "other")
        await shows(browser, ".verdict", "Both members agree")


async def test_a_served_report_has_the_checks_of_its_own_run(browser: Chromium, tmp_path: Path) -> None:
    file = write_report([failed_run()], tmp_path)
    file.write_text(file.read_text().replace("<small>within 30s", "<img src=x><small>within 30s"))
    (tmp_path / "other.jsonl").write_text("\n".join(history().dump()))
    shutil.copy(file, tmp_path / "other.html")
    async with served(browser, RecordedRuns(find_histories(tmp_path)).handlers):
        await click(browser, button("Checks", "#tabs"))
        await shows(browser, "#verdicts", "detection: failed within 30s")
        assert await browser.run("return document.querySelectorAll('img').length") == 0
        await click(browser, "document.querySelector('#verdicts a')")
        await until(browser, "page.now === 40 && page.tab === 'views'")
        await choose(browser, "other")
        await shows(browser, ".verdict", "All 3 members agree")
        await until(browser, "page.header.run === 'other' && !page.isChanged")
        assert await text(browser, "#tabs") == "Views Pool"


async def test_back_and_forward_show_the_run_and_the_time_of_the_address(browser: Chromium, tmp_path: Path) -> None:
    async def arrives(run: str, now: int, fragment: str = "") -> None:
        await until(browser, f"page.header.run === '{run}' && page.now === {now} && !page.isChanged")
        shown = await browser.run("return [location.search + location.hash, document.querySelector('select').value]")
        assert shown == [f"?run={run}{fragment}", run]

    write_report([failed_run()], tmp_path)
    (tmp_path / "other.jsonl").write_text("\n".join(history(end=70).dump()))
    async with served(browser, RecordedRuns(find_histories(tmp_path)).handlers):
        await click(browser, "document.querySelector('#verdicts a')")
        await until(browser, "page.now === 40")
        await choose(browser, "other")
        await arrives("other", 70)
        await browser.run("history.back()")
        await arrives("by-hand-real-1", 40, "#t=40.000000")
        await browser.run("history.forward()")
        await arrives("other", 70)
        await browser.run("history.go(-2)")
        await arrives("by-hand-real-1", 10)


async def test_a_tab_forgets_the_run_of_an_earlier_server(browser: Chromium, tmp_path: Path) -> None:
    async with recorded(browser, tmp_path, only=history(names="ab")):
        await shows(browser, ".verdict", "Both members agree")
        token = await browser.run("""
            const token = sessionStorage.getItem("token");
            sessionStorage.setItem("token", "0".repeat(32));
            return token;
        """)
        await browser.open(await browser.run("return location.origin") + f"/?run=earlier#{token}")
        await shows(browser, ".verdict", "Both members agree")


async def test_the_choice_of_runs_follows_the_folder(browser: Chromium, tmp_path: Path) -> None:
    offered = "[...document.querySelectorAll('select option')].map(({ value }) => value).join()"
    (tmp_path / "old.jsonl").write_text("\n".join(history(names="ab").dump()))
    async with moot_ui(browser, str(tmp_path)):
        await shows(browser, ".verdict", "Both members agree")
        (tmp_path / "foreign.jsonl").write_text("{}\n")
        write_report([failed_run()], tmp_path)
        await until(browser, f"{offered} === 'by-hand-real-1,old'")
        assert await browser.run("return document.querySelector('select').value") == "old"
        await browser.open(await browser.run("return location.href"))
        await shows(browser, ".verdict", "Both members agree")
        await choose(browser, "by-hand-real-1")
        await shows(browser, ".headline", "Failed")
        (tmp_path / "old.jsonl").rename(tmp_path / "renamed.jsonl")
        await until(browser, f"{offered} === 'by-hand-real-1,renamed'")


async def test_a_page_of_a_report_stands_for_its_histories(browser: Chromium, tmp_path: Path) -> None:
    index = write_report([failed_run(), failed_run()], tmp_path)
    page = tmp_path / "by-hand-real-1-again-1.html"
    for file, runs in ((page, [page.stem]), (index, [page.stem, "by-hand-real-1"])):
        async with moot_ui(browser, str(file)):
            await shows(browser, ".headline", "Failed")
            assert await browser.run("return page.header.runs") == runs
    page.with_suffix(".jsonl").unlink()
    assert f"there is no {page.stem}.jsonl beside {page}; open the page itself" in moot("ui", str(page)).stderr


@pytest.mark.parametrize("end", [100, 5000])
async def test_the_timeline_zooms_back_out(browser: Chromium, tmp_path: Path, end: int) -> None:
    async with recorded(browser, tmp_path, run=history(end=end)):
        await browser.run("page.player.scale(0.25, 0); page.change()")
        await until(browser, f"page.timeline.from === 0 && page.timeline.to === {end / 4}")
        await browser.run("page.player.scale(100, 0); page.change()")
        await until(browser, f"page.timeline.from === 0 && page.timeline.to === {end}")


async def test_the_past_is_complete_and_has_no_later_facts(browser: Chromium, tmp_path: Path) -> None:
    moved: list[Record] = [crash(80, "c"), started(81, "c", address="elsewhere:1", build=Build("2.0", "f00"))]
    run = history(moved, [did(at, f"event e{at} by a") for at in range(2, 72)])
    async with recorded(browser, tmp_path, run=run):
        await browser.key("3")
        await shows(browser, "#member", "elsewhere:1")
        assert "Program moot 2.0" in await text(browser, "#member")
        await browser.run("page.seek(50)")
        await shows(browser, "#member", "c:1")
        assert "2.0" not in await text(browser, "#member")

        assert "event e2 " not in await text(browser, "#news")
        await click(browser, button("Show 13 earlier sections"))
        await shows(browser, "#news", "event e2 ")


async def test_space_freezes_the_page_instead_of_pressing_the_last_button_again(
    browser: Chromium, tmp_path: Path
) -> None:
    run = history(crash(10, "c"), saw(11, "a", "c", "failed"), saw(11.004, "b", "c", "failed"))
    async with recorded(browser, tmp_path, run=run):
        await click_with_mouse(browser, button("Pool", "#tabs"))
        await browser.key(" ")
        assert await browser.run("return page.player.isPlaying")

        for press in (click_with_mouse, press_with_enter):
            await browser.run("page.toEnd()")
            await press(browser, button("Replay slowly"))
            await browser.run("page.player.speed /= 1000")  # however busy the machine is, the replay goes on
            await browser.key(" ")
            assert await browser.run("return [Boolean(page.player.replay), page.player.isPlaying]") == [True, False]

        await browser.run(f"page.toEnd(); {button('Views', '#tabs')}.focus()")
        await browser.key(" ")
        assert await browser.run("return [page.tab, page.player.isPlaying]") == ["views", False]


async def press_with_enter(browser: Chromium, element: str) -> None:
    await browser.run(f"{element}.focus()")
    await browser.key("Enter")


async def test_the_tab_with_the_values_says_why_it_has_none(browser: Chromium, tmp_path: Path) -> None:
    run = history(Value(2, "a", "term", "1"), crash(10, "a"), crash(20, "b"), crash(20, "c"))
    async with recorded(browser, tmp_path, run=run):
        await click(browser, button("Values", "#tabs"))
        await shows(browser, "#value-list", "No member is running.")
        await browser.run("page.seek(15)")
        await shows(browser, "#value-list", "No running member reports values.")


async def test_commands_in_messages_are_code_and_other_backticks_stay(browser: Chromium, tmp_path: Path) -> None:
    refused = Command(5, parse_operation("start a"), error="try `restart a`")
    result = ran(history(refused), Expect(check="detection"))
    result = replace(result, scenario=replace(result.scenario, description="Like `kill 3`."), omitted=("no `cut`",))
    await browser.open(write_report([result, result], tmp_path).as_uri())
    assert "`" not in await text(browser, "body")
    await browser.open((tmp_path / "by-hand-real-1.html").as_uri())
    await shows(browser, "#news .error code", "restart a")
    await shows(browser, "#verdicts", "Add a step such as kill 3")
    assert "`" not in await browser.run("return document.querySelector('main').outerHTML")

    await browser.open(write_report([replace(ran(history()), error="no member named a`b")], tmp_path).as_uri())
    await shows(browser, ".headline", "a`b")


async def test_a_run_shows_only_its_own_logs(browser: Chromium, tmp_path: Path) -> None:
    async def logged() -> list[str]:
        await until(browser, "page.state")
        return list(await browser.run("return page.logs.map(({ agent, text }) => `${agent}: ${text}`)"))

    folder, elsewhere = tmp_path / "report", tmp_path / "elsewhere"
    file = folder / "by-hand-real-1.jsonl"
    write_report([with_logs(failed_run(), folder, a="first", b="first", d="first", notes="mine")], folder)
    run = ran(history(started(5, "added")))
    write_report([with_logs(run, folder, a="second", added="second")], folder)  # b has logged nothing this time
    own = ["a: second", "added: second"]
    async with served(browser, RecordedRuns([file]).handlers):
        assert await logged() == own
    assert moot("lab", "judge", str(file), "--report", str(tmp_path / "judged")).returncode == 0
    await browser.open((tmp_path / "judged" / "by-hand-real-1.html").as_uri())
    assert await logged() == own

    write_report([with_logs(run, elsewhere, a="third", added="second")], folder)  # as `moot lab judge` does
    async with served(browser, RecordedRuns([file]).handlers):
        assert await logged() == ["added: second"]

    file.write_text("\n".join(history(names="ab").dump()))  # earlier releases did not list the logs
    async with served(browser, RecordedRuns([file]).handlers):
        assert await logged() == ["a: second", "b: first"]
    assert len(list(folder.rglob("*.log"))) == 5


async def test_the_page_of_a_failed_script_names_it_and_fails(browser: Chromium, tmp_path: Path) -> None:
    await browser.open(write_report([ran_script(SAFE, name="<i>.sh", code=7)], tmp_path).as_uri())
    await shows(browser, ".name", "<i>.sh")
    assert await browser.run("return document.title") == "<i>.sh · moot"
    assert "Failed script: <i>.sh exited with code 7" in await text(browser, "body")


async def test_a_long_name_does_not_hide_the_chooser(browser: Chromium, tmp_path: Path) -> None:
    runs = {"replace-a-dead-consul-server-in-europe-real-0": history(), "short": history()}
    async with recorded(browser, tmp_path, **runs):
        await until(browser, "document.querySelector('.name select')")
        assert await browser.run("const p = document.querySelector('.name'); return p.scrollWidth <= p.clientWidth")
