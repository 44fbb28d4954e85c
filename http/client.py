"""The client of the HTTP API for the commands, the live page and tests: synchronous, and quick to import.

It also works with Nomad's agents, except for the methods whose paths begin with `/v1/moot/`. `http.client` is not
used, because its import takes longer than a whole call. So does that of `ssl`, which only TLS needs.
"""

import json
import re
import socket
from base64 import b64decode, b64encode
from collections.abc import Generator, Iterator, Mapping, Sequence
from contextlib import closing, contextmanager, suppress
from functools import partial
from typing import TYPE_CHECKING, Any
from urllib.parse import quote, urlencode, urlsplit

import httptools

if TYPE_CHECKING:
    import ssl

DEFAULT_URL = "http://127.0.0.1:4646"
DEFAULT_PORT = 4646
READ_SIZE = 65_536
HEAD_MAX = 262_144
"""Bytes of a response in which its headers must end."""
SILENCE_MAX = 30.0
"""Seconds; streams have a heartbeat that comes more often."""
QUERY_SLACK = 60.0
"""Seconds that the response to a query may take beyond the query's timeout."""
KEYS_TIMEOUT = 300.0
"""Seconds that a key operation may take: it is asked up to six times, and each time waits for all members."""
NO_RESPONSE = "it hung up without an answer"
NO_HTTP = "what answers does not speak HTTP"
BROKE_OFF = "its answer broke off"
TLS_HINTS = {
    "CERTIFICATE_REQUIRED|HANDSHAKE_FAIL": "it wants a certificate of ours: NOMAD_CLIENT_CERT and NOMAD_CLIENT_KEY",
    "UNKNOWN_CA|CERTIFICATE_|BAD_CERTIFICATE|DECRYPT_ERROR": "it does not take our certificate",
    "WRONG_VERSION|RECORD_LAYER|HTTP_REQUEST": "it does not speak TLS: name it as http://, with port 4646 by default",
}
"""What to do after a failed handshake, by regular expressions for OpenSSL's name of the reason."""

Query = Mapping[str, object] | Sequence[tuple[str, str]]
"""The parameters of a URL. In a mapping, a list stands for several values."""


class ApiError(Exception):
    """The agent responded with an error: `status` is the HTTP status, or 0 without a response, `body` its text."""

    def __init__(self, status: int, body: str, text: str) -> None:
        super().__init__(text)
        self.status = status
        self.body = body


class Unreachable(ApiError):
    """No agent responded; the text says why and what to do next."""

    def __init__(self, url: str, why: str) -> None:
        advice = "Start one with `moot agent`, or name a running one with --address URL or MOOT_ADDR."
        if why in (NO_RESPONSE, NO_HTTP):
            advice = "Is that the agent's HTTP port? By default it is 4646; gossip and RPC have others."
        super().__init__(0, "", f"no agent answers at {url} ({why}). {advice}")


class KeyChangeRefused(ApiError):
    """A key operation would cut members off. `details` has `error`, `blockers` (name, status, reason) and `hints`."""

    def __init__(self, details: Mapping[str, Any]) -> None:
        super().__init__(409, json.dumps(details), str(details.get("error", "refused")))
        self.details: dict[str, Any] = {"hints": [], **details}


