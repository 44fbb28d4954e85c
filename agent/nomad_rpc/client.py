"""Calls servers over Nomad's RPC."""

import contextlib
import os
import ssl
from typing import Final

import msgspec
import trio

from moot.agent.nomad_rpc.protocol import Header, MessageReader, Mode, encode_request
from moot.common.decoding import convert
from moot.common.tracebacks import drop_tracebacks
from moot.gossip.address import Address
from moot.gossip.errors import WireError
from moot.gossip.net.sockets import Zones
from moot.gossip.net.streams import wrong_port
from moot.gossip.net.threads import thread_errors_as_os_errors
from moot.gossip.wire.pack import unpack_large
from moot.http.errors import PERMISSION_DENIED, TOKEN_NOT_FOUND, AccessDenied, ServerError
from moot.http.nomad_schema import MembersResponse
from moot.http.tls import HandshakeFailed, TlsStream

RESPONSE_MAX: Final = 16 * 1024 * 1024
"""Maximum size of a result in bytes. A list of 10,000 members needs a third of this."""
CONTAINERS_MAX: Final = 1 << 17
"""Maximum number of maps and arrays in a result. Each member has two."""
TRIES_MAX: Final = 3
"""Maximum number of servers to try per call."""
TIMEOUT: Final = 10.0
CONNECTION_HINT: Final = "Check that this is an RPC port (4647 by default), and that the TLS settings match"


class NomadRpcError(ServerError):
    """A call failed. The HTTP API passes the message on to its own caller."""

    prefix = "rpc error: "

    def __init__(self, text: str) -> None:
        super().__init__(self.prefix + text)


class TokenRefused(NomadRpcError, AccessDenied):
    """A server refused the access token."""

    prefix = ""  # as in Nomad


class NoResponse(NomadRpcError):
    """A server could not be reached, or did not respond properly."""


class NomadRpcClient:
    """Opens a new connection to a server for each call, using TLS if `tls` is set.

    A server calls the target region directly. A client-only agent calls the servers of its own region, which
    forward the request.
    """

    def __init__(self, region: str, *, is_server: bool, zones: Zones | None = None) -> None:
        self.zones = zones or Zones()
        self._region = region
        self._is_server = is_server
        self.tls: ssl.SSLContext | None = None

    async def call_any[T](
        self,
        servers: list[str],
        method: str,
        kind: type[T],
        *,
        region: str = "",
        stale: bool = False,
        token: str = "",
    ) -> T:
        """Try the servers in order, and return the first response. Raises NomadRpcError.

        Servers that do not respond move to the end of the list, so that the next call tries the others first.
        """
        chosen = servers[:TRIES_MAX]
        for number, address in enumerate(chosen, start=1):
            try:
                return await self.call(address, method, kind, region=region, stale=stale, token=token)
            except NoResponse:
                servers.remove(address)
                servers.append(address)
                if number == len(chosen):
                    raise
        raise NoResponse("no servers")

    async def call[T](
        self,
        address: str,
        method: str,
        kind: type[T],
        *,
        region: str = "",
        stale: bool = False,
        token: str = "",
    ) -> T:
        """Call the server at `IP:PORT`, and decode the result as `kind`. Raises NomadRpcError."""
        region = region or self._region
        arguments = {"AllowStale": stale, "AuthToken": token, "Forwarded": self._is_server, "Region": region}
        server_name = f"server.{region if self._is_server else self._region}.nomad"
        try:
            with trio.fail_after(TIMEOUT):
                header, body = await self._exchange(address, server_name, encode_request(method, 1, arguments))
            if not header.error:
                return decode_result(body, kind)
        except trio.TooSlowError as error:
            drop_tracebacks(error)
            raise NoResponse(f"failed to get conn: dial tcp {address}: i/o timeout") from None
        except (OSError, OverflowError, ValueError, trio.BrokenResourceError, HandshakeFailed, WireError) as error:
            drop_tracebacks(error)
            # OverflowError and ValueError mean that a peer has announced an invalid host, port or region
            raise NoResponse(f"failed to get conn: dial tcp {address}: {_reason(error)}") from error
        if header.error in (PERMISSION_DENIED, TOKEN_NOT_FOUND):
            raise TokenRefused(header.error)
        raise NomadRpcError(header.error)

    async def _exchange(self, address: str, server_name: str, request: bytes) -> tuple[Header, bytes]:
        host, _, port = address.rpartition(":")
        host = host.strip("[]")
        with contextlib.suppress(ValueError):  # a peer may have announced something other than an IP address
            host = self.zones.host(Address.parse(host, 0))
        with thread_errors_as_os_errors():
            connection = await trio.open_tcp_stream(host, int(port))
        stream: trio.SocketStream | TlsStream = connection
        try:
            if self.tls is not None:
                await stream.send_all(bytes([Mode.TLS]))
                stream = TlsStream(connection, self.tls, server_name)
                await stream.connect()
            await stream.send_all(bytes([Mode.RPC]) + request)
            reader = MessageReader(stream, RESPONSE_MAX)
            response = await reader.read()
        except WireError:
            if found := wrong_port(reader.first, address, "RPC uses 4647 by default"):
                raise NoResponse(found) from None
            raise
        finally:
            await trio.aclose_forcefully(connection)
        if response is None:
            raise trio.BrokenResourceError(f"EOF. {CONNECTION_HINT}")
        return response


def decode_result[T](body: bytes, kind: type[T]) -> T:
    """Decode a result as `kind`. Raises WireError if it has a different type."""
    try:
        value = _decode_strings(unpack_large(body, CONTAINERS_MAX))
        result = convert([] if value is None else value, kind)  # Go sends an empty list as nil
    except msgspec.ValidationError as error:
        raise WireError("field", str(error)) from None
    except UnicodeEncodeError:  # msgspec encodes each key, and each text that stands in place of another type
        raise WireError("field", "unexpected text that is not UTF-8") from None
    except RecursionError:
        raise WireError("depth", "the result is nested too deeply") from None
    if isinstance(result, MembersResponse):
        for member in result.members:  # the IP comes as 4 or 16 bytes
            member.addr = Address((member.addr or "").encode("utf-8", "surrogateescape"), 0).host
    return result


def _decode_strings(value: object) -> object:
    """Recursively decode byte strings to text."""
    if isinstance(value, bytes):
        return value.decode("utf-8", "surrogateescape")
    if isinstance(value, list):
        return [_decode_strings(item) for item in value]
    if isinstance(value, dict):
        return {_decode_strings(key): _decode_strings(item) for key, item in value.items()}
    return value


def _reason(error: Exception) -> str:
    """The cause of a failed call. System errors are phrased as in Go."""
    cause = error.__cause__ or error
    if isinstance(cause, ExceptionGroup):  # from trio.open_tcp_stream
        cause = cause.exceptions[0]
    if isinstance(cause, OSError) and cause.errno and not isinstance(cause, ssl.SSLError):
        return f"connect: {os.strerror(cause.errno).lower()}"
    if isinstance(cause, ssl.SSLError) and cause.reason == "WRONG_VERSION_NUMBER":
        return f"the response is not TLS. {CONNECTION_HINT}"
    return str(cause)
