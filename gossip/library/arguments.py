"""Checks the arguments that a program passes, and turns them into a node's settings.

Each function raises TypeError for a wrong type, and ConfigError for an invalid value. Errors name the argument.
"""

import os
from collections.abc import Collection, Mapping, Sequence
from ipaddress import ip_address
from pathlib import Path
from typing import Final

from moot.common.credentials import redacted
from moot.common.errors import ConfigError
from moot.common.lab_host import LAB_HOST_VARIABLE
from moot.common.text import join_host_port
from moot.gossip.address import Address, plain_host
from moot.gossip.config import PROFILES
from moot.gossip.join_target import ResolveError, parse_target
from moot.gossip.serf.members import encode_tags
from moot.gossip.serf.pools import MINIMAL_SERVER_TAGS, PoolKind, check_own_tags
from moot.gossip.wire.keyring import decode_key
from moot.gossip.wire.limits import KEY_SIZES, KEYS_MAX

DEFAULT_PORTS: Final = {"serf": 7946, "nomad": 4648}
"""The default gossip port of each kind of pool."""
NAME_BYTES_MAX: Final = 128
"""Serf's limit for the name of a member."""


def check_type(argument: str, value: object, *kinds: type) -> None:
    if not isinstance(value, kinds):
        expected = " or ".join(kind.__name__ for kind in kinds)
        raise TypeError(f"{argument} must be {expected}, not {type(value).__name__}")


def check_list(argument: str, values: object, *kinds: type) -> None:
    if isinstance(values, str | bytes) or not isinstance(values, Collection):
        raise TypeError(f"{argument} must be a list of {kinds[0].__name__}, not {type(values).__name__}")
    for value in values:
        check_type(f"each entry of {argument}", value, *kinds)


def check_choices(pool: str, profile: str) -> None:
    for argument, value, choices in (("pool", pool, DEFAULT_PORTS), ("profile", profile, PROFILES)):
        if value not in choices:
            raise ConfigError(f"{argument} must be {' or '.join(map(repr, choices))}, not {value!r}")


def check_name(name: str) -> None:
    check_type("name", name, str)
    if not name.isprintable() or "/" in name or not 0 < len(name.encode()) <= NAME_BYTES_MAX:
        raise ConfigError(f"name must be 1 to {NAME_BYTES_MAX} bytes of printable text without slashes, not {name!r}")


def read_tags(tags: Mapping[str, str] | None) -> dict[str, str]:
    """A copy of the tags; empty for None."""
    if tags is None:
        return {}
    check_type("tags", tags, Mapping)
    for tag, value in tags.items():
        check_type("each key of tags", tag, str)
        check_type(f"tags[{tag!r}]", value, str)
    return dict(tags)


def own_tags(tags: Mapping[str, str] | None, pool: PoolKind) -> dict[str, str]:
    """The tags to announce: the program's, and those that the kind of pool requires."""
    announced = read_tags(tags)
    if pool == "nomad":
        for tag, value in MINIMAL_SERVER_TAGS.items():
            if announced.setdefault(tag, value) != value:
                raise ConfigError(f"tags: the member itself sets the tag {tag} in a nomad pool; use another name")
    check_own_tags(pool, announced)
    encode_tags(announced)  # checks their size
    return announced


def read_names(names: Collection[str] | None) -> tuple[str, ...] | None:
    """A copy of the names, or None."""
    if names is None:
        return None
    check_list("names", names, str)
    return tuple(names)


def read_payload(payload: bytes | str) -> bytes:
    check_type("payload", payload, bytes, str)
    return payload.encode() if isinstance(payload, str) else payload


def read_keys(keys: Sequence[str | bytes]) -> list[bytes]:
    """The raw keys. Errors never contain a key."""
    check_list("keys", keys, str, bytes)
    try:
        raw = [decode_key(key.strip()) if isinstance(key, str) else key for key in keys]
    except ValueError as error:
        raise ConfigError(f"keys: {error}") from None
    if any(len(key) not in KEY_SIZES for key in raw):
        raise ConfigError("keys: a raw key must have 16, 24 or 32 bytes; pass a key in base64 as str")
    if len(raw) > KEYS_MAX:
        raise ConfigError(f"keys must have at most {KEYS_MAX} entries")
    return raw


def read_snapshot(snapshot: str | os.PathLike[str] | None) -> Path | None:
    if snapshot is None:
        return None
    check_type("snapshot", snapshot, str, os.PathLike)
    path = Path(snapshot).absolute()  # the program may change its directory later
    if path.is_dir() or not path.parent.is_dir():
        raise ConfigError(f"snapshot must be a file in an existing directory, not {str(path)!r}")
    return path


def read_targets(argument: str, addresses: Sequence[str], pool: PoolKind) -> list[str]:
    """The addresses to join, each as `host:port`."""
    check_list(argument, addresses, str)
    parsed = (_parse_address(argument, address, DEFAULT_PORTS[pool]) for address in addresses)
    return [join_host_port(host, port) for host, port in parsed]


def read_advertise(advertise: str | None) -> tuple[str, int] | None:
    """The host and port to advertise. Port 0 stands for the bound port."""
    if advertise is None:
        return None
    check_type("advertise", advertise, str)
    host, port = _parse_address("advertise", advertise, 0)
    try:
        is_usable = not Address.parse(host, 0).is_wildcard
    except ValueError:
        is_usable = False
    if not is_usable:
        raise ConfigError(f"advertise must be an IP address that other members can reach, not {host!r}")
    return host, port


def bind_host(bind: str | None, advertise: tuple[str, int] | None, targets: Sequence[str]) -> str:
    """The IP address to listen on. By default, a member whose pool is on loopback addresses stays on loopback."""
    if bind is not None:
        check_type("bind", bind, str)
        try:
            ip_address(bind)
        except ValueError:
            raise ConfigError(f"bind must be an IP address without a port, not {redacted(bind)!r}") from None
        return bind
    if advertise is not None:
        return advertise[0] if _is_loopback(advertise[0]) else "0.0.0.0"
    if _is_loopback(lab_host := os.environ.get(LAB_HOST_VARIABLE, "")):  # so it can never expose a member
        return lab_host
    hosts = [plain_host(parse_target(target, 0)[0]) for target in targets]
    if not hosts or not all(map(_is_loopback, hosts)):
        return "0.0.0.0"
    return "::1" if all(":" in host for host in hosts) else "127.0.0.1"


def _parse_address(argument: str, address: str, default_port: int) -> tuple[str, int]:
    try:
        return parse_target(address, default_port)
    except ResolveError as error:
        raise ConfigError(f"{argument}: {redacted(address)!r}: {error}") from None


def _is_loopback(host: str) -> bool:
    """Names are not looked up, because a seed's own name often resolves to a loopback address on that seed."""
    try:
        return Address.parse(host, 0).is_loopback
    except ValueError:
        return host.lower().rstrip(".").rpartition(".")[2] == "localhost"
