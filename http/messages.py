"""Requests and responses, as the server and the handlers see them."""

import gzip
import re
import time
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass, field
from functools import lru_cache, wraps
from http import HTTPStatus
from typing import Final
from urllib.parse import parse_qs, unquote

JSON: Final = "application/json"
TEXT: Final = "text/plain; charset=utf-8"
HTML: Final = "text/html; charset=utf-8"
LINES: Final = "application/x-ndjson"
"""One JSON object per line."""
EVENT_STREAM: Final = "text/event-stream"
BAD_ESCAPE: Final = re.compile("%(?![0-9a-fA-F]{2})")
CACHED_LENGTH_MAX: Final = 256

Headers = tuple[tuple[str, str], ...]


class HttpError(Exception):
    """An error response with a plain-text body. Only code that reads an HTTP request raises it."""

    def __init__(self, status: int, text: str) -> None:
        super().__init__(text)
        self.status = status


class Parameters:
    """The query parameters of a URL. As in Go, parameters that cannot be decoded are ignored."""

    def __init__(self, text: str = "") -> None:
        self.text = text
        pairs = [pair for pair in text.split("&") if ";" not in pair and not BAD_ESCAPE.search(pair)]
        self.is_complete = len(pairs) == text.count("&") + 1
        """Whether all parameters could be decoded."""
        self._values = parse_qs("&".join(pairs), keep_blank_values=True, errors="surrogateescape")

    def __contains__(self, name: str) -> bool:
        return name in self._values

    def first(self, name: str) -> str:
        """The first value, or an empty string."""
        return self._values.get(name, [""])[0]

    def all(self, name: str) -> list[str]:
        return self._values.get(name, [])

    def flag(self, name: str) -> bool:
        """Whether a parameter such as `pretty` is present and not set to 0."""
        return name in self and self.first(name) != "0"


@dataclass(slots=True)
class Request:
    """An HTTP request. `headers` maps lower-case names to their first value. `client` is an IP address."""

    method: str
    path: str
    query: Parameters = field(default_factory=Parameters)
    headers: Mapping[str, str] = field(default_factory=dict)
    body: bytes = b""
    client: str = ""
    secure: bool = False
    """Whether the connection uses TLS."""
    keep_alive: bool = True

    @property
    def user_agent(self) -> str:
        return self.headers.get("user-agent", "unknown")


Send = Callable[[bytes], Awaitable[None]]
"""A function that sends one chunk of a response body, waiting if the client is slow to read."""


@dataclass(slots=True)
class Stream:
    """A body of unknown length. The server calls `write` at most once and always calls `close`."""

    write: Callable[[Send], Awaitable[None]]
    close: Callable[[], None] = lambda: None
    is_finite: bool = False
    """Whether `write` returns when the agent stops. A stopping server waits for such streams, and cuts others."""


@dataclass(slots=True)
class Response:
    """An HTTP response, reusable unless it has a stream. The server adds standard headers and compression."""

    body: bytes = b""
    content_type: str = ""
    status: int = 200
    headers: Headers = ()
    stream: Stream | None = None
    _compressed: bytes = b""

    def compressed(self) -> bytes:
        """The gzip-compressed body, computed only once. Compression levels above 1 gain little on member lists."""
        if not self._compressed:
            self._compressed = gzip.compress(self.body, 1, mtime=0)
        return self._compressed


def text_response(status: int, text: str, headers: Headers = ()) -> Response:
    return Response(text.encode("utf-8", "replace"), TEXT, status, headers)


def head_of(response: Response, is_compressed: bool = False) -> bytes:
    """Encode the status line and headers, except the length and connection headers."""
    headers = [("Vary", "Accept-Encoding"), *response.headers]
    if response.content_type:
        headers.append(("Content-Type", response.content_type))
    if is_compressed:
        headers.append(("Content-Encoding", "gzip"))
    headers.append(("Date", _date(int(time.time()))))
    lines = "".join(f"{name}: {value}\r\n" for name, value in headers)
    return f"HTTP/1.1 {response.status} {HTTPStatus(response.status).phrase}\r\n{lines}".encode("latin-1")


@lru_cache(maxsize=2)
def _date(now: int) -> str:
    return time.strftime("%a, %d %b %Y %H:%M:%S GMT", time.gmtime(now))


def cache_if_short[S: (str, bytes), T](parse: Callable[[S], T]) -> Callable[[S], T]:
    """Cache the results for short parts of a request. Long ones would stay in memory after their connection."""
    cached = lru_cache(maxsize=64)(parse)

    @wraps(parse)
    def parse_or_look_up(text: S) -> T:
        return cached(text) if len(text) <= CACHED_LENGTH_MAX else parse(text)

    return parse_or_look_up


@cache_if_short
def accepts_gzip(accept_encoding: str) -> bool:
    """Whether an Accept-Encoding value lists gzip with a quality above 0."""
    return bool(re.search(r"\bgzip\b(?!\s*;\s*q=0(\.0*)?\s*(,|$))", accept_encoding, re.IGNORECASE))


@cache_if_short
def parse_target(target: bytes) -> tuple[str, Parameters]:
    """Split a request target into its path and query parameters. Proxies may send an absolute URL as the target.

    Bytes that are not UTF-8 become surrogate escapes. Raises ValueError for an invalid percent escape in the path.
    """
    text = re.sub("^https?://[^/?]*/?", "/", target.decode("utf-8", "surrogateescape"), flags=re.IGNORECASE)
    path, _, query = text.partition("?")
    if BAD_ESCAPE.search(path):
        raise ValueError("invalid escape")
    return unquote(path, errors="surrogateescape"), Parameters(query)
