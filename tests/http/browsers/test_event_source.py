"""A browser's EventSource follows the event stream, and resumes it after a disconnect."""

import pytest

from tests.http.fakes import three_servers
from tests.http.servers import serving_api
from tests.lab.page import pages
from tests.support.chromium import Chromium
from tests.support.pool import until

pytestmark = pytest.mark.slow
FOLLOW = """
window.received = [];
window.source = new EventSource('/v1/moot/events?kind=suspected&kind=failed&kind=joined');
source.onmessage = (event) => received.push([event.lastEventId.split('.')[1], JSON.parse(event.data).kind]);
await new Promise((resolve) => { source.onopen = resolve; });
"""


async def test_a_page_follows_loses_its_connection_and_misses_nothing(browser: Chromium) -> None:
    backend = three_servers()
    async with serving_api(backend) as live:
        await browser.open(f"http://{live.address}/ui/")
        await browser.run(FOLLOW)

        async def received(count: int) -> object:
            await pages.until(browser, f"received.length >= {count}")
            return await browser.run("return received")

        backend.add_event("suspected")
        assert await received(1) == [["1", "suspected"]]
        for scope in list(live.server.streams):
            scope.cancel()
        await until(lambda: not live.server.streams)
        backend.add_event("failed")
        backend.add_event("left")
        backend.add_event("joined")
        assert await received(3) == [["1", "suspected"], ["2", "failed"], ["4", "joined"]]