class ApiClient:
    """Calls one agent. One connection per call, so an object may be shared and kept.

    `url` is `http://HOST:PORT` or `https://…`; without a scheme http is meant, without a port 4646. IPv6 literals
    stand in brackets. `timeout` is seconds for each wait on the network. `tls` is for `https://`; the agent's
    certificate must have `server_name` instead of the host's name, if given. Raises ValueError for a wrong URL or
    token.
    """

    def __init__(
        self,
        url: str = DEFAULT_URL,
        *,
        token: str = "",
        timeout: float = 10.0,
        tls: "ssl.SSLContext | None" = None,
        server_name: str = "",
    ) -> None:
        parts = urlsplit(url if "://" in url else f"http://{url}")
        try:
            port, host = parts.port, parts.hostname or ""
            host = host if host.isascii() else host.encode("idna").decode()
        except ValueError:
            host = ""
        if parts.scheme not in ("http", "https") or not host:
            raise ValueError(f"{url!r} is no address of an agent; expected http://HOST:PORT")
        if not (token.isascii() and token.isprintable()):
            raise ValueError("a token is printable ASCII")
        self.timeout = timeout
        if parts.scheme == "https" and tls is None:
            from ssl import create_default_context

            tls = create_default_context()
        self._tls = tls if parts.scheme == "https" else None
        self._server_name = server_name or host
        self._address = (host.encode(), DEFAULT_PORT if port is None else port)  # text would load a slow codec
        self._prefix = quote(parts.path.rstrip("/"), safe="/%")
        place = f"{f'[{host}]' if ':' in host else host}:{self._address[1]}"
        self.url = f"{parts.scheme}://{place}{self._prefix}"
        self._headers = {"Host": re.sub("%[^]]*", "", place), "Accept": "application/json", "User-Agent": "moot"}
        if token:
            self._headers["X-Nomad-Token"] = token

    def members(self) -> dict[str, Any]:
        """`{"ServerName", "ServerRegion", "ServerDC", "Members": [...]}` of the agent asked."""
        return self.call("GET", "/v1/agent/members")

    def self_(self) -> dict[str, Any]:
        """`{"config", "member", "stats"}`."""
        return self.call("GET", "/v1/agent/self")

    def join(self, addresses: Sequence[str], *, timeout: float | None = None) -> tuple[int, str]:
        """How many addresses were joined, and when none was, why. Waits for all of them."""
        result = self.call("PUT", "/v1/agent/join", {"address": addresses}, timeout)
        return int(result["num_joined"]), str(result["error"])

    def force_leave(self, name: str, *, prune: bool = False, timeout: float | None = None) -> None:
        """Make a failed member `left`, and with `prune` forgotten. `name` is the full gossip name."""
        self.request("PUT", "/v1/agent/force-leave", {"node": name, "prune": int(prune)}, timeout)

    def view(self) -> dict[str, Any]:
        """All that the agent knows of each of its `members`."""
        return self.call("GET", "/v1/moot/view")

    def agent(self) -> dict[str, Any]:
        """The agent in short: names, addresses, pid, uptime, profile, counts of members per status."""
        return self.call("GET", "/v1/moot/agent")

    def leave(self, *, timeout: float | None = None) -> None:
        """Make the agent leave the pool gracefully and end; returns when the pool has heard it."""
        self.request("PUT", "/v1/moot/leave", timeout=timeout)

    def event(self, name: str, payload: bytes = b"", *, coalesce: bool = False) -> None:
        """Send a user event to the pool."""
        body = {"name": name, "payload": b64encode(payload).decode(), "coalesce": coalesce}
        self.request("PUT", "/v1/moot/event", body=body)

    def query(
        self, name: str, payload: bytes = b"", *, timeout: float = 0.0, **options: object
    ) -> Generator[dict[str, Any], None, None]:
        """Ask the pool, and give its replies as they come; a call that fails raises at the first of them.

        Every item has a `type`: first `asked` (`timeout` says for how many seconds), then `ack` (`from`) and
        `response` (`from`, `payload` as base64, and `text` if it is some), at the end `done` (`acks`, `responses`).
        Closing the generator (`contextlib.closing`) drops the query. `timeout` is seconds, 0 the pool's default.
        `options` are `nodes`, `tags`, `ack` and `relay_factor`, as in the body of PUT /v1/moot/query.
        """
        body = {"name": name, "payload": b64encode(payload).decode(), "timeout": timeout, **options}
        with closing(self.stream("PUT", "/v1/moot/query", timeout=timeout + QUERY_SLACK, body=body)) as lines:
            for raw in lines:
                line = self._parsed(raw)
                if line.get("type") == "error":
                    raise ApiError(200, "", str(line.get("error")))
                yield line
                if line.get("type") == "done":
                    return
        raise Unreachable(self.url, BROKE_OFF)

    def log(self, query: Query = ()) -> Iterator[str]:
        """Follow the agent's log, line by line, until the agent ends. `query` is that of `/v1/agent/monitor`."""
        rest = b""
        for frame in self.stream("GET", "/v1/agent/monitor", query, end=b"}"):
            try:
                rest += b64decode(json.loads(frame).get("Data", ""))
            except (ValueError, TypeError, AttributeError, RecursionError):
                raise ApiError(200, repr(frame[:200]), "what answers sends no log") from None
            *lines, rest = rest.split(b"\n")
            yield from (line.decode("utf-8", "replace") for line in lines)

    def keys(self, *, show: bool = False) -> dict[str, Any]:
        """Who holds which key: `asked`, `keys` (by id, with `show` also the keys themselves), `members`."""
        return self.call("GET", "/v1/moot/keys", {"show": int(show)}, KEYS_TIMEOUT)

    def change_keys(self, operation: str, key: str, *, force: bool = False) -> dict[str, Any]:
        """`operation` is install, use or remove, `key` base64 or an id. Raises KeyChangeRefused."""
        body = {"key": key, "force": force}
        return self.call("PUT", f"/v1/moot/keys/{operation}", timeout=KEYS_TIMEOUT, body=body)

    def request(
        self, method: str, path: str, query: Query = (), timeout: float | None = None, body: object = None
    ) -> bytes:
        """The body of the response, for any path. Raises ApiError for any status but 200, and Unreachable."""
        with self._asking(method, path, query, self.timeout if timeout is None else timeout, body) as response:
            return response.read()

    def call(
        self, method: str, path: str, query: Query = (), timeout: float | None = None, body: object = None
    ) -> dict[str, Any]:
        """The JSON object in the response, for any path."""
        return self._parsed(self.request(method, path, query, timeout, body))

    def stream(
        self,
        method: str,
        path: str,
        query: Query = (),
        timeout: float = SILENCE_MAX,
        body: object = None,
        end: bytes = b"\n",
    ) -> Generator[bytes, None, None]:
        """The parts of a streamed response as they come, each with its `end`."""
        with self._asking(method, path, query, max(self.timeout, timeout), body) as response:
            yield from iter(partial(response.read, end), b"")

    @contextmanager
    def _asking(
        self, method: str, path: str, query: Query, timeout: float, body: object
    ) -> "Iterator[ClientResponse]":
        """Send a request. The body of the response is not read yet."""
        try:
            target = self._prefix + quote(path, safe="/", errors="surrogateescape")
            if query:
                target += "?" + urlencode(query, doseq=True, errors="surrogateescape")
        except UnicodeEncodeError as error:
            raise ValueError(f"{ascii(error.object)[:60]} cannot be sent: it holds a lone surrogate") from None
        content = b"" if body is None else json.dumps(body).encode()
        headers = {**self._headers, "Content-Length": len(content)}
        lines = [f"{method} {target} HTTP/1.1", *(f"{name}: {value}" for name, value in headers.items()), "", ""]
        try:
            with socket.create_connection(self._address, timeout) as connection:  # type: ignore[arg-type]  # bytes
                connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                if self._tls is not None:
                    connection = self._tls.wrap_socket(connection, server_hostname=self._server_name)
                with connection:
                    response = ClientResponse(connection, "\r\n".join(lines).encode("ascii") + content)
                    if response.status != 200:
                        raise self._error(path, response)
                    yield response
        except OSError as error:
            raise Unreachable(self.url, _why(error)) from error

    def _error(self, path: str, response: "ClientResponse") -> ApiError:
        status, words = response.status, response.read().decode("utf-8", "replace")
        if status == 409 and path.startswith("/v1/moot/keys/"):
            return KeyChangeRefused(self._parsed(words.encode()))
        text = f"{words.strip() or response.phrase} (HTTP {status})"
        if status == 400 and words.startswith("Client sent an HTTP request to an HTTPS server"):
            text = f"the agent at {self.url} speaks TLS: name it as https://"
        if status == 404 and not words and path.startswith("/v1/moot/"):
            text = f"what answers at {self.url} is no agent of moot, or an older one: no {path}"
        return ApiError(status, words, text)

    def _parsed(self, raw: bytes) -> dict[str, Any]:
        with suppress(ValueError, RecursionError):
            if isinstance(value := json.loads(raw), dict):
                return value
        text = f"what answers at {self.url} does not speak the agent's API"
        raise ApiError(200, raw[:200].decode("utf-8", "replace"), text)


