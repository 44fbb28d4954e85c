"""The live page in a real browser, from its server or as one file."""

from collections.abc import AsyncIterator, Mapping
from contextlib import asynccontextmanager

import trio

from moot.agent.page.server import Handler, Page, listen
from tests.browser.chromium import Chromium, chromium

COMPLAINTS = {"Runtime.exceptionThrown", "Runtime.consoleAPICalled", "Log.entryAdded"}


@asynccontextmanager
async def opened(binary: str, handlers: Mapping[tuple[str, str], Handler]) -> AsyncIterator[Chromium]:
    """A browser that shows the page of a server, which ends with the block. The page may not complain."""
    page = Page(handlers)
    server, address = await listen(page)
    async with trio.open_nursery() as nursery:
        await nursery.start(server.serve)
        async with chromium(binary, {}) as browser:
            await complaining(browser)
            await browser.open(f"http://{address}/#{page.token}")
            await until(browser, "page.player")
            yield browser
            assert browser.heard(COMPLAINTS) == []
        nursery.cancel_scope.cancel()


async def complaining(browser: Chromium) -> None:
    """Let the browser report errors, warnings and requests."""
    for domain in ("Runtime", "Log", "Network"):
        await browser.call(f"{domain}.enable")


async def until(browser: Chromium, condition: str) -> None:
    """Wait until an expression is true in the page. A failure shows the page's text."""
    await browser.run(f"""
        const deadline = performance.now() + 50000;
        while (!({condition})) {{
            if (performance.now() > deadline) throw new Error(document.body.innerText);
            await new Promise((resolve) => setTimeout(resolve, 20));
        }}
    """)


async def text(browser: Chromium, selector: str) -> str:
    """The visible text of an element, with single spaces."""
    return " ".join(str(await browser.run(f"return document.querySelector('{selector}').innerText")).split())
