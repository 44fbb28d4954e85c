"""Parses and resolves join targets in the form `[name/]host[:port]`."""

import contextlib
import socket
from collections.abc import Sequence

import trio
from msgspec import Struct

from moot.gossip.record import Address


class ResolveError(ValueError):
    """A join target cannot be resolved. The message gives the cause, but not the target."""


class PortError(ResolveError):
    """A join target has an invalid port."""


class JoinOutcome(Struct, frozen=True):
    """The result for one address of a join target.

    `target` is the text that the caller passed. `address` is None if the target could not be resolved. `cause` is the
    reason for a failure, or None on success. `is_refused` means that the two pools must not merge.
    """

    target: str
    address: Address | None
    cause: str | None
    is_refused: bool = False

    @property
    def ip(self) -> str:
        """The IP address that was tried, or an empty string if the target could not be resolved."""
        return self.address.host if self.address else ""

    @property
    def error(self) -> str | None:
        """The error message in Nomad's format, or None on success."""
        if self.cause is None:
            return None
        if self.address is None:
            return f"Failed to resolve {self.target}: {self.cause}"
        return f"Failed to join {self.ip}: {self.cause}"


def parse_target(text: str, default_port: int) -> tuple[str, int]:
    """Parse a join target into host and port. An IPv6 address without a port needs no brackets.

    A `name/` prefix is ignored. Raises ResolveError.
    """
    name, slash, rest = text.rpartition("/")
    if slash and not name:
        raise ResolveError("empty node name provided")
    if rest.startswith("["):
        host, bracket, tail = rest[1:].partition("]")
        if not bracket or (tail and not tail.startswith(":")):
            raise ResolveError("the brackets of an IPv6 address do not match")
        port = tail[1:]
    elif rest.count(":") == 1:
        host, _, port = rest.partition(":")
    else:
        host, port = rest, ""
    if not host:
        raise ResolveError("no host given")
    return host, _port(port) if port else default_port


def _port(text: str) -> int:
    if not (text.isascii() and text.isdecimal()):
        raise PortError(f'port "{text}" is not a number')
    if len(text) > 5 or not 0 < int(text) < 65_536:
        raise PortError(f'strconv.ParseUint: parsing "{text}": value out of range')
    return int(text)


async def resolve_target(text: str, default_port: int, within: float) -> Sequence[Address]:
    """All addresses of a join target, without duplicates and in the resolver's order.

    Raises ResolveError. Results are not cached, because the addresses of a name may change.
    """
    host, port = parse_target(text, default_port)
    with contextlib.suppress(ValueError):  # an IP address needs no lookup
        return [Address.parse(host, port)]
    try:
        with trio.fail_after(within):
            results = await trio.socket.getaddrinfo(host, port, type=socket.SOCK_STREAM)
    except trio.TooSlowError as error:
        raise ResolveError(f"lookup {host}: i/o timeout") from error
    except (OSError, ValueError) as error:
        # Invalid names raise ValueError, for example if they contain a NUL byte.
        reason = error.strerror if isinstance(error, OSError) and error.strerror else str(error)
        raise ResolveError(f"lookup {host}: {reason.lower()}") from error
    return list(dict.fromkeys(Address.parse(str(entry[4][0]).partition("%")[0], port) for entry in results))


async def resolve_targets(
    targets: Sequence[str], default_port: int, within: float
) -> Sequence[Sequence[Address] | ResolveError]:
    """Resolve all join targets concurrently. Returns either a list of addresses or an error for each target."""
    results: list[Sequence[Address] | ResolveError] = [() for _ in targets]

    async def resolve(index: int, target: str) -> None:
        try:
            results[index] = await resolve_target(target, default_port, within)
        except ResolveError as error:
            results[index] = error

    async with trio.open_nursery() as nursery:
        for index, target in enumerate(targets):
            nursery.start_soon(resolve, index, target)
    return results
