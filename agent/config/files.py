"""Merges files, environment variables and options into one `Config`.

Later sources win: the defaults, `--dev`, files in the order given, environment variables, options. Lists and maps
from several sources are combined.
"""

import functools
import json
import socket
import stat
from collections.abc import Callable, Iterable, Mapping, Sequence
from operator import attrgetter
from pathlib import Path
from typing import Any, Final, TypeAlias, get_args, get_origin

import msgspec
from msgspec.inspect import type_info

from moot.agent.config import ADDRESS_LISTS, DEV, KEYS, NOMAD, NOMAD_TAGS, OPTIONS, SECRET_KEYS, VARIABLES, Config
from moot.agent.config.templates import expand_templates
from moot.agent.config.values import Directory, Ip, Ips, Name, allowed
from moot.gossip.credentials import UNSUPPORTED, may_hold_credentials, redacted, split_addresses
from moot.gossip.errors import ConfigError
from moot.gossip.net.disk.files import open_regular
from moot.gossip.serf.members import encode_tags
from moot.gossip.serf.pools import check_own_tags
from moot.http.app import configured_headers

Tree: TypeAlias = dict[str, Any]
"""Parsed configuration as nested dicts."""
BYTES_MAX: Final = 64 * 1024
"""Maximum size of a configuration file."""
SUFFIXES: Final = (".hcl", ".json", ".toml")
"""Only files with these suffixes are read from a directory."""


def load(
    paths: Sequence[Path] = (),
    options: Mapping[str, object] | None = None,
    *,
    dev: bool = False,
    environment: Mapping[str, str] | None = None,
) -> Config:
    """Load the configuration. Keys in `options` are command-line flags or dotted configuration keys.

    Raises ConfigError, whose message names the source, the key and the allowed values.
    """
    unknown: list[str] = []
    tree: Tree = {}

    def add(source: str, given: Tree) -> None:
        nonlocal tree
        known = _drop_unknown(given, unknown)
        if typo := next((key for key in unknown if key.startswith("moot.")), ""):  # Nomad has no such block
            raise ConfigError(f"{source}: unknown setting {typo}")
        _convert(known, f"{source}: ")  # validate each source separately, so that errors can name it
        tree = _merge(tree, known)

    if dev:
        add("--dev", DEV)
    files = [file for path in paths for file in config_files(path)]
    for file in files:
        add(str(file), _read_tree(file))
    for name, text in (environment or {}).items():
        if name in VARIABLES and text:
            add(name, _nested(VARIABLES[name], _from_text(VARIABLES[name], text)))
        elif name.startswith("MOOT_") and (hint := _hint(name, VARIABLES)):
            unknown.append(name + hint)
    for name, value in (options or {}).items():
        add(name if name in OPTIONS else "options", _nested(OPTIONS.get(name, name), value))
    for key in SECRET_KEYS:
        block, _, name = key.partition(".")
        path = tree.get("moot", {}).get(f"{name}_file")
        if path and name not in tree.get(block, {}):
            add(path, _nested(key, _read_secret(f"moot.{name}_file", path)))
    is_nomad = tree.get("moot", {}).get("pool", "nomad") == "nomad"
    defaults = {"name": socket.gethostname(), "moot": NOMAD if is_nomad else {}}
    config = _convert(_merge(defaults, tree))
    for key in KEYS:
        value = attrgetter(key)(config)
        if isinstance(value, Name | Directory | Ip | Ips):  # only plain strings can be encoded as JSON
            config.set(key, str(value))
        elif isinstance(value, list):
            config.set(key, [str(item) for item in value])
    config.dev, config.files = dev, [str(file) for file in files]
    if "enabled" not in tree.get("server", {}):
        config.server.enabled = not config.client.enabled
    if unknown:
        config.notices.append(f"ignored settings: {', '.join(sorted(unknown))}")
    _remove_credentials(config)
    _expand_address_lists(config)
    _validate(config)
    if "bind_addr" not in tree:
        _bind_all_interfaces(config)
    return config


