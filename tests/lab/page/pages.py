"""Helpers for testing the live page."""

import json
import signal
from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager
from pathlib import Path

import trio

from moot.lab.history.history import History
from moot.lab.page.recorded import RecordedRuns
from moot.lab.page.server import Handler, Page, listen
from tests.support.chromium import Chromium
from tests.support.processes import MOOT, Piped

ERROR_EVENTS = {"Runtime.exceptionThrown", "Runtime.consoleAPICalled", "Log.entryAdded"}


@asynccontextmanager
async def recorded(browser: Chromium, folder: Path, **runs: History) -> AsyncIterator[None]:
    """Serve recorded runs and open the first. Fails if the page reports errors."""
    files = {folder / f"{name}.jsonl": run for name, run in runs.items()}
    for file, run in files.items():
        file.write_text("".join(f"{line}\n" for line in run.dump()))
    async with served(browser, RecordedRuns(list(files)).handlers):
        yield


@asynccontextmanager
async def served(browser: Chromium, handlers: Mapping[tuple[str, str], Handler]) -> AsyncIterator[None]:
    """Serve a page and open it. Fails if the page reports errors."""
    page = Page(handlers)
    server, address = await listen(page)
    async with trio.open_nursery() as nursery:
        await nursery.start(server.serve)
        await browser.open(f"http://{address}/#{page.token}")
        await until(browser, "page.state")
        yield
        assert browser.events(ERROR_EVENTS) == []
        nursery.cancel_scope.cancel()


@asynccontextmanager
async def moot_ui(browser: Chromium, *arguments: str, warning: str = "") -> AsyncIterator[None]:
    """Run `moot ui`, and open its page. It must print `warning`."""
    with Piped(*MOOT, "ui", *arguments, "--json") as process:
        await browser.open(json.loads(await trio.to_thread.run_sync(process.stdout.readline))["url"])
        yield
        code, errors = process.finish(signal.SIGINT)
        assert code == 0
        assert warning in errors


async def until(browser: Chromium, condition: str) -> None:
    """Wait until an expression is true in the page. A failure shows the page's text."""
    await browser.run(f"""
        const deadline = performance.now() + 50000;
        while (!({condition})) {{
            if (performance.now() > deadline) throw new Error(document.body.innerText);
            await new Promise((resolve) => setTimeout(resolve, 20));
        }}
    """)


async def shows(browser: Chromium, selector: str, expected: str) -> None:
    """Wait until the text of an element contains `expected`."""
    await until(browser, f"document.querySelector('{selector}')?.innerText.includes({json.dumps(expected)})")


def button(label: str, within: str = "body") -> str:
    """An expression for the last button whose text begins with `label`."""
    buttons = f"[...document.querySelectorAll('{within} button')]"
    return f"{buttons}.findLast((each) => each.innerText.trim().startsWith({json.dumps(label)}))"


async def click(browser: Chromium, element: str) -> None:
    """Wait until an expression yields an enabled element, and click that."""
    await until(browser, f"{element} && !{element}.disabled")
    await browser.run(f"{element}.click()")


async def click_with_mouse(browser: Chromium, element: str) -> None:
    """Unlike `click`, this also gives the element the focus."""
    await until(browser, f"{element} && !page.isChanged")  # a pending redraw can move the element
    point = await browser.run(f"""
        {element}.scrollIntoView({{ block: "nearest" }});
        const box = {element}.getBoundingClientRect();
        return [box.x + box.width / 2, box.y + box.height / 2];
    """)
    for kind in ("mousePressed", "mouseReleased"):
        await browser.mouse(kind, point)


async def text(browser: Chromium, selector: str) -> str:
    """The visible text of an element, with single spaces."""
    return " ".join(str(await browser.run(f"return document.querySelector('{selector}').innerText")).split())


async def show_metrics_above_members(browser: Chromium) -> None:
    """Switch the metrics on, and wait until the members have room below at least three rows of them."""
    await until(browser, "page.timeline.rows.top")
    before = await browser.run("page.toggleMetrics(); return page.timeline.rows.top")
    await until(browser, f"page.timeline.rows.top >= {before} + 3 * 24")
    await until(browser, "page.timeline.canvas.clientHeight - page.timeline.rows.top >= 45")
    assert await browser.run("return page.timeline.canvas.getBoundingClientRect().bottom <= innerHeight")
