"""Opens listening sockets, and adds zones to link-local addresses. Gossip, HTTP and both RPCs share this module."""

import errno
import socket
from contextlib import suppress
from typing import Any, Final

from moot.gossip.address import Address

ZONES_MAX: Final = 1024


def bind_socket(host: str, port: int, kind: socket.SocketKind) -> socket.socket:
    """Open a non-blocking UDP or TCP socket on an IP address, which may have a zone. Raises OSError.

    As in Go, both 0.0.0.0 and :: stand for all addresses of both IP families, or of IPv4 on a host without IPv6.
    """
    address = Address.parse(host, port)
    zone = host.partition("%")[2]
    if address.needs_zone and not zone:
        raise OSError(errno.EINVAL, f"a link-local address needs its interface, as in {host}%eth0")
    if not address.is_wildcard:
        if ":" not in address.host:
            return _bind(socket.AF_INET, kind, (address.host, port))
        return _bind(socket.AF_INET6, kind, (address.host, port, 0, interface_index(zone) if zone else 0))
    try:
        return _bind(socket.AF_INET6, kind, ("::", port))
    except OSError as error:
        if error.errno not in (errno.EAFNOSUPPORT, errno.EPROTONOSUPPORT, errno.EADDRNOTAVAIL):
            raise
    return _bind(socket.AF_INET, kind, ("0.0.0.0", port))


def listen_socket(host: str, port: int, backlog: int = socket.SOMAXCONN) -> socket.socket:
    """Open a listening TCP socket, as `bind_socket` does. Raises OSError."""
    sock = bind_socket(host, port, socket.SOCK_STREAM)
    try:
        sock.listen(backlog)
    except OSError:
        sock.close()
        raise
    return sock


def _bind(family: socket.AddressFamily, kind: socket.SocketKind, sockaddr: tuple[Any, ...]) -> socket.socket:
    sock = socket.socket(family, kind)
    try:
        sock.setblocking(False)
        if kind == socket.SOCK_STREAM:
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        if family == socket.AF_INET6:
            sock.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 0)
        sock.bind(sockaddr)
    except OSError:
        sock.close()
        raise
    return sock


def interface_index(zone: str) -> int:
    """The index of the interface with this name or number. Raises OSError if there is none."""
    try:
        return socket.if_nametoindex(socket.if_indextoname(int(zone)) if zone.isdecimal() else zone)
    except OSError, OverflowError, ValueError:
        raise OSError(errno.ENODEV, f"this host has no interface {zone}") from None


class Zones:
    """The zones (interfaces) of link-local IPv6 addresses, such as `eth0` in `fe80::1%eth0`.

    A zone has a meaning only on its own host, so members announce their addresses without one. We remember the zones
    that the user has given, and assume the first one for all other link-local addresses.
    """

    def __init__(self, *hosts: str) -> None:
        self._zones: dict[bytes, str] = {}
        for host in hosts:
            self.remember(host)

    def remember(self, host: str) -> None:
        """Remember the zone of an IP address, if it has one."""
        ip, _, zone = host.partition("%")
        if zone and len(self._zones) < ZONES_MAX:
            with suppress(ValueError):  # the caller reports invalid addresses
                self._zones[Address.parse(ip, 0).ip] = zone

    def scope_id(self, address: Address) -> int:
        """The index of the interface that leads to an address; 0 if it needs none, or if that is unknown."""
        if self._zones and address.needs_zone:
            zone = self._zones.get(address.ip) or next(iter(self._zones.values()))
            with suppress(OSError):  # the interface is gone, so the kernel will report that there is no route
                return interface_index(zone)
        return 0

    def host(self, address: Address) -> str:
        """An IP address as text, with its zone if it needs one."""
        scope_id = self.scope_id(address)
        return f"{address.host}%{scope_id}" if scope_id else address.host