def _validate(config: Config) -> None:
    """Check the merged configuration, and drop client mode where it is unsupported. Raises ConfigError."""
    moot = config.moot
    config.client.enabled = config.client.enabled and config.in_nomad_pool
    if not (config.server.enabled or config.client.enabled):
        raise ConfigError(
            "Must specify either server, client or dev mode for the agent. Set server.enabled = true, or"
            " client.enabled = true in a nomad pool"
        )
    if config.acl.enabled:
        raise ConfigError("acl.enabled is not supported; set an access token instead: moot.token_file or MOOT_TOKEN")
    if config.in_nomad_pool and (taken := NOMAD_TAGS & moot.tags.keys()):
        raise ConfigError(f"moot.tags: agents in nomad pools set the tag {min(taken)} themselves; use another name")
    if moot.encrypt_verify_incoming and not moot.encrypt_verify_outgoing:
        raise ConfigError("moot.encrypt_verify_outgoing can be false only if moot.encrypt_verify_incoming is false")
    check_own_tags(moot.pool, moot.tags)
    encode_tags(moot.tags)
    configured_headers(config.http_api_response_headers)
    config.protocol()


def _remove_credentials(config: Config) -> None:
    """Remove cloud lookups and addresses with passwords from all lists of addresses, and warn about them."""
    for key in ADDRESS_LISTS:
        addresses = [redacted(address) for address in attrgetter(key)(config)]
        unsupported = [address for address in addresses if may_hold_credentials(address)]
        if unsupported:
            config.notices.append(f"{key}: {UNSUPPORTED}: {', '.join(unsupported)}")
        if key != "server.start_join":  # the agent must still exit if it can join none of these
            addresses = [address for address in addresses if address not in unsupported]
        config.set(key, addresses)


def _expand_address_lists(config: Config) -> None:
    """Replace the address templates in all lists of addresses. Raises ConfigError."""
    for key in ADDRESS_LISTS:
        try:
            config.set(key, [expand_templates(address) for address in attrgetter(key)(config)])
        except ValueError as error:
            raise ConfigError(f"{key}: {error}") from None


def _bind_all_interfaces(config: Config) -> None:
    """Make gossip and RPC listen on all interfaces by default, as in Nomad, if a non-loopback IP is advertised."""
    advertised = config.advertised("serf") or config.advertised("rpc")
    if advertised and not advertised.is_loopback:
        everywhere = Ip("::" if len(advertised.ip) == 16 else "0.0.0.0")
        config.addresses.serf = config.addresses.serf or everywhere
        config.addresses.rpc = config.addresses.rpc or everywhere


def _merge(earlier: Tree, later: Tree) -> Tree:
    merged = dict(earlier)
    for name, value in later.items():
        current = merged.get(name)
        if isinstance(current, dict) and isinstance(value, dict):
            merged[name] = _merge(current, value)
        else:
            merged[name] = current + value if isinstance(current, list) and isinstance(value, list) else value
    return merged


def _nested(key: str, value: object) -> Tree:
    first, dot, rest = key.partition(".")
    return {first: _nested(rest, value) if dot else value}


def _drop_unknown(tree: Tree, unknown: list[str], prefix: str = "") -> Tree:
    """Copy a tree without its empty values and unknown keys. The unknown keys are appended to `unknown`."""
    joins = tree.get("server_join")
    if isinstance(joins, dict):  # the same keys may also appear outside this block
        tree = _merge(joins, {name: value for name, value in tree.items() if name != "server_join"})
    found = {}
    for name, value in tree.items():
        key = prefix + name
        is_block = any(known.startswith(f"{key}.") for known in KEYS)
        if "." in name:
            unknown.append(f"{key} (write blocks instead of dots)")
        elif not (is_block or key in KEYS):
            siblings = {known.removeprefix(prefix).partition(".")[0] for known in KEYS if known.startswith(prefix)}
            misplaced = [known for known in KEYS if known.endswith(f".{key}")]
            unknown.append(key + (f" (did you mean {misplaced[0]}?)" if misplaced else _hint(name, siblings)))
        elif value not in (None, ""):
            found[name] = _drop_unknown(value, unknown, f"{key}.") if is_block and isinstance(value, dict) else value
    return found


def _hint(name: str, known: Iterable[str]) -> str:
    from difflib import get_close_matches

    close = get_close_matches(name, known, n=1, cutoff=0.85)
    return f" (did you mean {close[0]}?)" if close else ""


def _from_text(key: str, text: str) -> object:
    """Parse an environment variable. Lists and maps may be JSON or comma-separated."""
    kind = get_origin(get_args(KEYS[key].type)[0])
    if kind not in (list, dict):
        return text
    parts = [part.strip() for part in text.split(",") if part.strip()]
    try:
        if text.startswith(("[", "{")):
            return json.loads(text)
        if key in ADDRESS_LISTS:
            return split_addresses(text)
        return parts if kind is list else dict(part.split("=", 1) for part in parts)
    except (ValueError, RecursionError):
        return text  # validation will reject it and name the variable


