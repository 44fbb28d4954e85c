"""Nomad's internal RPC, as far as client agents and other regions need it.

The first byte of a connection selects its mode: 1 is plain RPC, and 4 is TLS, after which another mode byte follows.
RPC is Go's net/rpc in MessagePack. A request consists of a map `{ServiceMethod, Seq}` and a map of arguments, a
response of a map `{ServiceMethod, Seq, Error}` and the result.
"""

import enum
import os
import resource
import socket
import ssl
import traceback
from collections import Counter
from typing import Final, TypeVar

import msgspec
import trio

from moot.agent.logs import Log
from moot.agent.serf_rpc.protocol import ObjectReader, decode
from moot.gossip import pack
from moot.gossip.counters import RpcCounters
from moot.gossip.errors import CommandError, LimitExceeded, WireError
from moot.gossip.net.streams import RPC, refuse_protocol, wrong_port
from moot.gossip.record import Address, frozen
from moot.gossip.serf.members import SerfMember
from moot.http.agent import ApiAgent
from moot.http.agent_api import NO_PATH, MemberInfo, MembersResponse, Regions
from moot.http.app import PERMISSION_DENIED, TOKEN_NOT_FOUND, check_token
from moot.http.messages import HttpError

HEADER_MAX: Final = 4096
REQUEST_MAX: Final = 16 * 1024
"""Bytes of a request's arguments. Those of the methods served here take a few hundred."""
RESPONSE_MAX: Final = 16 * 1024 * 1024
"""Bytes of a result. 10,000 members take a third of it."""
CONTAINERS_MAX: Final = 1 << 17
"""Maps and arrays in a result. Each member has two."""
RECEIVE_BYTES: Final = 16 * 1024
SEND_BYTES: Final = 64 * 1024
"""TLS encrypts a whole piece at once, so large results are sent in several."""
FORWARDS_MAX: Final = 32
"""Requests that are being forwarded to other regions at a time; further ones wait."""
TRIES_MAX: Final = 3
"""Servers that one call tries."""
TIMEOUT: Final = 10.0
EMPTY: Final = pack.pack({})

CHECK: Final = "Check that this is an RPC port (4647 by default), and that both sides use TLS or neither"
"""Advice when a server does not respond properly."""

METHODS: Final = frozenset({"Status.Ping", "Status.Leader", "Status.Peers", "Status.Members", "Region.List"})

T = TypeVar("T")


class Mode(enum.IntEnum):
    """The first byte of a connection."""

    RPC = 1
    TLS = 4


class NomadRpcError(HttpError):
    """A server refused a call. The HTTP API passes status and text on to its own caller."""

    def __init__(self, text: str) -> None:
        if text in (PERMISSION_DENIED, TOKEN_NOT_FOUND):
            super().__init__(403, text)
        else:
            super().__init__(500, f"rpc error: {text}")


class NoResponse(NomadRpcError):
    """A server could not be reached, or did not respond properly."""


@frozen
class Header:
    """The first object of a request or a response. An empty `error` means success."""

    method: str
    seq: int
    error: str = ""

    def encode(self) -> bytes:
        """Encode it as the header of a response."""
        return pack.pack({"Error": self.error, "Seq": self.seq, "ServiceMethod": self.method})


def encode_request(method: str, seq: int, arguments: dict[str, object]) -> bytes:
    return pack.pack({"Seq": seq, "ServiceMethod": method}) + pack.pack(arguments)


