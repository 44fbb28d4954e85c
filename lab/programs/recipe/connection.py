"""An HTTP connection to a member, for the requests of its recipe."""

import ssl
import string
from collections.abc import Mapping
from typing import Final, NamedTuple
from urllib.parse import quote

import h11
import trio

from moot.common.errors import MootError
from moot.lab.network.commands import OUTPUT_MAX

RECEIVE_SIZE: Final = 64 * 1024
STATUS_LINE_START: Final = b"HTTP/"


class InvalidHttp(MootError):
    """A request or its response breaks the protocol."""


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
        """Raises InvalidHttp, or the errors of the stream."""
        # h11's own messages are dropped, because they quote headers in a form that the filter for secrets misses
        try:
            await self._stream.send_all(self._encode(request))
            response = await self._receive()
        except h11.LocalProtocolError:
            raise InvalidHttp("the request is invalid; check its method and its headers") from None
        except h11.RemoteProtocolError:
            raise InvalidHttp("the response is malformed or incomplete") from None
        if self._http.our_state is self._http.their_state is h11.DONE:
            self._http.start_next_cycle()
        return response

    def close(self) -> None:
        self._socket.close()

    def _encode(self, request: Request) -> bytes:
        headers = [(name.encode(), value.encode(errors="surrogateescape")) for name, value in request.headers.items()]
        target = quote(request.target, safe=string.punctuation)  # a recipe's path need not be ASCII
        head = h11.Request(method=request.method.encode(), target=target, headers=headers)
        return self._http.send(head) + self._http.send(h11.Data(request.body)) + self._http.send(h11.EndOfMessage())

    async def _receive(self) -> Response:
        status, body, size = 0, bytearray(), 0
        while True:
            match self._http.next_event():
                case h11.NEED_DATA:
                    data = bytes(await self._stream.receive_some(RECEIVE_SIZE))
                    self._http.receive_data(data if size else _checked_start(data))
                    size += len(data)
                    if size > OUTPUT_MAX:
                        raise InvalidHttp(f"the response is larger than {OUTPUT_MAX} bytes")
                case h11.Response() as head:
                    status = head.status_code
                case h11.Data() as chunk:
                    body += chunk.data
                case h11.EndOfMessage():
                    return Response(status, bytes(body))
                case h11.PAUSED:
                    raise InvalidHttp("the member has switched to another protocol")


def _checked_start(data: bytes) -> bytes:
    """Recognize another protocol at once. h11 would wait for the end of its headers, which never comes."""
    if not data:
        raise InvalidHttp("the connection closed without a response")
    if not STATUS_LINE_START.startswith(data[: len(STATUS_LINE_START)]):
        raise InvalidHttp("the response is not HTTP; check the port")
    return data