def _convert(tree: Tree, prefix: str = "") -> Config:
    """Convert a tree to a Config. Raises ConfigError naming the key and its allowed values."""
    try:
        if b"\\u0000" in msgspec.json.encode(tree):
            raise ConfigError(f"{prefix}strings must not contain NUL")
        return msgspec.convert(tree, Config, strict=False, dec_hook=_custom)
    except UnicodeEncodeError:
        raise ConfigError(f"{prefix}strings must be UTF-8") from None
    except msgspec.ValidationError as error:
        text, _, path = str(error).rpartition(" - at `$.")
        key = path.partition("[")[0].rstrip("`")
        if not text or error.__cause__ is None:
            text = f"must be {allowed(type_info(KEYS[key].type)) if key in KEYS else 'a block'}"
        raise ConfigError(f"{prefix}{key}: {text}") from None


def _custom(kind: type, value: object) -> object:
    """Convert a value to one of the types in the `values` module."""
    if not isinstance(value, str):
        raise ValueError
    return kind(value)


# ---- files


def config_files(path: Path) -> list[Path]:
    """The path itself if it is a file, or a directory's configuration files sorted by name. Raises ConfigError."""
    try:
        if not stat.S_ISDIR(path.stat().st_mode):
            return [path]
        return sorted(file for file in path.iterdir() if file.suffix in SUFFIXES and file.name[0] not in ".#")
    except (OSError, ValueError) as error:
        raise _unreadable(path, error) from None


def _unreadable(path: Path, error: Exception) -> ConfigError:
    return ConfigError(f"{path}: {(getattr(error, 'strerror', None) or str(error)).lower()}")


def _read_text(path: Path) -> str:
    """Read a UTF-8 file of at most BYTES_MAX bytes. Raises ConfigError."""
    try:
        with open_regular(path) as file:
            content = file.read(BYTES_MAX + 1)
        if len(content) <= BYTES_MAX:
            return content.decode("utf-8-sig")
    except (OSError, ValueError) as error:
        raise _unreadable(path, error) from None
    raise ConfigError(f"{path}: the file must not exceed {BYTES_MAX} bytes")


def _read_secret(key: str, path: str) -> str:
    """Read a secret from a file. Raises ConfigError, whose message names the setting `key`."""
    try:
        secret = _read_text(Path(path)).strip()
    except ConfigError as error:
        raise ConfigError(f"{key}: {error}") from None
    if not secret:  # otherwise the agent would start without protection
        raise ConfigError(f"{key}: {path}: the file is empty")
    return secret


def _read_toml(text: str) -> object:
    import tomllib  # imported on demand to speed up startup

    return tomllib.loads(text)


def _read_tree(path: Path) -> Tree:
    """Parse a file. Its suffix selects the format; the default is HCL. Raises ConfigError."""
    readers: dict[str, Callable[[str], object]] = {".json": json.loads, ".toml": _read_toml}
    read = readers.get(path.suffix, _read_hcl)
    text = _read_text(path)
    try:
        tree = read(text)
        if isinstance(tree, dict):
            return _join_blocks(tree)
    except RecursionError:
        raise ConfigError(f"{path}: the blocks are nested too deeply") from None
    except ValueError as error:
        raise ConfigError(f"{path}: {error}") from None
    raise ConfigError(f"{path}: the file must contain an object")


def _join_blocks(tree: Tree) -> Tree:
    """Merge each list of blocks into one block. Such lists come from HCL, and from JSON converted from HCL."""
    joined = {}
    for name, value in tree.items():
        blocks = value if isinstance(value, list) else [value]
        is_block = bool(blocks) and all(isinstance(block, dict) for block in blocks)
        joined[name] = functools.reduce(_merge, map(_join_blocks, blocks)) if is_block else value
    return joined


def _read_hcl(text: str) -> object:
    """Parse an HCL file. Raises ValueError."""
    from moot.agent.config import hcl  # imported on demand, because loading the parser takes 0.1 s

    tree = hcl.parse(text)
    used = _drop_unknown(_join_blocks(tree), [])  # Nomad substitutes variables in some settings that moot ignores
    hcl.refuse_interpolations(used)
    return tree