class MessageReader:
    """Reads requests or responses from a stream. Sizes and nesting are checked before anything is decoded."""

    def __init__(self, stream: trio.abc.ReceiveStream, size_max: int) -> None:
        self._stream = stream
        self._objects = ObjectReader(size_max)
        self.first = b""
        """The first bytes received."""

    async def read(self) -> tuple[Header, bytes] | None:
        """The next header and the encoded object after it; None at the end of the stream. Raises WireError."""
        encoded = await self._read_object()
        body = await self._read_object()
        if encoded is None or body is None:
            return None
        if len(encoded) > HEADER_MAX:
            raise LimitExceeded("size", f"a header above {HEADER_MAX} bytes")
        fields = pack.as_fields(pack.unpack(encoded), (b"ServiceMethod", b"Seq", b"Error"))
        header = Header(pack.text(fields, b"ServiceMethod"), pack.u64(fields, b"Seq"), pack.text(fields, b"Error"))
        return header, body

    async def _read_object(self) -> bytes | None:
        while (found := self._objects.take()) is None:
            data = await self._stream.receive_some(RECEIVE_BYTES)
            if not data:
                return None
            self.first = self.first or bytes(data[:HEADER_MAX])
            self._objects.feed(data)
        return found


# ---- calls to servers


class NomadRpcClient:
    """Calls servers, each time on a new connection, which uses TLS while `tls` is set.

    A server connects to servers of the region that it asks about. A client-only agent asks the servers of its own
    region, which forward the call.
    """

    def __init__(self, region: str, *, is_server: bool) -> None:
        self._region = region
        self._is_server = is_server
        self.tls: ssl.SSLContext | None = None

    async def call_any(
        self,
        servers: list[str],
        method: str,
        kind: type[T],
        *,
        region: str = "",
        stale: bool = False,
        token: str = "",
    ) -> T:
        """The result of the first server that responds. Raises NomadRpcError.

        Servers that do not respond move to the end of the list, so that the next call tries the others first.
        """
        failure = NoResponse("no servers")
        for address in servers[:TRIES_MAX]:
            try:
                return await self.call(address, method, kind, region=region, stale=stale, token=token)
            except NoResponse as error:
                failure = error
                servers.remove(address)
                servers.append(address)
        raise failure

    async def call(
        self,
        address: str,
        method: str,
        kind: type[T],
        *,
        region: str = "",
        stale: bool = False,
        token: str = "",
        within: float = TIMEOUT,
    ) -> T:
        """The result of a call to the server at `IP:PORT`, checked to be of the type `kind`. Raises NomadRpcError."""
        region = region or self._region
        arguments = {"AllowStale": stale, "AuthToken": token, "Forwarded": self._is_server, "Region": region}
        server_name = f"server.{region if self._is_server else self._region}.nomad"
        try:
            with trio.fail_after(within):
                header, body = await self._exchange(address, server_name, encode_request(method, 1, arguments))
            if not header.error:
                return decode_result(body, kind)
        except trio.TooSlowError:
            raise NoResponse(f"failed to get conn: dial tcp {address}: i/o timeout") from None
        except (OSError, OverflowError, trio.BrokenResourceError, WireError) as error:
            raise NoResponse(f"failed to get conn: dial tcp {address}: {_reason(error)}") from error
        raise NomadRpcError(header.error)

    async def _exchange(self, address: str, server_name: str, request: bytes) -> tuple[Header, bytes]:
        host, _, port = address.rpartition(":")
        stream: trio.abc.Stream = await trio.open_tcp_stream(host.strip("[]"), int(port))
        try:
            if self.tls is not None:
                await stream.send_all(bytes([Mode.TLS]))
                stream = trio.SSLStream(stream, self.tls, server_hostname=server_name)
            await stream.send_all(bytes([Mode.RPC]) + request)
            reader = MessageReader(stream, RESPONSE_MAX)
            response = await reader.read()
        except WireError:
            if found := wrong_port(reader.first, address, "RPC uses 4647 by default"):
                raise NoResponse(found) from None
            raise
        finally:
            await trio.aclose_forcefully(stream)
        if response is None:
            raise trio.BrokenResourceError(f"EOF. {CHECK}")
        return response


def decode_result(body: bytes, kind: type[T]) -> T:
    """Raises WireError when the result has another type."""
    value = _with_text(decode(body, CONTAINERS_MAX))
    try:
        result = msgspec.convert([] if value is None else value, kind)  # Go sends an empty list as nil
    except msgspec.ValidationError as error:
        raise WireError("field", str(error)) from None
    if isinstance(result, MembersResponse):
        for member in result.members:  # the IP comes as 4 or 16 bytes
            member.addr = Address((member.addr or "").encode("utf-8", "surrogateescape"), 0).host
    return result


