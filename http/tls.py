"""TLS for the HTTP server.

`trio.SSLStream` is not sufficient here: it sends no alert when a handshake fails, does not recognize plain HTTP,
cannot half-close a connection, and encrypts a long body as a whole, which costs a copy per slow client.
"""

import contextlib
import ssl
from typing import Final

import trio

RECORD_SIZE: Final = 16_640
"""Maximum size of a TLS record, in bytes."""
PIECE_SIZE: Final = 65_536
"""Number of bytes to encrypt at a time."""
HANDSHAKE: Final = 22
"""First byte of every TLS connection."""


class HandshakeFailed(Exception):
    """A TLS handshake failed. `is_plain` is true if the client does not use TLS."""

    def __init__(self, reason: str, *, is_plain: bool = False) -> None:
        super().__init__(reason)
        self.is_plain = is_plain


class TlsStream:
    """The server's side of TLS on `transport`. Call `handshake` first. One task may read while another one writes.

    A handshake is the most expensive work that an unauthenticated client can trigger. All of a server's connections
    therefore share `lock`, so that only one handshake advances per iteration of the event loop.
    """

    def __init__(self, transport: trio.SocketStream, context: ssl.SSLContext, lock: trio.Lock) -> None:
        self._transport = transport
        self._handshake_lock = lock
        self._incoming = ssl.MemoryBIO()
        self._outgoing = ssl.MemoryBIO()
        self._tls = context.wrap_bio(self._incoming, self._outgoing, server_side=True)
        self._sending = trio.StrictFIFOLock()
        self._is_closed = False

    async def handshake(self) -> None:
        """Do the handshake. Raises HandshakeFailed on failure, or BrokenResourceError if the client disconnects."""
        data = await self._transport.receive_some(RECORD_SIZE)
        if data and data[0] != HANDSHAKE:
            raise HandshakeFailed("the client does not use TLS", is_plain=True)
        while data:
            self._incoming.write(data)
            async with self._handshake_lock:
                try:
                    self._tls.do_handshake()
                    is_complete = True
                except ssl.SSLWantReadError:
                    is_complete = False
                except ssl.SSLError as error:
                    with contextlib.suppress(trio.BrokenResourceError):
                        await self._flush()  # send the alert
                    raise HandshakeFailed(error.reason or str(error)) from error
            await self._flush()
            if is_complete:
                return
            data = await self._transport.receive_some(RECORD_SIZE)
        raise trio.BrokenResourceError("the client disconnected during the handshake")

    async def receive_some(self, max_bytes: int | None = None) -> bytes:
        """Receive and decrypt data; empty at EOF. After `send_eof`, data is returned without decryption."""
        await trio.lowlevel.checkpoint()
        while not self._is_closed:
            try:
                return self._tls.read(max_bytes or PIECE_SIZE)
            except ssl.SSLWantReadError:
                await self._flush()  # for example, the response to a key update
            except ssl.SSLError as error:
                raise trio.BrokenResourceError(str(error)) from error
            data = await self._transport.receive_some(RECORD_SIZE)
            if not data:
                return b""
            self._incoming.write(data)
        return bytes(await self._transport.receive_some(max_bytes))

    async def send_all(self, data: bytes | bytearray | memoryview) -> None:
        view = memoryview(data)
        for start in range(0, len(view), PIECE_SIZE):
            try:
                self._tls.write(view[start : start + PIECE_SIZE])
            except ssl.SSLError as error:
                raise trio.BrokenResourceError(str(error)) from error
            await self._flush()

    async def send_eof(self) -> None:
        """Send close_notify without waiting for the client's, and close the sending half of the connection."""
        if not self._is_closed:
            self._is_closed = True
            with contextlib.suppress(ssl.SSLError):
                self._tls.unwrap()
            await self._flush()
        await self._transport.send_eof()

    async def _flush(self) -> None:
        if self._outgoing.pending:
            async with self._sending:
                await self._transport.send_all(self._outgoing.read())
