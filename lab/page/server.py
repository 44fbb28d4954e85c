"""Serves the live page. Its API can kill this user's agents, so every API request needs a token."""

import errno
import hashlib
import json
import secrets
import sys
from collections.abc import Awaitable, Callable, Mapping, Sequence
from pathlib import Path
from typing import Final

import trio

from moot.common.errors import ConfigError, MootError
from moot.gossip.address import Address
from moot.http.hosts import check_origin, is_local
from moot.http.messages import (
    HTML,
    LINES,
    Headers,
    HttpError,
    Parameters,
    Request,
    Response,
    Send,
    Stream,
    text_response,
)
from moot.http.server import HttpServer
from moot.lab.history.history import encode_record
from moot.lab.history.records import Record
from moot.lab.page.bundle import asset_files, served_page
from moot.lab.page.commentary import Commentary, notes_on
from moot.lab.supervisor.records import RecentRecords

PORTS: Final = range(4640, 4740)
HEADERS: Final[Headers] = (("X-Content-Type-Options", "nosniff"), ("Referrer-Policy", "no-referrer"))
TYPES: Final = {".js": "text/javascript; charset=utf-8", ".css": "text/css; charset=utf-8"}

Handler = Callable[[Request], Awaitable[Response]]
BATCH_TIME: Final = 0.02
"""How long to collect records before sending them, in seconds. This allows out-of-order records to be sorted."""
CLOCK_INTERVAL: Final = 1.0


class Page:
    """Serves the page's files, and passes requests for `/v1/ui/NAME` to `handlers[method, NAME]`."""

    def __init__(self, handlers: Mapping[tuple[str, str], Handler]) -> None:
        self.token = secrets.token_hex(16)
        self._handlers = handlers
        files = {name: path.read_bytes() for name, path in asset_files(*TYPES).items()}
        digest = hashlib.sha256(b"\0".join(files.values())).hexdigest()[:12]
        folder = f"/assets/{digest}"
        page = served_page(folder)
        headers = (*HEADERS, ("Content-Security-Policy", page.policy))
        immutable = (*headers, ("Cache-Control", "max-age=31536000, immutable"))
        self._no_store = (*headers, ("Cache-Control", "no-store"))
        self._assets = {
            f"{folder}/{name}": Response(body, TYPES[Path(name).suffix], headers=immutable)
            for name, body in files.items()
        }
        self._index = Response(page.html.encode(), HTML)

    def url(self, address: Address) -> str:
        """The page's URL, with its token, for a server that listens on `address`."""
        if address.is_wildcard:  # browsers refuse to open it
            address = Address.parse("127.0.0.1", address.port)
        return f"http://{address}/#{self.token}"

    async def __call__(self, request: Request) -> Response:
        try:
            if not is_local(request.headers.get("host", "localhost")):  # other names are open to DNS rebinding
                raise HttpError(403, "open the page by its IP address, or as localhost")
            is_index = request.method == "GET" and request.path == "/"
            if not is_index:  # it has no secrets, and `--open` leads to it from a file
                check_origin(request)
            if request.method == "GET" and request.path in self._assets:
                return self._assets[request.path]
            response = self._index if is_index else await self._answer(request)
        except HttpError as error:
            response = text_response(error.status, str(error))
        except MootError as error:
            response = text_response(400, str(error))
        response.headers = self._no_store
        return response

    async def _answer(self, request: Request) -> Response:
        if not secrets.compare_digest(request.headers.get("x-moot-token", "").encode(), self.token.encode()):
            raise HttpError(403, "open the address that `moot ui` prints, which includes the access token")
        handler = self._handlers.get((request.method, request.path.removeprefix("/v1/ui/")))
        if handler is None:
            raise HttpError(404, "not found")
        return await handler(request)


async def listen(page: Page, host: str = "127.0.0.1", port: int = 0) -> tuple[HttpServer, Address]:
    """Open a server for the page. Port 0 selects the first free port, starting at 4640. Raises ConfigError."""

    def report(what: str, error: Exception) -> None:
        print(f"moot: {what}: {error!r}", file=sys.stderr)

    server = HttpServer(page, report=report)
    candidates = [port] if port else [*PORTS, 0]
    while True:
        wanted = Address.parse(host, candidates.pop(0))
        try:
            return server, (await server.listen([(host, wanted.port)]))[0]
        except OSError as error:
            if error.errno != errno.EADDRINUSE or not candidates:
                raise ConfigError(f"the page cannot listen on {wanted}: {error.strerror}") from None


# serving a history while it grows


def records_handlers(
    records: RecentRecords,
    header: Callable[[], dict[str, object]],
    members: Callable[[], Sequence[str]] = tuple,
    *,
    is_remote: bool = False,
) -> dict[tuple[str, str], Handler]:
    """Build the `history` and `stream` handlers for a Page.

    `header` returns extra fields for the history's header, and `members` the names of a local cluster's members.
    `is_remote` is as for `Commentary`.
    """

    async def history(_request: Request) -> Response:
        """Serve all records so far. The first line gives the position from which to stream newer ones."""
        so_far = records.history(members())
        fields = so_far.header() | header() | {"live": True, "now": records.now(), "position": records.position}
        fields["samples_from"] = records.samples_from
        lines = await trio.to_thread.run_sync(
            lambda: [*map(encode_record, so_far.records), *notes_on(so_far, is_remote=is_remote)]
        )
        return Response("\n".join([json.dumps(fields), *lines]).encode(), LINES)

    async def stream(request: Request) -> Response:
        """Stream new records and notes as Server-Sent Events. Each second, send the time and `header`."""
        position = int_parameter(request.query, "after")

        async def write(send: Send) -> None:
            sent = position
            commentary = Commentary(members(), is_remote=is_remote)
            await trio.to_thread.run_sync(commentary.add, _in_order(records.until(sent)))  # the page has these
            while True:
                with trio.move_on_after(CLOCK_INTERVAL):
                    await records.wait(sent)
                    await trio.sleep(BATCH_TIME)
                fresh = _in_order(records.since(sent))
                sent = records.position
                if fresh:
                    notes = await trio.to_thread.run_sync(commentary.add, fresh)
                    await send(f"id: {sent}\ndata: [{','.join([*map(encode_record, fresh), *notes])}]\n\n".encode())
                await send(f"event: now\ndata: {json.dumps(header() | {'now': records.now()})}\n\n".encode())

        return Response(content_type="text/event-stream", stream=Stream(write))

    return {("GET", "history"): history, ("GET", "stream"): stream}


def _in_order(records: Sequence[Record]) -> list[Record]:
    return sorted(records, key=lambda record: record.at)


def int_parameter(query: Parameters, name: str) -> int:
    text = query.first(name) or "0"
    if not (text.isascii() and text.isdecimal()):
        raise HttpError(400, f"{name} must be a number")
    return int(text)
