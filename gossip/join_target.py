"""Parses join targets in the form `[name/]host[:port]`. Commands use this module too, so it must not import trio."""

from moot.common.credentials import UNSUPPORTED, may_hold_credentials
from moot.common.text import split_host_port
from moot.gossip.join_failure import FailureKind


class ResolveError(ValueError):
    """A join target cannot be resolved. The message gives the cause, but not the target."""

    kind = FailureKind.INVALID_TARGET


class PortError(ResolveError):
    """A join target has an invalid port."""


def parse_target(text: str, default_port: int) -> tuple[str, int]:
    """Parse a join target into host and port. An IPv6 address without a port needs no brackets.

    A `name/` prefix is ignored. Raises ResolveError.
    """
    if may_hold_credentials(text):
        raise ResolveError(UNSUPPORTED)
    name, slash, rest = text.rpartition("/")
    if slash and not name:
        raise ResolveError("empty node name provided")
    try:
        host, port = split_host_port(rest)
    except ValueError as error:
        raise ResolveError(str(error)) from None
    if not host:
        raise ResolveError("no host given")
    return host, _port(port) if port else default_port


def _port(text: str) -> int:
    if not (text.isascii() and text.isdecimal()):
        raise PortError(f'port "{text}" is not a number')
    if len(text) > 5 or not 0 < int(text) < 65_536:
        raise PortError(f'strconv.ParseUint: parsing "{text}": value out of range')
    return int(text)
