"""The browser fixture."""

from collections.abc import AsyncIterator

import pytest

from tests.browser.chromium import Chromium, chromium
from tests.browser.sites import EVIL, RELAY
from tests.conftest import require_tool


@pytest.fixture(scope="session")
def browser_binary() -> str:
    return require_tool("chromium", "Debian's package chromium")


@pytest.fixture
async def browser(browser_binary: str) -> AsyncIterator[Chromium]:
    """A new browser that reports errors, warnings and requests."""
    async with chromium(browser_binary, {EVIL: RELAY}) as browser:
        for domain in ("Runtime", "Log", "Network"):
            await browser.call(f"{domain}.enable")
        yield browser