def _with_text(value: object) -> object:
    """The value with text instead of byte strings, at all levels."""
    if isinstance(value, bytes):
        return value.decode("utf-8", "surrogateescape")
    if isinstance(value, list):
        return [_with_text(item) for item in value]
    if isinstance(value, dict):
        return {_with_text(key): _with_text(item) for key, item in value.items()}
    return value


def _reason(error: Exception) -> str:
    """The cause of a failed call. System errors are phrased as in Go."""
    cause = error.__cause__ or error
    if isinstance(cause, ExceptionGroup):  # from trio.open_tcp_stream
        cause = cause.exceptions[0]
    if isinstance(cause, OSError) and cause.errno and not isinstance(cause, ssl.SSLError):
        return f"connect: {os.strerror(cause.errno).lower()}"
    if isinstance(cause, ssl.SSLError) and cause.reason == "WRONG_VERSION_NUMBER":
        return f"the response is not TLS. {CHECK}"
    return str(cause)


# ---- the server


@frozen(kw_only=True)
class RpcLimits:
    """Limits of connections. Durations are seconds."""

    connections_max: int = 512
    """At most a quarter of the file descriptors that the process may open."""
    connections_per_client_max: int = 100
    """From one IP, Nomad's `limits.rpc_max_conns_per_client`; 0 sets no limit."""
    handshake_timeout: float = 5.0
    """For the mode bytes and TLS, Nomad's `limits.rpc_handshake_timeout`."""
    idle_timeout: float = 60.0
    """Until the next request is complete."""
    response_timeout: float = 30.0
    """From then until the client has received the response."""


