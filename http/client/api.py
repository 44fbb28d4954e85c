"""A synchronous client for the HTTP API, used by the commands, the live page and tests.

It can also read from real Nomad and Consul agents. It avoids `http.client` and loads `ssl` on demand, because
importing either takes longer than a whole request.
"""

import json
import re
import socket
from base64 import b64decode, b64encode
from collections.abc import Generator, Iterator, Mapping, Sequence
from contextlib import closing, contextmanager, suppress
from functools import partial
from typing import TYPE_CHECKING, Any, Literal, TypeVar
from urllib.parse import quote, urlencode, urlsplit

import httptools

from moot.gossip.credentials import redacted

if TYPE_CHECKING:
    import ssl

T = TypeVar("T")
Product = Literal["moot", "nomad", "consul"]
"""The program that serves an API."""
VARIABLE_PREFIXES: Mapping[Product, str] = {"moot": "NOMAD", "nomad": "NOMAD", "consul": "CONSUL"}
"""How the names of each product's TLS variables begin."""

DEFAULT_URL = "http://127.0.0.1:4646"
DEFAULT_PORT = 4646
READ_SIZE = 65_536
HEAD_MAX = 262_144
"""Maximum size of a response's headers, in bytes."""
STREAM_TIMEOUT = 30.0
"""How long a stream may be silent, in seconds. This is longer than the agent's heartbeat interval."""
QUERY_SLACK = 60.0
"""How long to wait for the agent's response beyond a query's own timeout, in seconds."""
KEYS_TIMEOUT = 300.0
"""Timeout for key operations, in seconds. An operation sends up to six queries, and each waits for all members."""
NO_RESPONSE = "connection closed without a response"
NOT_HTTP = "the response is not HTTP"
TIMED_OUT = "timed out"
INCOMPLETE = "the response is incomplete"
TLS_HINTS = {
    "CERTIFICATE_REQUIRED|HANDSHAKE_FAIL": "it requires a client certificate: {0}_CLIENT_CERT and {0}_CLIENT_KEY",
    "UNKNOWN_CA|CERTIFICATE_|BAD_CERTIFICATE|DECRYPT_ERROR": "it rejected the client certificate; check"
    " {0}_CLIENT_CERT and {0}_CLIENT_KEY",
    "WRONG_VERSION|RECORD_LAYER|HTTP_REQUEST": "it does not speak TLS: use http:// (the default port is 4646)",
}
"""Advice after a failed handshake, keyed by a regular expression for OpenSSL's reason code. `{0}` is a prefix."""

Query = Mapping[str, object] | Sequence[tuple[str, str]]
"""Query parameters. In a mapping, a list value repeats the parameter once for each item."""


class ApiError(Exception):
    """A request failed. `status` and `body` come from the response; `status` is 0 if no response arrived."""

    def __init__(self, status: int, body: str, text: str) -> None:
        super().__init__(text)
        self.status = status
        self.body = body


class Unreachable(ApiError):
    """No agent responded; the message gives the reason and advice."""

    def __init__(self, url: str, reason: str) -> None:
        self.url = url
        self.timed_out = reason == TIMED_OUT
        self.is_other_protocol = reason in (NO_RESPONSE, NOT_HTTP)
        """Whether something listens at the address, but does not speak HTTP."""
        if self.is_other_protocol:
            advice = "Is that the agent's HTTP port? By default it is 4646; gossip and RPC use other ports."
        elif self.timed_out:
            advice = "It may be paused, behind a firewall, or waiting for its servers; try another with --address."
        elif url.startswith(("http://127.", "http://localhost:", "http://[::1]:")):
            advice = "Start one with `moot agent`, or connect to a running one with --address URL or MOOT_ADDR."
        else:
            advice = ""
        super().__init__(0, "", f"no agent answers at {url} ({reason}). {advice}".rstrip())


class Untrusted(Unreachable):
    """The agent's certificate has another CA or another name than the client expects."""