class ClientResponse:
    """The response to one request. httptools calls the `on_...` methods while it parses. Raises OSError."""

    def __init__(self, connection: socket.socket, request: bytes) -> None:
        self.phrase = ""
        self._socket = connection
        self._parser = httptools.HttpResponseParser(self)
        self._body = bytearray()
        self._received = 0
        self._has_headers = self._is_complete = False
        self._ends_with_connection = True
        connection.sendall(request)
        while not self._has_headers:
            self._receive()
        self.status = self._parser.get_status_code()

    def read(self, end: bytes = b"") -> bytes:
        """The next part of the body, up to and with the byte `end`; without it, the rest."""
        searched = 0
        while not self._is_complete and (not end or self._body.find(end, searched) < 0):
            searched = len(self._body)
            self._receive()
        size = (end and self._body.find(end) + 1) or len(self._body)
        part = bytes(self._body[:size])
        del self._body[:size]
        return part

    def _receive(self) -> None:
        data = self._socket.recv(READ_SIZE)
        if not data:
            if not (self._has_headers and self._ends_with_connection):
                raise ConnectionError(BROKE_OFF if self._received else NO_RESPONSE)
            self._is_complete = True
            return
        self._received += len(data)
        try:
            self._parser.feed_data(data)
        except httptools.HttpParserError:
            raise ConnectionError(NO_HTTP) from None
        if self._received > HEAD_MAX and not self._has_headers:
            raise ConnectionError(NO_HTTP)

    def on_status(self, phrase: bytes) -> None:
        self.phrase += phrase.decode("latin-1")

    def on_header(self, name: bytes, _value: bytes) -> None:
        if name.lower() in (b"content-length", b"transfer-encoding"):
            self._ends_with_connection = False

    def on_headers_complete(self) -> None:
        self._has_headers = True

    def on_body(self, body: bytes) -> None:
        self._body += body

    def on_message_complete(self) -> None:
        self._is_complete = True


