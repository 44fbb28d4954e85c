"""An HTTP connection to a member, for the requests of its recipe."""

import ssl
from collections.abc import Mapping
from typing import Final, NamedTuple

import h11
import trio

from moot.lab.network.commands import OUTPUT_MAX

RECEIVE_SIZE: Final = 64 * 1024


class Request(NamedTuple):
    method: str
    target: str
    headers: Mapping[str, str]
    body: bytes

    def lines(self) -> list[str]:
        """The parts that can contain a secret."""
        headers = [f"{name}: {value}" for name, value in self.headers.items()]
        return [self.target, *headers, *self.body.decode(errors="replace").splitlines()]


class Response(NamedTuple):
    status: int
    body: bytes


class Connection:
    """Carries one request at a time. With a `tls` context, it speaks HTTPS."""

    def __init__(self, plain: trio.SocketStream, tls: ssl.SSLContext | None) -> None:
        self._socket = plain.socket
        self._stream = plain if tls is None else trio.SSLStream(plain, tls, https_compatible=True)
        self._http = h11.Connection(h11.CLIENT, max_incomplete_event_size=OUTPUT_MAX)

    @property
    def is_reusable(self) -> bool:
        """Whether the last response was complete, and the member has neither closed the connection nor sent more."""
        unread, _ = self._http.trailing_data
        is_open = self._socket.fileno() >= 0
        return is_open and self._http.our_state is h11.IDLE and not unread and not self._socket.is_readable()

    async def send(self, request: Request) -> Response:
        """Raises h11.LocalProtocolError for an invalid request, and h11.RemoteProtocolError for such a response."""
        http = self._http
        headers = [(name.encode(), value.encode(errors="surrogateescape")) for name, value in request.headers.items()]
        head = h11.Request(method=request.method.encode(), target=request.target, headers=headers)
        await self._stream.send_all(
            http.send(head) + http.send(h11.Data(request.body)) + http.send(h11.EndOfMessage())
        )
        response = await self._receive()
        if http.our_state is http.their_state is h11.DONE:
            http.start_next_cycle()
        return response

    def close(self) -> None:
        self._socket.close()

    async def _receive(self) -> Response:
        status, body, size = 0, bytearray(), 0
        while True:
            match self._http.next_event():
                case h11.NEED_DATA:
                    data = await self._stream.receive_some(RECEIVE_SIZE)
                    size += len(data)
                    if size > OUTPUT_MAX:
                        raise h11.RemoteProtocolError(f"it is larger than {OUTPUT_MAX} bytes")
                    if not data and not status:
                        raise h11.RemoteProtocolError("the connection closed too early")
                    self._http.receive_data(bytes(data))
                case h11.Response() as head:
                    status = head.status_code
                case h11.Data() as chunk:
                    body += chunk.data
                case h11.EndOfMessage():
                    return Response(status, bytes(body))
                case h11.PAUSED:
                    raise h11.RemoteProtocolError("the member has switched to another protocol")
