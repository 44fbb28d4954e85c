"""Reads an HTTP response from a blocking socket, and describes why a connection failed."""

import re
import socket
import time

import httptools

READ_SIZE = 65_536
HEAD_MAX = 262_144
"""Maximum size of a response's headers, together with any interim responses, in bytes."""
NO_RESPONSE = "connection closed without a response"
NOT_HTTP = "the response is not HTTP"
TIMED_OUT = "timed out"
INCOMPLETE = "the response is incomplete"
NAME_MISMATCHES = (62, 64)
"""OpenSSL's X509_V_ERR_HOSTNAME_MISMATCH and X509_V_ERR_IP_ADDRESS_MISMATCH."""
TLS_HINTS = {
    "CERTIFICATE_REQUIRED|HANDSHAKE_FAIL": "it requires a client certificate: {0}_CLIENT_CERT and {0}_CLIENT_KEY",
    "UNKNOWN_CA|CERTIFICATE_|BAD_CERTIFICATE|DECRYPT_ERROR": "it rejected the client certificate; check"
    " {0}_CLIENT_CERT and {0}_CLIENT_KEY",
    "WRONG_VERSION|RECORD_LAYER|HTTP_REQUEST": "it does not speak TLS: use http:// {1}",
}
"""Advice after a failed handshake, keyed by a regular expression for OpenSSL's reason code. `{0}` is a prefix."""
PLAIN_HTTP_HINTS = {"NOMAD": "(the default port is 4646)", "CONSUL": "without CONSUL_HTTP_SSL"}
"""The text for `{1}`, by prefix."""


class _Message:
    """The parts of a response that have arrived. httptools calls the `on_...` methods.

    This object must not refer to the parser, because that cycle would keep the body in memory.
    """

    def __init__(self) -> None:
        self.reset()

    def reset(self) -> None:
        self.phrase = ""
        self.is_filtered = False
        self.body = bytearray()
        self.has_headers = False
        self.is_complete = False
        self.ends_with_connection = True

    def on_message_begin(self) -> None:
        self.reset()  # an interim response can arrive together with the next one

    def on_status(self, phrase: bytes) -> None:
        self.phrase += phrase.decode("latin-1")

    def on_header(self, name: bytes, value: bytes) -> None:
        if name.lower() in (b"content-length", b"transfer-encoding"):
            self.ends_with_connection = False
        elif name.lower() == b"x-consul-results-filtered-by-acls":
            self.is_filtered = value.strip() == b"true"

    def on_headers_complete(self) -> None:
        self.has_headers = True

    def on_body(self, body: bytes) -> None:
        self.body += body

    def on_message_complete(self) -> None:
        self.is_complete = True


class ClientResponse:
    """The response to one request. Interim responses, such as 103 Early Hints, are skipped. Raises OSError."""

    def __init__(self, connection: socket.socket, request: bytes) -> None:
        self._socket = connection
        self._message = _Message()
        self._parser = httptools.HttpResponseParser(self._message)
        # the final response must still be read if an interim one has the version 1.0, or `Connection: close`
        self._parser.set_dangerous_leniencies(lenient_keep_alive=True)
        self._received = 0
        connection.sendall(request)
        self._receive_head()
        self.status = self._parser.get_status_code()
        self.phrase = self._message.phrase
        self.is_filtered = self._message.is_filtered
        """Whether Consul says that it has left out what the token may not read."""

    def read(self, end: bytes = b"") -> bytes:
        """Read the body up to and including the byte `end`, or all of it if `end` is omitted."""
        body = self._message.body
        searched = 0
        while not self._message.is_complete and (not end or body.find(end, searched) < 0):
            searched = len(body)
            self._receive()
        found = body.find(end) if end else -1
        size = len(body) if found < 0 else found + 1
        part = bytes(body[:size])
        del body[:size]
        return part

    def _receive_head(self) -> None:
        """Wait for the headers of the final response. Interim responses do not extend the socket's timeout."""
        timeout = self._socket.gettimeout()
        began = time.monotonic()
        while not self._message.has_headers:
            if timeout is not None:
                remaining = began + timeout - time.monotonic()
                if remaining <= 0:
                    raise TimeoutError
                self._socket.settimeout(remaining)
            self._receive()
        self._socket.settimeout(timeout)

    def _receive(self) -> None:
        data = self._socket.recv(READ_SIZE)
        if not data:
            if not (self._message.has_headers and self._message.ends_with_connection):
                raise ConnectionError(INCOMPLETE if self._received else NO_RESPONSE)
            self._message.is_complete = True
            return
        self._received += len(data)
        try:
            self._parser.feed_data(data)
        except httptools.HttpParserError, httptools.HttpParserUpgrade:
            raise ConnectionError(NOT_HTTP) from None
        if self._message.has_headers and _is_interim(self._parser.get_status_code()):
            self._message.reset()
        if self._received > HEAD_MAX and not self._message.has_headers:
            raise ConnectionError(NOT_HTTP)


def _is_interim(status: int) -> bool:
    return 100 <= status < 200 and status != 101  # no response follows 101 Switching Protocols


def explain_failure(error: OSError, prefix: str) -> str:
    """The reason for a failed request. For TLS errors it names the variables to set, which begin with `prefix`."""
    match error:
        case TimeoutError():
            return TIMED_OUT
        case socket.gaierror():
            return "the host name is unknown"
        case ConnectionResetError():
            return NO_RESPONSE
    if message := getattr(error, "verify_message", ""):
        is_name_mismatch = getattr(error, "verify_code", 0) in NAME_MISMATCHES
        hint = "TLS_SERVER_NAME sets the expected name" if is_name_mismatch else "CACERT sets the CA file"
        return f"its certificate is not trusted: {message.rstrip('.')}; {prefix}_{hint}"
    if reason := getattr(error, "reason", ""):
        hints = (
            hint.format(prefix, PLAIN_HTTP_HINTS[prefix])
            for expression, hint in TLS_HINTS.items()
            if re.search(expression, reason)
        )
        return next(hints, f"TLS failed: {reason_of(error)}")
    return reason_of(error)


def reason_of(error: OSError) -> str:
    """A short description of an OS or TLS error, in lower case."""
    if reason := getattr(error, "reason", ""):  # set on `ssl.SSLError`
        return str(reason).lower().replace("_", " ")
    text = error.strerror or str(error)
    return text[:1].lower() + text[1:]
