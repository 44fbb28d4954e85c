"""Serves a growing history: first the existing records, then a stream of new ones."""

from collections.abc import Callable, Sequence
from typing import Final

import trio
from msgspec.json import decode, encode

from moot.agent.cluster.records import Records
from moot.agent.history import Record, line_of
from moot.agent.page.server import Handler
from moot.http.messages import LINES, HttpError, Parameters, Request, Response, Send, Stream

GATHER: Final = 0.02
"""Seconds to batch records for, because agents report the same change milliseconds apart, in any order."""
CLOCK_INTERVAL: Final = 1.0


def records_handlers(records: Records, header: Callable[[], dict[str, object]]) -> dict[tuple[str, str], Handler]:
    """The handlers of a Page that serve records. `header` returns extra fields for the first line."""

    async def history(_request: Request, _query: Parameters) -> Response:
        """All records so far, after a header with the position at which the stream continues."""
        first, *lines = records.history([]).dump()
        live = {"live": True, "now": records.now(), "position": records.position}
        return Response("\n".join([encode(decode(first) | header() | live).decode(), *lines]).encode(), LINES)

    async def stream(_request: Request, query: Parameters) -> Response:
        """Stream arrays of new records as Server-Sent Events, and the current time once a second."""
        position = number_of(query, "after")

        async def write(send: Send) -> None:
            sent = position
            while True:
                with trio.move_on_after(CLOCK_INTERVAL):
                    await records.wait(sent)
                    await trio.sleep(GATHER)
                fresh, sent = records.since(sent), records.position
                if fresh:
                    await send(_event(fresh, sent))
                await send(b"event: now\ndata: %f\n\n" % records.now())

        return Response(content_type="text/event-stream", stream=Stream(write))

    return {("GET", "history"): history, ("GET", "stream"): stream}


def _event(records: Sequence[Record], position: int) -> bytes:
    lines = [line_of(record) for record in sorted(records, key=lambda record: record.at)]
    return f"id: {position}\ndata: [{','.join(lines)}]\n\n".encode()


def number_of(query: Parameters, name: str) -> int:
    text = query.first(name) or "0"
    if not (text.isascii() and text.isdecimal()):
        raise HttpError(400, f"{name} must be a number")
    return int(text)
