"""A blocking client for Serf's RPC. It works with both moot and serf agents."""

import itertools
import socket
from collections import deque
from collections.abc import Iterator, Mapping
from typing import Final

from msgspec import Struct

from moot.agent.serf_rpc.protocol import AUTH_REQUIRED, VERSION, WITH_BODY, fields_of
from moot.common.errors import MootError
from moot.gossip.address import Address
from moot.gossip.errors import WireError
from moot.gossip.wire.pack import (
    Cursor,
    Fields,
    list_of,
    octets,
    pack_typed,
    text,
    text_map_of,
    text_of,
    u16,
    u64,
    unpack_large,
)

TIMEOUT: Final = 120.0
OBJECT_MAX: Final = 64 * 1024 * 1024
"""Maximum size of a response in bytes. Each member takes about 300."""
CONTAINERS_MAX: Final = 1 << 20
RECEIVE_BYTES: Final = 64 * 1024
BACKLOG_MAX: Final = 1 << 16
"""Maximum number of stream records buffered while the client waits for something else."""
_VERSION_KEYS: Final = (
    b"ProtocolMin",
    b"ProtocolMax",
    b"ProtocolCur",
    b"DelegateMin",
    b"DelegateMax",
    b"DelegateCur",
)


class RpcError(MootError):
    """The agent refused a command. The message is the agent's error text."""


class RpcClosed(MootError):
    """The connection ended."""


class RpcMember(Struct, frozen=True):
    """A member of the pool. `status` is none, alive, leaving, left or failed. `versions` are as in `SerfMember`."""

    name: str
    address: Address
    status: str
    tags: Mapping[str, str]
    versions: tuple[int, ...] = ()


class RpcEvent(Struct, frozen=True):
    """An event of kind `user`, `query`, `member-join` and so on. Fields that do not apply are empty."""

    kind: str
    name: str
    payload: bytes
    ltime: int
    id: int
    """The query's ID. Respond with `call("respond", ID=event.id, Payload=...)`."""
    members: tuple[RpcMember, ...]


class Reply(Struct, frozen=True):
    """A reply to a query. `kind` is `ack` or `response`."""

    kind: str
    sender: str
    payload: bytes


class RpcClient:
    """A connection to the agent at `IP:PORT`. Use it as a context manager. It is not thread-safe.

    `timeout` limits each connect, send and receive, in seconds. The constructor raises OSError if the
    agent cannot be reached. Every method raises RpcError if the agent refuses, RpcClosed if the connection ends, and
    WireError if the other side does not speak this protocol.
    """

    def __init__(self, address: str, auth_key: str = "", *, timeout: float = TIMEOUT) -> None:
        host, _, port = address.rpartition(":")
        self._seq = 0
        self._cursor = Cursor(waits=True)
        self._records: dict[int, deque[Fields]] = {}
        """The unread records of each open stream, by Seq."""
        self._socket = socket.create_connection((host.strip("[]"), int(port)), timeout)
        try:
            self.call("handshake", Version=VERSION)
            if auth_key:
                self.call("auth", AuthKey=auth_key)
        except BaseException:  # even an interrupt must not leave the connection open
            self.close()
            raise

    def close(self) -> None:
        """Close the connection, which also ends its streams."""
        self._socket.close()

    def __enter__(self) -> RpcClient:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def call(self, command: str, **arguments: object) -> Fields:
        """Send any RPC command, and return the response body. Arguments use Serf's field names."""
        self._seq += 1
        request = pack_typed({"Command": command, "Seq": self._seq})
        if arguments:
            request += pack_typed(dict(sorted(arguments.items())))
        try:
            self._socket.sendall(request)
        except OSError as error:
            raise RpcClosed(f"cannot send to the agent: {error}") from error
        header = self._read_header(self._seq)
        error_text = text(header, b"Error")
        body = self._read() if command in WITH_BODY and error_text != AUTH_REQUIRED else {}
        if error_text:
            raise RpcError(error_text)
        return body

    def members(self) -> list[RpcMember]:
        return _members(self.call("members"))

    def stats(self) -> dict[str, dict[str, str]]:
        """The agent's statistics, grouped by section."""
        return {text_of(title): text_map_of(section) for title, section in self.call("stats").items()}

    def events(self, filters: str = "*") -> Iterator[RpcEvent]:
        """Stream new events, with no timeout. `filters` uses Serf's syntax, such as `member-join,user:deploy`."""
        records = self.stream("stream", Type=filters)
        self._socket.settimeout(None)
        return map(_event, records)

    def query(self, name: str, payload: bytes = b"", *, ack: bool = False, timeout: float = 0.0) -> Iterator[Reply]:
        """Send a query, and iterate over the replies until its deadline. A timeout of 0 uses the default."""
        records = self.stream(
            "query",
            FilterNodes=None,
            FilterTags=None,
            Name=name,
            Payload=payload or None,
            RelayFactor=0,
            RequestAck=ack,
            Timeout=round(timeout * 1e9),
        )
        replies = (Reply(text(item, b"Type"), text(item, b"From"), octets(item, b"Payload")) for item in records)
        # serf 0.9.4 sends empty replies at the deadline
        return (reply for reply in itertools.takewhile(lambda reply: reply.kind != "done", replies) if reply.sender)

    def stream(self, command: str, **arguments: object) -> Iterator[Fields]:
        """Send a `stream`, `monitor` or `query` command, and iterate over its records as they arrive."""
        self.call(command, **arguments)
        self._records[self._seq] = deque()
        return self._read_records(self._seq)

    def _read_records(self, seq: int) -> Iterator[Fields]:
        records = self._records[seq]
        while True:
            if not records:
                self._read_header(seq)
                records.append(self._read())
            yield records.popleft()

    def _read_header(self, seq: int) -> Fields:
        """Read the next header with this Seq, buffering any stream records that arrive first."""
        while True:
            header = self._read()
            found = u64(header, b"Seq")
            if found == seq:
                return header
            records = self._records.get(found)
            if records is None or len(records) >= BACKLOG_MAX:
                raise WireError("order", f"an unexpected response with Seq {found}")
            records.append(self._read())

    def _read(self) -> Fields:
        while (data := self._cursor.take_object(OBJECT_MAX)) is None:
            try:
                received = self._socket.recv(RECEIVE_BYTES)
            except OSError as error:
                raise RpcClosed(f"no response from the agent: {error}") from error
            if not received:
                raise RpcClosed("the agent closed the connection")
            self._cursor.feed(received)
        return fields_of(unpack_large(data, CONTAINERS_MAX))


def _members(fields: Fields) -> list[RpcMember]:
    return list_of(fields.get(b"Members"), _member)


def _member(value: object) -> RpcMember:
    fields = fields_of(value)
    return RpcMember(
        text(fields, b"Name"),
        Address(octets(fields, b"Addr"), u16(fields, b"Port")),
        text(fields, b"Status"),
        text_map_of(fields.get(b"Tags")),
        tuple(u16(fields, key) for key in _VERSION_KEYS),
    )


def _event(record: Fields) -> RpcEvent:
    return RpcEvent(
        text(record, b"Event"),
        text(record, b"Name"),
        octets(record, b"Payload"),
        u64(record, b"LTime"),
        u64(record, b"ID"),
        tuple(_members(record)),
    )
