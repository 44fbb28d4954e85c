"""Keeps web pages away from the port `http` of a member, which may run any command for those who ask.

A browser runs as the cluster's owner, so the owner's check does not stop it. A page on another site gives itself away
with its `Origin`, and one that uses DNS rebinding with its `Host`; see `moot.http.hosts`.

httptools cannot do this job, because it refuses methods that it does not know, such as Vault's LIST.
"""

import re
from collections.abc import Callable, Collection, Mapping
from typing import Final, TypeAlias
from urllib.parse import urlsplit

from moot.http.hosts import HOST, is_local

HEAD_MAX: Final = 1024 * 1024
"""The longest request line with its headers, in bytes. Go's HTTP server has the same limit."""
_METHOD: Final = rb"[-!#$%&'*+.^_`|~0-9A-Za-z]+"
_UNFINISHED_REQUEST_LINE: Final = re.compile(rb"\r|%s( [^\n]*)?" % _METHOD)
_REQUEST_LINE: Final = re.compile(rb"%s [^\n]*HTTP/1\.\d[ \t]*\r?\n" % _METHOD)
_EMPTY_LINES: Final = re.compile(rb"(\r?\n)+")
_END_OF_HEADERS: Final = re.compile(rb"\n\r?\n")
_CHUNK_SIZE: Final = re.compile(rb"[0-9A-Fa-f]{1,16}")

MemberPorts: TypeAlias = Mapping[str, Collection[int]]
"""The forwarded ports of the running members, by their names and by their addresses."""


class Forbidden(Exception):
    """A request must not reach the member. The message is for the client."""


class HttpGate:
    """Checks every request that a client sends on one connection.

    From the first message that is not HTTP/1, the rest passes unread: TLS, gRPC, or the frames of a WebSocket. A web
    page cannot make a browser send such a message and a request after it.
    """

    def __init__(self, members: Callable[[], MemberPorts]) -> None:
        self._members = members
        self._unread = bytearray()
        self._body_left = 0
        self._is_chunked = False
        self._is_http = True

    def admit(self, data: bytes | bytearray) -> bytes:
        """Return the bytes that may go on to the member. Unfinished headers are held back. Raises Forbidden."""
        self._unread += data
        admitted = bytearray()
        while self._unread and (size := self._read_part()):
            admitted += self._unread[:size]
            del self._unread[:size]
        if len(self._unread) > HEAD_MAX:
            raise Forbidden("the headers of this request are too long")
        return bytes(admitted)

    def _read_part(self) -> int:
        """The size of the next part that may pass, or 0 if more data is needed to decide."""
        if not self._is_http:
            return len(self._unread)
        if self._body_left:
            size = min(self._body_left, len(self._unread))
            self._body_left -= size
            return size
        if empty := _EMPTY_LINES.match(self._unread):
            return empty.end()
        return self._read_chunk_header() if self._is_chunked else self._read_head()

    def _read_head(self) -> int:
        if _UNFINISHED_REQUEST_LINE.fullmatch(self._unread):
            return 0
        if not _REQUEST_LINE.match(self._unread):
            self._is_http = False
            return len(self._unread)
        end = _END_OF_HEADERS.search(self._unread)
        if end is None:
            return 0
        _, *lines = self._unread[: end.start()].decode("latin-1").lower().split("\n")
        headers = [(name.strip(), value.strip()) for name, _, value in (line.partition(":") for line in lines)]
        self._check(headers)
        for name, value in headers:
            if name == "transfer-encoding":
                self._is_chunked = True
            elif name == "content-length":
                self._body_left = _length(value)
        if self._is_chunked:
            self._body_left = 0
        return end.end()

    def _read_chunk_header(self) -> int:
        end_of_line = self._unread.find(b"\n") + 1
        if not end_of_line:
            return 0
        digits = _CHUNK_SIZE.match(self._unread)
        if digits is None:
            raise Forbidden("the body of this request is malformed")
        self._body_left = int(digits[0], 16)
        if self._body_left:
            return end_of_line
        end_of_trailers = _END_OF_HEADERS.search(self._unread)
        if end_of_trailers is None:
            return 0
        self._is_chunked = False
        return end_of_trailers.end()

    def _check(self, headers: list[tuple[str, str]]) -> None:
        hosts = [value for name, value in headers if name == "host"]
        own_origins = [f"http://{host}" for host in hosts]
        for host in hosts:
            if not (is_local(host) or self._names_member(host)):
                raise Forbidden("address a member by its IP address, by its name, or as localhost")
        for name, value in headers:
            if name == "origin" and value not in own_origins and not self._is_page_of_member(value):
                raise Forbidden("requests from other sites are refused")

    def _names_member(self, host: str) -> bool:
        parts = HOST.fullmatch(host)
        return parts is not None and parts["name"] in self._members()

    def _is_page_of_member(self, origin: str) -> bool:
        """The port matters, because any user can serve a page on the other ports of a member's address."""
        try:
            url = urlsplit(origin)
            port = url.port
        except ValueError:
            return False
        return port in self._members().get(url.hostname or "", ())


def _length(text: str) -> int:
    if not re.fullmatch(r"[0-9]{1,18}", text):
        raise Forbidden("the Content-Length of this request is malformed")
    return int(text)
