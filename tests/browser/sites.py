"""Websites that attack an agent through the browser."""

from dataclasses import dataclass, field

import pytest
import trio

from moot.http.messages import HTML, Request, Response
from moot.http.server import App, HttpServer

ELSEWHERE = "127.41.3.2"
RELAY = "127.41.3.3"
EVIL = "evil.example"
PAGE = b"<!doctype html><title>any page</title><p id=here>here"
TRY = """
const tryFetch = async (method, url, options = {}) => {
    try {
        const response = await fetch(url, {method, ...options});
        return {status: response.status, type: response.type, text: await response.text()};
    } catch (error) {
        return {error: String(error)};
    }
};
"""


@dataclass
class Site:
    """A server, with the method, path and status of each request."""

    url: str
    seen: list[tuple[str, str, int]] = field(default_factory=list)

    def statuses(self, method: str, path: str) -> set[int]:
        return {status for verb, target, status in self.seen if (verb, target) == (method, path)}


async def start(nursery: trio.Nursery, host: str, application: App) -> Site:
    """Serve until the nursery is cancelled."""
    site = Site("")

    async def watched(request: Request) -> Response:
        response = await application(request)
        site.seen.append(
            (request.method, request.path + f"?{request.query.text}" * bool(request.query.text), response.status)
        )
        return response

    server = HttpServer(watched, report=lambda context, error: pytest.fail(f"{context}: {error}"))
    (address,) = await server.listen([(host, 0)])
    site.url = f"http://{address}"
    await nursery.start(server.serve)
    return site


async def any_page(request: Request) -> Response:
    """A page; below `/sandboxed` its origin is null."""
    sandbox = (("Content-Security-Policy", "sandbox allow-scripts allow-forms"),)
    return Response(PAGE, HTML, headers=sandbox if request.path.startswith("/sandboxed") else ())
