"""Resolves and joins targets in the form `[name/]host[:port]`."""

import socket
from collections.abc import Awaitable, Callable, Collection, Sequence

import trio
from msgspec import Struct

from moot.gossip.address import Address
from moot.gossip.errors import CommandError
from moot.gossip.join_failure import FailureKind, JoinFailure
from moot.gossip.join_target import ResolveError, parse_target
from moot.gossip.net.sockets import Zones, interface_index
from moot.gossip.net.threads import thread_errors_as_os_errors
from moot.gossip.swim.events import JoinDone


class LookupFailed(ResolveError):
    """The host name of a join target has no address."""

    kind = FailureKind.UNRESOLVED


class JoinOutcome(Struct, frozen=True):
    """The result for one address of a join target.

    `target` is the text that the caller passed. `address` is None if the target could not be resolved. `failure` is
    None on success, and a Refusal if the two pools must not merge.
    """

    target: str
    address: Address | None
    failure: JoinFailure | None
    name_conflict: Address | None = None
    """Another address at which the peer lists the local member's name as live."""

    @property
    def ip(self) -> str:
        """The IP address that was tried, or an empty string if the target could not be resolved."""
        return self.address.host if self.address else ""

    @property
    def error(self) -> str | None:
        """The error message in Nomad's format, or None on success."""
        if self.failure is None:
            return None
        if self.address is None:
            return f"Failed to resolve {self.target}: {self.failure.detail}"
        return f"Failed to join {self.ip}: {self.failure.detail}"

    @property
    def full_failure(self) -> JoinFailure | None:
        """The failure with `error` as its detail, for messages that do not otherwise name the target."""
        if self.failure is None:
            return None
        return JoinFailure(self.failure.kind, str(self.error))


async def resolve_target(text: str, default_port: int, within: float, zones: Zones) -> Sequence[Address]:
    """All addresses of a join target in their plain form, without duplicates and in the resolver's order.

    The zone of a link-local address is added to `zones`. Raises ResolveError. Results are not cached, because
    the addresses of a name may change.
    """
    host, port = parse_target(text, default_port)
    hosts = [host] if _is_ip(host) else await _look_up(host, within)
    for ip in hosts:
        if zone := ip.partition("%")[2]:
            try:
                interface_index(zone)
            except OSError as error:
                raise ResolveError(error.strerror) from None
            zones.remember(ip)
    return list(dict.fromkeys(Address.parse(ip, port).plain for ip in hosts))


def _is_ip(host: str) -> bool:
    try:
        Address.parse(host, 0)
    except ValueError:
        return False
    return True


def check_host_name(host: str) -> None:
    """Raise OSError for a name that the C library would read as an IPv4 address. Nomad finds no such host either.

    The library reads `3` as 0.0.0.3, and `127.0.0.010` as 127.0.0.8.
    """
    try:
        socket.inet_aton(host.encode("idna").decode())  # as for a lookup, which turns full-width digits into ASCII
    except OSError, ValueError:
        return
    raise socket.gaierror(socket.EAI_NONAME, "no such host; an address needs four numbers without leading zeros")


async def _look_up(host: str, within: float) -> list[str]:
    """The IPv4 and IPv6 addresses of a host name. Raises ResolveError."""
    try:
        check_host_name(host)
        with trio.fail_after(within), thread_errors_as_os_errors():
            results = await trio.socket.getaddrinfo(host, 0, type=socket.SOCK_STREAM)
    except trio.TooSlowError as error:
        raise LookupFailed(f"lookup {host}: i/o timeout") from error
    except (OSError, ValueError) as error:
        # Invalid names raise ValueError, for example if they contain a NUL byte.
        reason = error.strerror if isinstance(error, OSError) and error.strerror else str(error)
        raise LookupFailed(f"lookup {host}: {reason.lower()}") from error
    return [host_of(entry[4]) for entry in results]


def host_of(sockaddr: tuple[object, ...]) -> str:
    """The IP address in a result of getaddrinfo, with its zone if it has one."""
    ip = str(sockaddr[0]).partition("%")[0]
    scope_id = sockaddr[3] if len(sockaddr) == 4 else 0
    return f"{ip}%{scope_id}" if scope_id else ip


async def join_targets(
    targets: Sequence[str],
    resolve: Callable[[str], Awaitable[Sequence[Address]]],
    join: Callable[[Sequence[Address]], Awaitable[JoinDone]],
    skip: Collection[Address],
) -> list[JoinOutcome]:
    """Join each target as soon as it is resolved, so that a slow name delays no other. Raises CommandError.

    Returns an outcome per address, in order. No address is contacted twice, and those in `skip` count as joined.
    """
    resolved: dict[str, Sequence[Address] | ResolveError] = {}
    causes: dict[Address, JoinFailure | None] = dict.fromkeys(skip)
    name_conflicts: dict[Address, Address] = {}
    failures: list[CommandError] = []

    async def join_group(group: Sequence[str]) -> None:
        fresh: dict[Address, None] = {}
        for target in group:
            try:
                resolved[target] = addresses = await resolve(target)
                fresh |= {address: None for address in addresses if address not in causes}
                causes.update(fresh)
            except ResolveError as error:
                resolved[target] = error
        try:
            done = await join(list(fresh))
        except CommandError as error:  # a nursery would wrap this in an exception group
            failures.append(error)
            nursery.cancel_scope.cancel()
        else:
            causes.update(done.results)
            name_conflicts.update(done.name_conflicts)

    names = [target for target in dict.fromkeys(targets) if _needs_lookup(target)]
    async with trio.open_nursery() as nursery:
        nursery.start_soon(join_group, [target for target in targets if target not in names])
        for name in names:
            nursery.start_soon(join_group, [name])
    if failures:
        raise failures[0]
    outcomes = []
    for target in targets:
        entry = resolved[target]
        if isinstance(entry, ResolveError):
            outcomes.append(JoinOutcome(target, None, JoinFailure(entry.kind, str(entry))))
        else:
            outcomes += [
                JoinOutcome(target, address, causes[address], name_conflicts.get(address)) for address in entry
            ]
    return outcomes


def _needs_lookup(target: str) -> bool:
    try:
        return not _is_ip(parse_target(target, 0)[0])
    except ResolveError:
        return False
