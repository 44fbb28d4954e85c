"""Basic types that the other modules share."""

import ipaddress
from collections.abc import Callable
from dataclasses import dataclass, field, fields
from functools import cache
from operator import attrgetter
from typing import Literal, NamedTuple, NewType, TypeAlias, TypeVar, dataclass_transform, overload

T = TypeVar("T")

MAPPED_IPV4 = bytes(10) + b"\xff\xff"
"""Prefix of an IPv4 address in its 16-byte form."""

Transport: TypeAlias = Literal["packet", "stream"]
Ticket = NewType("Ticket", int)
"""Identifies a command or a stream until its end is reported. Unique within one core."""


@overload
def frozen(cls: type[T], /) -> type[T]: ...


@overload
def frozen(*, kw_only: bool) -> Callable[[type[T]], type[T]]: ...


@dataclass_transform(frozen_default=True, field_specifiers=(field,))
def frozen(cls: type[T] | None = None, /, *, kw_only: bool = False) -> type[T] | Callable[[type[T]], type[T]]:
    """A hashable dataclass with slots, which is frozen for the type checker only.

    Creating an instance of a really frozen dataclass takes three times as long (302 ns instead of 93 ns), and some
    are created for each packet. Do not change instances: the simulator shares them between nodes. All classes share
    their `__repr__`, `__eq__` and `__hash__`, since generating these per class took a quarter of an agent's start.
    """

    def decorate(cls: type[T]) -> type[T]:
        for name, method in (("__repr__", _repr), ("__eq__", _eq), ("__hash__", _hash)):
            if name not in cls.__dict__:
                setattr(cls, name, method)
        return dataclass(slots=True, repr=False, eq=False, kw_only=kw_only)(cls)

    return decorate if cls is None else decorate(cls)


def _repr(self: object) -> str:
    cls: type = type(self)
    pairs = (f"{spec.name}={getattr(self, spec.name)!r}" for spec in fields(cls) if spec.repr)
    return f"{cls.__qualname__}({', '.join(pairs)})"


def _eq(self: object, other: object) -> object:
    cls: type = type(self)
    if type(other) is not type(self):
        return NotImplemented
    values = _values_getter(cls)
    return values(self) == values(other)


def _hash(self: object) -> int:
    cls: type = type(self)
    return hash(_values_getter(cls)(self))


@cache
def _values_getter(cls: type) -> Callable[[object], object]:
    """A function that returns the field values of an instance of this dataclass."""
    names = [spec.name for spec in fields(cls)]
    return attrgetter(*names) if names else lambda _: ()


class Address(NamedTuple):
    """Where a member listens: the IP address in network byte order, **exactly as received**, and the port.

    `ip` has 4 or 16 bytes. An IPv4 address may arrive in the 16-byte form and is then gossiped in that form.
    memberlist compares the bytes, so a normalised address would look like a name conflict.
    """

    ip: bytes
    port: int

    @classmethod
    def parse(cls, host: str, port: int) -> "Address":
        """Create an address from an IP literal. Raises ValueError if `host` is not one."""
        return cls(ipaddress.ip_address(host).packed, port)

    @property
    def host(self) -> str:
        """The IP address as text, in dotted form also for a mapped IPv4 address. Empty if `ip` is invalid."""
        if len(self.ip) == 4:
            return ".".join(map(str, self.ip))
        if len(self.ip) != 16:
            return ""
        parsed = ipaddress.IPv6Address(self.ip)
        return str(parsed.ipv4_mapped or parsed)

    @property
    def plain(self) -> "Address":
        """The same address with an IPv4 address in 4 bytes, as the kernel reports it."""
        if len(self.ip) == 16 and self.ip.startswith(MAPPED_IPV4):
            return Address(self.ip[len(MAPPED_IPV4) :], self.port)
        return self

    def __str__(self) -> str:
        host = self.host
        return f"[{host}]:{self.port}" if ":" in host else f"{host}:{self.port}"