class NotAnAgent(ApiError):
    """An HTTP server responded, but not as an agent does."""

    def __init__(self, url: str, body: str = "") -> None:
        super().__init__(200, body, f"the server at {url} does not speak the agent's API")


class KeyChangeRefused(ApiError):
    """The agent refused a key change that would isolate members. `details` has the keys `error` and `hints`."""

    def __init__(self, details: Mapping[str, Any]) -> None:
        super().__init__(409, json.dumps(details), str(details.get("error", "refused")))
        self.details: dict[str, Any] = {"hints": [], **details}


class ApiClient:
    """A client for one agent. Each call opens its own connection, so threads can share a client.

    `url` is `[http[s]://]HOST[:PORT]`, with port 4646 by default and IPv6 addresses in brackets. `timeout` is the
    limit in seconds for each socket operation. `tls` applies to `https://`; `server_name` overrides the name that the
    certificate must have. If `product` is not moot, the client sends only GET requests. Raises ValueError for an
    invalid URL or token.
    """

    def __init__(
        self,
        url: str = DEFAULT_URL,
        *,
        product: Product = "moot",
        token: str = "",
        timeout: float = 10.0,
        tls: "ssl.SSLContext | None" = None,
        server_name: str = "",
    ) -> None:
        parts = urlsplit(url if "://" in url else f"http://{url}")
        try:
            port, host = parts.port, (parts.hostname or "").replace("%25", "%")  # a zone, as in RFC 6874
            host = host if host.isascii() else host.encode("idna").decode()
        except ValueError:
            host = ""
        if parts.scheme not in ("http", "https") or not host:
            raise ValueError(f"{redacted(url)!r} is not a valid agent address; expected http://HOST:PORT")
        if not (token.isascii() and token.isprintable()):
            raise ValueError("the token must be printable ASCII")
        self.product = product
        self.timeout = timeout
        if parts.scheme == "https" and tls is None:
            from ssl import create_default_context

            tls = create_default_context()
        self._tls = tls if parts.scheme == "https" else None
        self._server_name = server_name or host
        self._address = (host.encode(), DEFAULT_PORT if port is None else port)  # bytes avoid importing `idna`
        self._prefix = quote(parts.path.rstrip("/"), safe="/%")
        authority = f"{f'[{host}]' if ':' in host else host}:{self._address[1]}"
        self.url = f"{parts.scheme}://{authority}{self._prefix}"
        self._headers = {"Host": re.sub("%[^]]*", "", authority), "Accept": "application/json", "User-Agent": "moot"}
        if token:
            self._headers["X-Consul-Token" if product == "consul" else "X-Nomad-Token"] = token

    def members(self) -> dict[str, Any]:
        """Returns `{"ServerName", "ServerRegion", "ServerDC", "Members": [...]}`."""
        return self.call("GET", "/v1/agent/members")

    def self_(self) -> dict[str, Any]:
        """Returns `{"config", "member", "stats"}`."""
        return self.call("GET", "/v1/agent/self")

    def join(self, addresses: Sequence[str]) -> tuple[int, str]:
        """Try all addresses. Returns the number of successful joins, and an error message if all failed."""
        result = self.call("PUT", "/v1/agent/join", {"address": addresses})
        return int(result["num_joined"]), str(result["error"])

    def force_leave(self, name: str, *, prune: bool = False) -> None:
        """Mark a failed member as left, or remove it if `prune` is set. `name` is the full gossip name."""
        self.request("PUT", "/v1/agent/force-leave", {"node": name, "prune": int(prune)})

    def view(self) -> dict[str, Any]:
        """`{"name", "time", "health_score", "members": [...]}`: the agent's detailed view of each member."""
        return self.call("GET", "/v1/moot/view")

    def agent(self) -> dict[str, Any]:
        """A summary of the agent: names, addresses, pid, uptime, profile, counts of members per status."""
        return self.call("GET", "/v1/moot/agent")

    def leave(self, *, timeout: float | None = None) -> None:
        """Make the agent leave the pool gracefully and exit. Returns once the leave has been gossiped."""
        self.request("PUT", "/v1/moot/leave", timeout=timeout)

    def event(self, name: str, payload: bytes = b"", *, coalesce: bool = False) -> None:
        """Send a user event to the pool."""
        body = {"name": name, "payload": b64encode(payload).decode(), "coalesce": coalesce}
        self.request("PUT", "/v1/moot/event", body=body)

    def query(
        self, name: str, payload: bytes = b"", *, timeout: float = 0.0, **options: object
    ) -> Generator[dict[str, Any], None, None]:
        """Send a query, and yield the replies as they arrive. The request is sent when the iteration starts.

        Every item has a `type`: first `asked` (with the `timeout` in seconds), then `ack` (`from`) and
        `response` (`from`, `payload` as base64, and `text` if it is text), finally `done` (`acks`, `responses`).
        Closing the generator (`contextlib.closing`) cancels the query. `timeout` is in seconds; 0 lets the agent
        choose. `options` are `nodes`, `tags`, `ack` and `relay_factor`, as in the body of PUT /v1/moot/query.
        """
        body = {"name": name, "payload": b64encode(payload).decode(), "timeout": timeout, **options}
        with closing(self.stream("PUT", "/v1/moot/query", timeout=timeout + QUERY_SLACK, body=body)) as lines:
            for raw in lines:
                line = self._parse(raw, dict)
                if line.get("type") == "error":
                    raise ApiError(200, "", str(line.get("error")))
                yield line
                if line.get("type") == "done":
                    return
        raise Unreachable(self.url, INCOMPLETE)

    def log(self, query: Query = ()) -> Iterator[str]:
        """Yield the agent's log lines until the agent exits. `query` is passed to `/v1/agent/monitor`."""
        rest = b""
        for frame in self.stream("GET", "/v1/agent/monitor", query, end=b"}"):
            try:
                rest += b64decode(json.loads(frame).get("Data", ""))
            except (ValueError, TypeError, AttributeError, RecursionError):
                raise ApiError(200, repr(frame[:200]), "the response is not a log") from None
            *lines, rest = rest.split(b"\n")
            yield from (line.decode("utf-8", "replace") for line in lines)

    def keys(self, *, show: bool = False) -> dict[str, Any]:
        """Returns `{"asked", "keys", "members"}`. Keys are listed by id; set `show` to include their values."""
        return self.call("GET", "/v1/moot/keys", {"show": int(show)}, KEYS_TIMEOUT)

    def change_keys(self, operation: str, key: str, *, force: bool = False) -> dict[str, Any]:
        """Install, use or remove a key, given as base64 or by its id. Raises KeyChangeRefused."""
        body = {"key": key, "force": force}
        return self.call("PUT", f"/v1/moot/keys/{operation}", timeout=KEYS_TIMEOUT, body=body)

    def request(
        self, method: str, path: str, query: Query = (), timeout: float | None = None, body: object = None
    ) -> bytes:
        """Send a request, and return the response body. Raises ApiError unless the status is 200."""
        with self._send(method, path, query, self.timeout if timeout is None else timeout, body) as response:
            return response.read()

    def call(
        self, method: str, path: str, query: Query = (), timeout: float | None = None, body: object = None
    ) -> dict[str, Any]:
        """Like `request`, but decode the response as a JSON object."""
        return self._parse(self.request(method, path, query, timeout, body), dict)

    def get(self, path: str, kind: type[T], query: Query = (), timeout: float | None = None) -> T:
        """Send a GET request, and decode the response as JSON. Raises ApiError unless the value has this type."""
        return self._parse(self.request("GET", path, query, timeout), kind)

    def stream(
        self,
        method: str,
        path: str,
        query: Query = (),
        timeout: float = STREAM_TIMEOUT,
        body: object = None,
        end: bytes = b"\n",
    ) -> Generator[bytes, None, None]:
        """Yield the parts of a streamed response as they arrive, each including the delimiter `end`."""
        with self._send(method, path, query, max(self.timeout, timeout), body) as response:
            yield from iter(partial(response.read, end), b"")

    @contextmanager
    def _send(self, method: str, path: str, query: Query, timeout: float, body: object) -> "Iterator[ClientResponse]":
        """Send a request, and yield the response with its body still unread."""
        if method != "GET" and self.product != "moot":
            raise ApiError(0, "", f"moot only reads from real {self.product.title()}, and sends it no {method}")
        target = self._prefix + quote(path, errors="surrogateescape")
        if query:
            target += "?" + urlencode(query, doseq=True, errors="surrogateescape")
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
            failure = Untrusted if hasattr(error, "verify_message") else Unreachable  # avoids importing `ssl`
            raise failure(self.url, _explain(error, VARIABLE_PREFIXES[self.product])) from error

    def _error(self, path: str, response: "ClientResponse") -> ApiError:
        status, body = response.status, response.read().decode("utf-8", "replace")
        if status == 409 and path.startswith("/v1/moot/keys/"):
            return KeyChangeRefused(self._parse(body.encode(), dict))
        text = f"{body.strip() or response.phrase} (HTTP {status})"
        if status == 400 and body.startswith("Client sent an HTTP request to an HTTPS server"):
            text = f"the agent at {self.url} speaks TLS: use https://"
        return ApiError(status, body, text)

    def _parse(self, raw: bytes, kind: type[T]) -> T:
        with suppress(ValueError, RecursionError):
            if isinstance(value := json.loads(raw), kind):
                return value
        raise NotAnAgent(self.url, raw[:200].decode("utf-8", "replace"))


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
        """Read the body up to and including the byte `end`, or all of it if `end` is omitted."""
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
                raise ConnectionError(INCOMPLETE if self._received else NO_RESPONSE)
            self._is_complete = True
            return
        self._received += len(data)
        try:
            self._parser.feed_data(data)
        except httptools.HttpParserError:
            raise ConnectionError(NOT_HTTP) from None
        if self._received > HEAD_MAX and not self._has_headers:
            raise ConnectionError(NOT_HTTP)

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
    """Iterates over an agent's events: dicts with `id`, `kind` and `time`. The kind `gap` marks lost events.

    Each `for` loop opens a connection, and raises Unreachable if the connection breaks. A new loop resumes after
    the last event. `query` holds the parameters of /v1/moot/events; see docs/events.md.
    """

    def __init__(self, client: ApiClient, query: Sequence[tuple[str, str]] = ()) -> None:
        self._client = client
        self._query = query
        self.last = ""
        """The id of the last event."""
        self.is_connected = False
        """Whether the agent responded to the most recent connection attempt."""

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
            raise Unreachable(self._client.url, INCOMPLETE)


def _explain(error: OSError, prefix: str) -> str:
    """The reason for a failed request. For TLS errors it names the variables to set, which begin with `prefix`."""
    match error:
        case TimeoutError():
            return TIMED_OUT
        case socket.gaierror():
            return "the host name is unknown"
        case ConnectionResetError():
            return NO_RESPONSE
    if message := getattr(error, "verify_message", ""):
        is_name_mismatch = "mismatch" in message
        hint = "TLS_SERVER_NAME sets the expected name" if is_name_mismatch else "CACERT sets the CA file"
        return f"its certificate is not trusted: {message.rstrip('.')}; {prefix}_{hint}"
    if reason := getattr(error, "reason", ""):
        hints = (hint.format(prefix) for expression, hint in TLS_HINTS.items() if re.search(expression, reason))
        return next(hints, f"TLS failed: {reason_of(error)}")
    return reason_of(error)


def reason_of(error: OSError) -> str:
    """A short description of an OS or TLS error, in lower case."""
    if reason := getattr(error, "reason", ""):  # set on `ssl.SSLError`
        return str(reason).lower().replace("_", " ")
    text = error.strerror or str(error)
    return text[:1].lower() + text[1:]
