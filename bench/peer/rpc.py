"""A client for Serf's RPC that talks to many agents from one thread, and notes when each response arrives.

Requests to an agent that is stopped or dead do not block requests to other agents. For a blocking client, see
`agent.serf_rpc.client`.
"""

import selectors
import socket
import sys
import time
from collections.abc import Callable, Sequence
from typing import Any

import msgpack

WITH_BODY = {"members", "stats", "join"}
STREAMS = {"stream", "monitor", "query"}
READ_SIZE = 1 << 18


class PendingCall:
    """A request. `on_record` receives the arrival time and the content of each streamed record."""

    def __init__(self, command: str, on_record: Callable[[float, dict[bytes, Any]], None] | None) -> None:
        self.command = command
        self.on_record = on_record
        self.sent = time.monotonic()
        self.answered: float | None = None
        self.body: Any = None


class PolledConnection:
    def __init__(self, selector: selectors.BaseSelector, host: str, port: int) -> None:
        self._selector = selector
        self._host = host
        self._calls: dict[int, PendingCall] = {}
        self._awaiting_body: PendingCall | None = None
        self._unpacker = msgpack.Unpacker(raw=True, strict_map_key=False)
        self._seq = 0
        self.closed = False
        self._socket = socket.create_connection((host, port), timeout=5.0)
        self._socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        selector.register(self._socket, selectors.EVENT_READ, self)

    def call(
        self,
        command: str,
        body: dict[str, Any] | None = None,
        on_record: Callable[[float, dict[bytes, Any]], None] | None = None,
    ) -> PendingCall:
        """Send a request without waiting for the response."""
        call = PendingCall(command, on_record)
        self._seq += 1
        self._calls[self._seq] = call
        parts = [{"Command": command, "Seq": self._seq}, *([] if body is None else [body])]
        self._socket.sendall(b"".join(msgpack.packb(part, use_bin_type=False) for part in parts))
        return call

    def read(self) -> None:
        try:
            data = self._socket.recv(READ_SIZE)
        except OSError:
            data = b""
        now = time.monotonic()
        if not data:
            self.close()
            return
        self._unpacker.feed(data)
        for value in self._unpacker:
            self._handle(value, now)

    def _handle(self, value: dict[bytes, Any], now: float) -> None:
        if self._awaiting_body is not None:
            call, self._awaiting_body = self._awaiting_body, None
            if call.command in STREAMS:
                if call.on_record is not None:
                    call.on_record(now, value)
            else:
                call.body, call.answered = value, now
            return
        call = self._calls[value[b"Seq"]]
        if error := value[b"Error"].decode():
            if call.command != "join":
                raise OSError(f"{call.command}: {error}")
            print(f"a join of {self._host} failed: {error}", file=sys.stderr)  # the measurement goes on
        if call.command in WITH_BODY or (call.command in STREAMS and call.answered is not None):
            self._awaiting_body = call
        else:
            call.answered = now
        if call.command not in STREAMS:
            del self._calls[value[b"Seq"]]

    def close(self) -> None:
        if not self.closed:
            self.closed = True
            self._selector.unregister(self._socket)
            self._socket.close()


class Poller:
    """Reads from all RPC connections in one thread."""

    def __init__(self) -> None:
        self._selector = selectors.DefaultSelector()

    def connect(self, host: str, port: int) -> PolledConnection:
        """Open a connection and complete the handshake. Raises OSError."""
        connection = PolledConnection(self._selector, host, port)
        self.wait_for([connection.call("handshake", {"Version": 1})])
        return connection

    def poll(self, seconds: float) -> None:
        """Handle incoming data, waiting at most `seconds` for some to arrive."""
        for key, _ in self._selector.select(max(0.0, seconds)):
            key.data.read()

    def sleep(self, seconds: float) -> None:
        """Sleep while continuing to handle incoming data."""
        self.until(lambda: False, seconds)

    def until(self, condition: Callable[[], bool], timeout: float) -> bool:
        """Read until the condition holds. Returns False after the timeout."""
        end = time.monotonic() + timeout
        while not condition():
            left = end - time.monotonic()
            if left <= 0:
                return False
            self.poll(min(left, 0.25))
        return True

    def wait_for(self, calls: Sequence[PendingCall], timeout: float = 60.0) -> None:
        """Read until every call has a response. Raises TimeoutError."""
        if not self.until(lambda: all(call.answered for call in calls), timeout):
            raise TimeoutError(f"no response to {calls[0].command} within {timeout:g} s")