class NomadRpcServer:
    """Answers Nomad's status calls on `listener` from the gossip view.

    It shares the event loop with the gossip engine: each connection has one request in progress, a bounded buffer
    and a deadline on every wait.
    """

    def __init__(self, listener: socket.socket, agent: ApiAgent, log: Log, limits: RpcLimits | None = None) -> None:
        self.tls: ssl.SSLContext | None = None
        """Connections without TLS are refused while it is set, unless `tls_optional` is true."""
        self.tls_optional = False
        self.counters = RpcCounters()
        host, port, *_ = listener.getsockname()
        self.address = Address.parse(host.partition("%")[0], port)
        self._listener = listener
        self._agent = agent
        self._log = log
        self._limits = limits or RpcLimits()
        descriptors, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
        self._connections_max = min(self._limits.connections_max, max(1, descriptors // 4))
        self._connections = Counter[str]()
        """Open connections by IP."""
        self._forwards = trio.CapacityLimiter(FORWARDS_MAX)
        self._regions = Regions(agent)
        self._members = b""
        self._members_version: int | None = None

    async def serve(self) -> None:
        """Serve clients until cancelled."""
        listener = trio.SocketListener(trio.socket.from_stdlib_socket(self._listener))
        await trio.serve_listeners(self._accept, [listener])

    async def _accept(self, stream: trio.SocketStream) -> None:
        """Serve one connection; the caller closes it."""
        try:
            ip: str = stream.socket.getpeername()[0]
        except OSError:  # the client has disconnected already
            return
        per_client = self._limits.connections_per_client_max
        if self._connections.total() >= self._connections_max or 0 < per_client <= self._connections[ip]:
            self._refuse(ip, "too many connections")
            return
        self.counters.connections += 1
        self._connections[ip] += 1
        try:
            await self._serve(stream)
        except (OSError, trio.BrokenResourceError, trio.ClosedResourceError, trio.TooSlowError) as error:
            self._log.debug("connection ended", client=ip, reason=type(error).__name__)
        except WireError as error:
            self._refuse(ip, str(error))
        except Exception as error:  # a bug costs one connection, not the agent
            self._log.error("internal error", client=ip, traceback="".join(traceback.format_exception(error)))
        finally:
            self._connections[ip] -= 1
            if not self._connections[ip]:
                del self._connections[ip]

    def _refuse(self, ip: str, reason: str) -> None:
        self.counters.connections_refused += 1
        self._log.debug("connection refused", client=ip, reason=reason)

    async def _serve(self, connection: trio.SocketStream) -> None:
        """Raises WireError for requests that are not served, TooSlowError, BrokenResourceError."""
        stream: trio.abc.Stream = connection
        with trio.fail_after(self._limits.handshake_timeout):
            mode = await stream.receive_some(1)
            if mode == bytes([Mode.TLS]) and self.tls is not None:
                stream = trio.SSLStream(stream, self.tls, server_side=True)
                mode = await stream.receive_some(1)
            elif mode not in (b"", bytes([Mode.RPC])):
                await refuse_protocol(connection, RPC)
            elif self.tls is not None and not self.tls_optional:
                raise WireError("mode", "a connection without TLS, which is required here")
        if mode != bytes([Mode.RPC]):
            raise WireError("mode", f"mode {mode.hex()} is not served")
        reader = MessageReader(stream, REQUEST_MAX)
        while await self._serve_request(stream, reader):
            pass  # nothing of a request stays in memory while the next one is awaited

    async def _serve_request(self, stream: trio.abc.Stream, reader: MessageReader) -> bool:
        """False when the client has disconnected."""
        with trio.fail_after(self._limits.idle_timeout):
            request = await reader.read()
        if request is None:
            return False
        header, arguments = request
        method = header.method if header.method in METHODS else "other"
        self.counters.requests[method] += 1
        with trio.fail_after(self._limits.response_timeout):
            try:
                result = await self._call(header.method, arguments)
                response = Header(header.method, header.seq)
            except (HttpError, CommandError) as error:
                self.counters.errors[method] += 1
                result = EMPTY
                response = Header(header.method, header.seq, str(error))
            await stream.send_all(response.encode())
            for start in range(0, len(result), SEND_BYTES):
                await stream.send_all(memoryview(result)[start : start + SEND_BYTES])
        return True

    async def _call(self, method: str, body: bytes) -> bytes:
        """The encoded result. Raises HttpError or CommandError with the text for the client."""
        decoded = pack.unpack(body)
        arguments = decoded if isinstance(decoded, dict) else {}
        match method:
            case "Status.Ping":
                return EMPTY
            case "Status.Members":
                check_token(self._agent.api.token, pack.text(arguments, b"AuthToken"))
                return self._encoded_members()
            case "Region.List":
                return pack.pack(await self._regions.names())
            case "Status.Leader" | "Status.Peers":
                return pack.pack(await self._ask_region(method, arguments))
            case _:
                raise HttpError(404, f"rpc: can't find service {method[: HEADER_MAX // 4]}")

    async def _ask_region(self, method: str, arguments: pack.Fields) -> str | list[str]:
        region, stale = pack.text(arguments, b"Region"), pack.flag(arguments, b"AllowStale")
        ask = self._regions.leader if method == "Status.Leader" else self._regions.peers
        if region in ("", self._agent.identity.region):
            return await ask(region, stale=stale)
        if pack.flag(arguments, b"Forwarded"):  # two servers that take each other for a server of that region
            raise HttpError(500, NO_PATH)
        async with self._forwards:
            return await ask(region, stale=stale)

    def _encoded_members(self) -> bytes:
        """Encoded once per change of the member list, and shared by all responses."""
        version = self._agent.node.members_version
        if self._members_version != version:
            self._members_version = version
            members = sorted(self._agent.node.members(), key=lambda member: member.name)
            response = msgspec.to_builtins(MembersResponse.of(self._agent.identity, []))
            self._members = pack.pack(response | {"Members": [rpc_member(member) for member in members]})
        return self._members


def rpc_member(member: SerfMember) -> dict[str, object]:
    """A member in Nomad's and Serf's RPC: as in the HTTP API, but with the IP as bytes."""
    return {**msgspec.to_builtins(MemberInfo.of(member)), "Addr": member.address.ip}
