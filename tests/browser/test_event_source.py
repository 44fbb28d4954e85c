"""A browser's EventSource follows the event stream, and resumes it after a disconnect."""

import trio

from moot.http.routes import build_app
from moot.http.server import HttpServer
from tests.api.fakes import three
from tests.browser.chromium import Chromium
from tests.support.pool import until

AGENT = "127.41.3.4"
FOLLOW = """
window.received = [];
window.source = new EventSource('/v1/moot/events?kind=suspected&kind=failed&kind=joined');
source.onmessage = (event) => received.push([event.lastEventId.split('.')[1], JSON.parse(event.data).kind]);
await new Promise((resolve) => { source.onopen = resolve; });
"""


async def test_a_page_follows_loses_its_connection_and_misses_nothing(browser: Chromium) -> None:
    backend = three()
    bugs: list[str] = []
    server = HttpServer(build_app(backend), report=lambda context, error: bugs.append(f"{context}: {error}"))
    (address,) = await server.listen([(AGENT, 0)])
    async with trio.open_nursery() as nursery:
        await nursery.start(server.serve)
        await browser.open(f"http://{address}/ui/")
        await browser.run(FOLLOW)

        async def received(count: int) -> object:
            script = (
                f"while (received.length < {count}) await new Promise((go) => setTimeout(go, 20)); return received"
            )
            return await browser.run(script)

        backend.happen("suspected")
        assert await received(1) == [["1", "suspected"]]
        for scope in list(server.streams):
            scope.cancel()
        await until(lambda: not server.streams)
        backend.happen("failed")
        backend.happen("left")
        backend.happen("joined")
        assert await received(3) == [["1", "suspected"], ["2", "failed"], ["4", "joined"]]
        nursery.cancel_scope.cancel()
    assert not bugs
