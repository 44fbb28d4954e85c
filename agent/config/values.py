"""Types of the values in a configuration.

Each constructor takes the configured string. If it raises ValueError without a message, the user sees "must be"
followed by the class docstring.
"""

import contextlib
import ipaddress
import re
import socket
from typing import Annotated, Self, TypeAlias

from msgspec import Meta, inspect

from moot.agent.config.templates import expand_templates
from moot.agent.event_handlers import parse_handler
from moot.agent.keyring import decode_key
from moot.agent.logs import LEVELS, MODULES
from moot.gossip.durations import go_duration, parse_duration
from moot.gossip.net.targets import host_of
from moot.gossip.record import Address
from moot.http.hosts import host_pattern

Port: TypeAlias = Annotated[int, Meta(ge=0, le=65535)]
Factor: TypeAlias = Annotated[int, Meta(ge=1, le=1000)]
Count: TypeAlias = Annotated[int, Meta(ge=0, le=2**31 - 1)]


class Duration(float):
    """a duration such as 30s, 500ms or 1m30s"""

    def __new__(cls, text: str) -> Self:
        try:
            seconds = parse_duration(text)
        except ValueError:
            raise ValueError from None
        return super().__new__(cls, seconds)

    def __str__(self) -> str:
        return go_duration(self)


class Interval(Duration):
    """a duration of at least 10ms"""

    def __new__(cls, text: str) -> Self:
        found = super().__new__(cls, text)
        if found < 0.01:
            raise ValueError
        return found


class Name(str):
    """a printable string without slashes, of at most 128 bytes"""

    def __new__(cls, text: str = "") -> Self:
        if not text.isprintable() or "/" in text or len(text.encode()) > 128:
            raise ValueError
        return super().__new__(cls, text)


class Directory(str):
    """an absolute path"""

    def __new__(cls, text: str = "") -> Self:
        if text and not text.startswith("/"):
            raise ValueError(f"data-dir must be given as an absolute path: got {text}")
        return super().__new__(cls, text)


class Ip(str):
    """an IP address, or a resolvable host name"""

    def __new__(cls, text: str = "") -> Self:
        return super().__new__(cls, text and _resolve(expand_templates(text)))


class Ips(str):
    """IP addresses separated by spaces"""

    def __new__(cls, text: str = "") -> Self:
        return super().__new__(cls, " ".join(map(_resolve, expand_templates(text).split())))


class Endpoint(str):
    """an IP address or a host name, with or without :PORT"""

    def __new__(cls, text: str = "") -> Self:
        host, port = cls._split(expand_templates(text))
        if port and not (host and port.isascii() and port.isdigit() and int(port) < 65536):
            raise ValueError
        ip = host and _resolve(host)
        if not port:
            return super().__new__(cls, ip)
        return super().__new__(cls, f"[{ip}]:{int(port)}" if ":" in ip else f"{ip}:{int(port)}")

    @staticmethod
    def _split(text: str) -> tuple[str, str]:
        host, _, port = text.rpartition(":") if text.count(":") == 1 or "]:" in text else (text, "", "")
        return host.strip("[]"), port

    @property
    def host(self) -> str:
        """The IP address, with its zone if it has one."""
        return self._split(self)[0]

    def address(self, port: int) -> Address:
        """Convert to an Address, using `port` as the default port."""
        host, given = self._split(self)
        return Address.parse(host, int(given or port))


class Levels(str):
    """a log level"""

    def __new__(cls, text: str) -> Self:
        found = super().__new__(cls, text.lower().replace(" ", ""))
        for level in (found.general, *found.modules.values()):
            if level not in LEVELS:
                raise ValueError(
                    f"Invalid log level: {level.upper()}. Valid log levels are: {', '.join(LEVELS).upper()}"
                )
        if unknown := found.modules.keys() - MODULES:
            raise ValueError(f"{min(unknown)} is not a log module; choose from: {', '.join(sorted(MODULES))}")
        return found

    @property
    def general(self) -> str:
        """The level for modules that have no override."""
        return ",".join(part for part in self.split(",") if "=" not in part) or "info"

    @property
    def modules(self) -> dict[str, str]:
        return dict(part.split("=", 1) for part in self.split(",") if "=" in part)


class Secret(str):
    """a string without spaces"""

    def __new__(cls, text: str = "") -> Self:
        if not re.fullmatch("[!-~]*", text):  # tokens are sent as a header
            raise ValueError
        return super().__new__(cls, text)

    def __repr__(self) -> str:
        return "<secret>" if self else "''"


class GossipKey(Secret):
    """a key in base64, of 16, 24 or 32 bytes; `moot keygen` prints one"""

    def __new__(cls, text: str = "") -> Self:
        if text:
            decode_key(text)
        return super().__new__(cls, text)


class HandlerSpec(str):
    """SCRIPT or FILTER=SCRIPT"""

    def __new__(cls, text: str) -> Self:
        parse_handler(text)
        return super().__new__(cls, text)


class HostPattern(str):
    """a host name such as nomad.example, *.example for its subdomains, or *"""

    def __new__(cls, text: str) -> Self:
        return super().__new__(cls, host_pattern(text))


def _resolve(host: str) -> str:
    """An IP address as it is, or the first address of a host name, preferring IPv4. Raises ValueError."""
    with contextlib.suppress(ValueError):
        return str(ipaddress.ip_address(host.strip("[]")))
    try:
        results = socket.getaddrinfo(host, 0, type=socket.SOCK_STREAM)
    except OSError as error:
        raise ValueError(f"must be an IP address or a resolvable host name: {host}: {error.strerror}") from None
    return host_of(min(results, key=lambda result: result[0] != socket.AF_INET)[4])


def allowed(kind: inspect.Type) -> str:
    """Describe the allowed values of a type."""
    match kind:
        case inspect.CustomType(cls):
            return str(cls.__doc__)
        case inspect.BoolType():
            return "true or false"
        case inspect.IntType(ge=least, le=most):
            return f"a number from {least} to {most}"
        case inspect.LiteralType(values):
            return f"{', '.join(map(str, values[:-1]))} or {values[-1]}"
        case inspect.ListType():
            return "a list of strings"
        case inspect.DictType():
            return "a block that maps names to strings"
        case inspect.UnionType(types):
            return allowed(types[0])
        case inspect.StrType(max_length=int(length)):
            return f"a string of at most {length} characters"
    return "a string"
