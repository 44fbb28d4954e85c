"""Reads a client's requests and writes its responses and records, enforcing size and time limits."""

from collections.abc import Iterable
from typing import Final

import trio

from moot.agent.serf_rpc.protocol import fields_of
from moot.common.tracebacks import SuppressAndFree
from moot.gossip.wire.pack import Cursor, Fields, unpack_large

REQUEST_MAX: Final = 64 * 1024
"""Maximum size in bytes of a request's header or arguments. This is well above the size limit for user events."""
CONTAINERS_MAX: Final = 64
"""Maximum number of maps and arrays in a header or arguments. Real requests have up to 3."""
RECEIVE_BYTES: Final = 16 * 1024
SEND_BYTES: Final = 16 * 1024
DRAIN_BYTES_MAX: Final = 1024 * 1024
REQUEST_TIMEOUT: Final = 30.0
"""Seconds allowed from a header's first byte to its last. The arguments then get the same amount of time."""
SEND_TIMEOUT: Final = 600.0
"""Timeout in seconds for a client that stops reading. It is long because users pipe `monitor` into a pager."""
CLOSE_TIMEOUT: Final = 1.0
"""How long a closing connection waits for the client to read the last response, in seconds."""


class RpcConnection:
    """A connection with one reading task and any number of sending tasks. Run `write` in its own task.

    `send` waits for the `write` task, so a slow client applies backpressure instead of filling a buffer.
    """

    def __init__(self, stream: trio.abc.HalfCloseableStream) -> None:
        self._stream = stream
        self._cursor = Cursor(waits=True)
        self._outgoing, self._to_write = trio.open_memory_channel[Iterable[bytes]](0)

    async def read_header(self) -> Fields:
        """Wait indefinitely for the next request, and read its header. Raises the same errors as `read`."""
        if not self._cursor.has_data:
            await self._receive()
        return await self.read()

    async def read(self) -> Fields:
        """Read the next map. Raises EndOfChannel at EOF, or WireError, TooSlowError or BrokenResourceError."""
        with trio.fail_after(REQUEST_TIMEOUT):
            while (data := self._cursor.take_object(REQUEST_MAX)) is None:
                await self._receive()
        return fields_of(unpack_large(data, CONTAINERS_MAX))

    async def _receive(self) -> None:
        data = await self._stream.receive_some(RECEIVE_BYTES)
        if not data:
            raise trio.EndOfChannel
        self._cursor.feed(data)

    async def send(self, parts: Iterable[bytes]) -> None:
        """Queue the parts for writing, with no other data in between. Returns before they are written.

        A sender that is cancelled while it waits has sent nothing.
        """
        await self._outgoing.send(parts)

    async def flush(self) -> None:
        """Wait until everything sent so far has been written."""
        await self._outgoing.send(())

    async def write(self) -> None:
        """Write until cancelled. Raises BrokenResourceError, or TooSlowError if the client stops reading."""
        async for parts in self._to_write:
            data = bytearray()
            for part in parts:
                data += part
                if len(data) >= SEND_BYTES:
                    await self._send_all(data)
                    data.clear()
            if data:
                await self._send_all(data)

    async def _send_all(self, data: bytearray) -> None:
        with trio.fail_after(SEND_TIMEOUT):
            await self._stream.send_all(data)

    async def close(self) -> None:
        """Flush, send EOF and drain the input. Unread input would cause a reset that could lose the last response."""
        with trio.move_on_after(CLOSE_TIMEOUT), SuppressAndFree(trio.BrokenResourceError):
            await self.flush()
            await self._stream.send_eof()
            drained = 0
            while drained < DRAIN_BYTES_MAX and (data := await self._stream.receive_some(RECEIVE_BYTES)):
                drained += len(data)
