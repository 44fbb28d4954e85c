"""The browser fixture."""

from collections.abc import AsyncIterator

import pytest

from tests.browser.chromium import Chromium, chromium
from tests.conftest import require_tool

EVIL, EVIL_IP = "evil.example", "127.41.3.3"
"""An attacker's host name, and the address that it resolves to."""


@pytest.fixture
async def browser() -> AsyncIterator[Chromium]:
    """A new browser that reports errors, warnings and requests."""
    async with chromium(require_tool("chromium", "Debian's package chromium"), {EVIL: EVIL_IP}) as browser:
        for domain in ("Runtime", "Log", "Network"):
            await browser.call(f"{domain}.enable")
        yield browser
