"""Builds and validates a `Config`.

Its sources, in rising order: the defaults, `--dev`, files in the order given, environment variables, options.
"""

import socket
from collections.abc import Collection, Mapping, Sequence
from ipaddress import ip_address
from pathlib import Path
from typing import Any, Final

from moot.agent.config.files import config_files
from moot.agent.config.keys import ADDRESS_LISTS, SECRET_KEYS, get_value, set_value
from moot.agent.config.protections import is_missing
from moot.agent.config.settings import NOMAD_DEFAULTS, NOMAD_TAGS, Config
from moot.agent.config.sources import Sources
from moot.agent.config.templates import expand_templates
from moot.common.credentials import UNSUPPORTED, may_hold_credentials, redacted
from moot.common.errors import ConfigError
from moot.gossip.serf.members import encode_tags
from moot.gossip.serf.pools import check_own_tags
from moot.http.app import configured_headers

DEV: Final = {
    "log_level": "debug",
    "server": {"enabled": True, "bootstrap_expect": 1},
    "client": {"enabled": True},
    "telemetry": {"prometheus_metrics": True},
}
"""The settings of `--dev`."""


def load(
    paths: Sequence[Path] = (),
    options: Mapping[str, object] | None = None,
    *,
    dev: bool = False,
    environment: Mapping[str, str] | None = None,
    ignored: Collection[str] = (),
) -> Config:
    """Load the configuration. Keys in `options` are command-line flags or dotted configuration keys.

    The dotted keys in `ignored` have no effect in files. Raises ConfigError, whose message names the source, the key
    and the allowed values.
    """
    files = [file for path in paths for file in config_files(path)]
    sources = Sources()
    if dev:
        sources.add("--dev", DEV)
    for file in files:
        sources.add_file(file)
    for key in ignored:
        sources.discard(key)
    sources.add_environment(environment or {})
    sources.add_options(options or {})
    for key in SECRET_KEYS:
        # Commands read MOOT_TOKEN too, so an agent often inherits it by accident.
        sources.choose_secret(key, prefer_file=key == "moot.token" and key not in (options or {}))
    if "name" not in sources.values:
        sources.add("the host name", {"name": socket.gethostname()})

    given = sources.values
    config = Config(dev=dev, files=files, notices=sources.notices)
    config.address_hosts = [host for hosts in sources.hosts.values() for host in hosts]
    defaults = NOMAD_DEFAULTS if given.get("moot.pool", "nomad") == "nomad" else {}
    for key, value in (defaults | given).items():
        set_value(config, key, value)
    if "server.enabled" not in given:
        config.server.enabled = not config.client.enabled
    _check_protections(config, sources)
    if sources.unknown:
        config.notices.append(f"ignored settings: {', '.join(sorted(sources.unknown))}")
    _remove_credentials(config)
    _expand_address_lists(config)
    _validate(config)
    if "bind_addr" not in given:
        _bind_all_interfaces(config)
    return config


def read_files(paths: Sequence[Path]) -> dict[str, Any]:
    """The parsed values that files and directories set, by dotted key, without any defaults. Raises ConfigError."""
    sources = Sources()
    for path in paths:
        for file in config_files(path):
            sources.add_file(file)
    return sources.values


def _check_protections(config: Config, sources: Sources) -> None:
    """Raises ConfigError unless the agent gets each protection that its sources ask for."""
    for key, error in sources.wanted.items():
        if is_missing(config, key):
            raise ConfigError(error)
    if config.moot.token and sources.kept_on.pop("acl.enabled", None):  # the token replaces the ACLs
        config.acl.enabled = False
    if config.acl.enabled:
        advice = "set an access token instead: moot.token_file or MOOT_TOKEN"
        raise ConfigError(f"{sources.source_of('acl.enabled')}: acl.enabled is not supported; {advice}")
    config.tls.ignored_overrides = list(sources.kept_on.values())
    config.notices += config.tls.ignored_overrides


def _validate(config: Config) -> None:
    """Check the merged configuration, and drop client mode where it is unsupported. Raises ConfigError."""
    moot = config.moot
    config.client.enabled = config.client.enabled and config.in_nomad_pool
    if not (config.server.enabled or config.client.enabled):
        raise ConfigError(
            "Must specify either server, client or dev mode for the agent. Set server.enabled = true, or"
            " client.enabled = true in a nomad pool"
        )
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
        addresses = [redacted(address) for address in get_value(config, key)]
        unsupported = [address for address in addresses if may_hold_credentials(address)]
        if unsupported:
            config.notices.append(f"{key}: {UNSUPPORTED}: {', '.join(unsupported)}")
        if key != "server.start_join":  # the agent must still exit if it can join none of these
            addresses = [address for address in addresses if address not in unsupported]
        set_value(config, key, addresses)


def _expand_address_lists(config: Config) -> None:
    """Replace the address templates in all lists of addresses. Raises ConfigError."""
    for key in ADDRESS_LISTS:
        try:
            set_value(config, key, [expand_templates(address) for address in get_value(config, key)])
        except ValueError as error:
            raise ConfigError(f"{key}: {error}") from None


def _bind_all_interfaces(config: Config) -> None:
    """Make gossip and RPC listen on all interfaces by default, as in Nomad, if a non-loopback IP is advertised."""
    advertised = config.advertised("serf") or config.advertised("rpc")
    if advertised and not advertised.is_loopback:
        everywhere = ip_address("::" if len(advertised.plain.ip) == 16 else "0.0.0.0")
        config.addresses.serf = config.addresses.serf or everywhere
        config.addresses.rpc = config.addresses.rpc or everywhere