class EventFollower:
    """Iterate to get every event as a map with `id`, `kind` and `time`; of kind `gap` where some are missing.

    One iteration is one connection. It raises Unreachable when that breaks; the next iteration continues after the
    last event. `query` has the parameters of /v1/moot/events, which docs/events.md describes.
    """

    def __init__(self, client: ApiClient, query: Sequence[tuple[str, str]] = ()) -> None:
        self._client = client
        self._query = query
        self.last = ""
        """The id of the last event."""
        self.is_connected = False
        """Whether the agent responded in the last iteration."""

    def __iter__(self) -> Iterator[dict[str, Any]]:
        self.is_connected = False
        query = [(name, value) for name, value in self._query if not self.last or name not in ("after", "since")]
        query += [("after", self.last)] if self.last else []
        for raw in self._client.stream("GET", "/v1/moot/events", query):
            self.is_connected = True
            field, _, value = raw.decode("utf-8", "replace").rstrip("\r\n").partition(": ")
            if field == "id":
                self.last = value
            elif field == "data":
                yield json.loads(value)
        if ("follow", "false") not in self._query:
            raise Unreachable(self._client.url, BROKE_OFF)


def _why(error: OSError) -> str:
    """A few words on a failed call, and what may help."""
    match error:
        case TimeoutError():
            return "timed out"
        case ConnectionRefusedError():
            return "connection refused"
        case socket.gaierror():
            return "the host name is unknown"
        case ConnectionResetError():
            return NO_RESPONSE
    if message := getattr(error, "verify_message", ""):
        can_rename = "mismatch" in message
        hint = "TLS_SERVER_NAME can name another" if can_rename else "CACERT names the file of its authority"
        return f"its certificate is not trusted: {message.rstrip('.')}; NOMAD_{hint}"
    if reason := getattr(error, "reason", ""):
        hints = (hint for expression, hint in TLS_HINTS.items() if re.search(expression, reason))
        return next(hints, f"TLS failed: {reason_of(error)}")
    return reason_of(error)


def reason_of(error: OSError) -> str:
    """A few words, also for errors of TLS."""
    if reason := getattr(error, "reason", ""):  # of `ssl.SSLError`
        return str(reason).lower().replace("_", " ")
    text = error.strerror or str(error)
    return text[:1].lower() + text[1:]
