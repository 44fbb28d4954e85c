"""The settings of an agent as typed structs. `files.load` reads them."""

from base64 import b64decode
from collections.abc import Iterator
from dataclasses import replace
from operator import attrgetter
from pathlib import Path
from typing import Annotated, Final, Literal, TypeAlias, get_origin

import msgspec
from msgspec import Meta, Struct, field
from msgspec.structs import FieldInfo

from moot.agent.config.values import (
    Count,
    Directory,
    Duration,
    Endpoint,
    Factor,
    GossipKey,
    HandlerSpec,
    HostPattern,
    Interval,
    Ip,
    Ips,
    Levels,
    Name,
    Port,
    Secret,
)
from moot.gossip.config import PACKET_SIZE, PROFILES, SerfConfig, SwimConfig
from moot.gossip.record import Address
from moot.gossip.serf.pools import NOMAD_LABEL, PoolKind
from moot.http.agent import ApiSettings

Service: TypeAlias = Literal["http", "rpc", "serf"]
Profile: TypeAlias = Literal["lan", "wan", "local"]
Conflict: TypeAlias = Literal["off", "warn", "exit"]
CrashEvidence: TypeAlias = Literal["off", "suspect", "fail"]
NOMAD_TAGS: Final = frozenset(
    {"role", "region", "dc", "vsn", "mvn", "build", "port", "id", "rpc_addr", "raft_vsn", "bootstrap", "expect"}
)
"""Reserved tags, which the agent sets automatically in a nomad pool."""


# Only fields with a description can be set in configuration files.


class Ports(Struct):
    http: Annotated[Port, "port of the HTTP API; 0 picks a free port"] = 4646
    rpc: Annotated[Port, "port for RPC between agents; 0 picks a free port"] = 4647
    serf: Annotated[Port, "gossip port, UDP and TCP; 0 picks a free port"] = 4648


class AddressesBlock(Struct):
    http: Annotated[Ips, "addresses the HTTP API listens on; overrides bind_addr"] = Ips()
    rpc: Annotated[Ip, "address RPC listens on; overrides bind_addr"] = Ip()
    serf: Annotated[Ip, "address gossip listens on; overrides bind_addr"] = Ip()


class Advertise(Struct):
    http: Annotated[Endpoint, "HTTP address to advertise to other machines"] = Endpoint()
    rpc: Annotated[Endpoint, "RPC address to advertise to other agents"] = Endpoint()
    serf: Annotated[Endpoint, "gossip address to advertise to other agents"] = Endpoint()


class ServerBlock(Struct):
    enabled: Annotated[bool, "run as a server (a pool member); off by default if client.enabled is set"] = True
    bootstrap_expect: Annotated[int, Meta(ge=0, le=255), "expected number of servers; published as a tag"] = 0
    encrypt: Annotated[GossipKey, "gossip encryption key; use MOOT_ENCRYPT to hide it from `ps`"] = GossipKey()
    start_join: Annotated[list[str], "addresses to join at startup; the agent exits if all of them fail"] = []
    retry_join: Annotated[list[str], "addresses to join whenever the agent has no live peer"] = []
    retry_max: Annotated[Count, "exit after this many failed retries; 0 means no limit"] = 0
    retry_interval: Annotated[Interval, "maximum delay between retries"] = Interval("30s")
    rejoin_after_leave: Annotated[bool, "rejoin from the snapshot even after a leave"] = False


class ClientBlock(Struct):
    enabled: Annotated[bool, "run as a client, which keeps a list of servers"] = False
    servers: Annotated[list[str], "HOST or HOST:PORT of servers; the default port is 4647"] = []
    retry_join: Annotated[list[str], "same as client.servers"] = []


class Acl(Struct):
    enabled: Annotated[bool, "not supported and must be false; use `moot.token` instead"] = False


class Tls(Struct):
    http: Annotated[bool, "use TLS for the HTTP API"] = False
    rpc: Annotated[bool, "use TLS for RPC"] = False
    ca_file: Annotated[str, "PEM file with the CA certificates"] = ""
    cert_file: Annotated[str, "PEM file with the agent's certificate"] = ""
    key_file: Annotated[str, "PEM file with the agent's private key"] = ""
    verify_https_client: Annotated[bool, "require a certificate from clients of the HTTP API"] = False
    verify_server_hostname: Annotated[bool, "accept only servers with a certificate for their region"] = False
    rpc_upgrade_mode: Annotated[bool, "also accept RPC connections without TLS"] = False
    tls_min_version: Annotated[Literal["tls12", "tls13"], "minimum TLS version"] = "tls12"


class LimitsBlock(Struct):
    http_max_conns_per_client: Annotated[Count, "maximum HTTP connections per IP address; 0 means no limit"] = 100
    https_handshake_timeout: Annotated[Duration, "TLS handshake timeout; 0s means no limit"] = Duration("5s")
    rpc_max_conns_per_client: Annotated[Count, "maximum RPC connections per IP address; 0 means no limit"] = 100
    rpc_handshake_timeout: Annotated[Duration, "RPC handshake timeout; 0s means no limit"] = Duration("5s")


class Telemetry(Struct):
    prometheus_metrics: Annotated[bool, "serve metrics for Prometheus"] = False


class Timing(Struct, omit_defaults=True):
    """Protocol timing. Each key defaults to the profile's value."""

    probe_interval: Annotated[Interval | None, "time between probes"] = None
    probe_timeout: Annotated[Interval | None, "time to wait for a probe's ack"] = None
    gossip_interval: Annotated[Interval | None, "time between gossip rounds"] = None
    push_pull_interval: Annotated[Interval | None, "time between full state syncs (push/pulls)"] = None
    suspicion_mult: Annotated[Factor | None, "multiplier for the suspicion timeout"] = None
    retransmit_mult: Annotated[Factor | None, "multiplier for the number of retransmissions"] = None


class Moot(Struct):
    pool: Annotated[PoolKind, "pool type: nomad uses Nomad's names and tags; serf lets serf agents join"] = "nomad"
    profile: Annotated[Profile, "timing preset; wan in nomad pools and lan in serf pools, unless set"] = "lan"
    label: Annotated[str, Meta(max_length=255), "label that all messages must have; serf pools default to none"] = ""
    label_verify_incoming: Annotated[bool, "set to false while changing the pool's label"] = True
    tags: Annotated[dict[str, str], "tags of this member"] = {}
    http_hosts: Annotated[list[HostPattern], "additional host names that the HTTP API accepts in requests"] = []
    token: Annotated[Secret, "access token for HTTP and RPC; without one, access is open"] = Secret()
    token_file: Annotated[str, "file containing the access token"] = ""
    encrypt_file: Annotated[str, "file containing the gossip key"] = ""
    encrypt_verify_incoming: Annotated[bool, "set to false to also accept unencrypted packets"] = True
    encrypt_verify_outgoing: Annotated[bool, "set to false to send unencrypted packets"] = True
    keyring_file: Annotated[str, "the pool's keyring file; defaults to a file in data_dir"] = ""
    snapshot: Annotated[str, "file of known members; defaults to a file in data_dir"] = ""
    replay: Annotated[bool, "deliver the pool's past user events on the first join"] = False
    conflict: Annotated[Conflict, "action on a name conflict; serf pools default to exit"] = "exit"
    packet_size: Annotated[
        int, Meta(ge=512, le=16_384), "maximum UDP payload of gossip in bytes: the path's MTU minus 48"
    ] = PACKET_SIZE
    compress: Annotated[bool, "compress gossip and push/pulls, for slow links; costs CPU time"] = False
    crash_evidence: Annotated[CrashEvidence, "how to treat a member whose ports are closed"] = "fail"
    reclaim_after: Annotated[
        Duration, "time until a failed member's name may move to a new address without a check; 0s: never"
    ] = Duration("0")
    reconnect_timeout: Annotated[Interval, "how long to keep failed members; serf pools default to 24h"] = Interval(
        "24h"
    )
    tombstone_timeout: Annotated[Interval, "how long members stay listed after leaving"] = Interval("24h")
    ipc_addr: Annotated[Endpoint, "where to serve Serf's client RPC; the default port is 7373"] = Endpoint()
    ipc_auth: Annotated[Secret, "authentication key for Serf's client RPC"] = Secret()
    ipc_auth_file: Annotated[str, "file containing the key for Serf's client RPC"] = ""
    event_handlers: Annotated[list[HandlerSpec], "SCRIPT to run on all events, or FILTER=SCRIPT"] = []
    handler_timeout: Annotated[Duration, "time limit for each script; 0s means no limit"] = Duration("1m")
    timing: Timing = field(default_factory=Timing)


class Config(Struct, kw_only=True):
    """All settings of an agent. Fields without a description cannot be set in files."""

    name: Annotated[Name, "name of the node; the default is the host name"] = Name()
    region: Annotated[Name, "region; nomad pools append it to the member's name"] = Name("global")
    datacenter: Annotated[Name, "datacenter"] = Name("dc1")
    data_dir: Annotated[Directory, "directory in whose subfolder `moot` the agent keeps its files"] = Directory()
    bind_addr: Annotated[Ip, "IP address to listen on"] = Ip("127.0.0.1")
    log_level: Annotated[Levels, "log level, optionally per module, as in info,serf=debug"] = Levels("info")
    log_json: Annotated[bool, "write the log as JSON objects"] = False
    leave_on_interrupt: Annotated[bool, "leave the pool on SIGINT"] = False
    leave_on_terminate: Annotated[bool, "leave the pool on SIGTERM"] = False
    http_api_response_headers: Annotated[dict[str, str], "headers to add to every API response"] = {}
    ports: Ports = field(default_factory=Ports)
    addresses: AddressesBlock = field(default_factory=AddressesBlock)
    advertise: Advertise = field(default_factory=Advertise)
    server: ServerBlock = field(default_factory=ServerBlock)
    client: ClientBlock = field(default_factory=ClientBlock)
    acl: Acl = field(default_factory=Acl)
    tls: Tls = field(default_factory=Tls)
    limits: LimitsBlock = field(default_factory=LimitsBlock)
    telemetry: Telemetry = field(default_factory=Telemetry)
    moot: Moot = field(default_factory=Moot)
    dev: bool = False
    files: list[str] = []
    """The configuration files that were read."""
    notices: list[str] = []
    """Warnings about unknown keys and other ignored settings."""

    @property
    def in_nomad_pool(self) -> bool:
        return self.moot.pool == "nomad"

    @property
    def gossip_name(self) -> str:
        """The member's name: NODE.REGION in nomad pools."""
        return f"{self.name}.{self.region}" if self.in_nomad_pool else self.name

    @property
    def roles(self) -> str:
        return " and ".join(role for role in ("server", "client") if getattr(self, role).enabled)

    @property
    def serves_rpc(self) -> bool:
        return self.server.enabled and self.in_nomad_pool

    @property
    def state_dir(self) -> Path | None:
        """The folder for the agent's files. It is below `data_dir`, which may belong to Nomad or Consul."""
        return Path(self.data_dir) / "moot" if self.data_dir else None

    @property
    def gossip_keys(self) -> tuple[bytes, ...]:
        return (b64decode(self.server.encrypt),) if self.server.encrypt else ()

    @property
    def api(self) -> ApiSettings:
        return ApiSettings(token=self.moot.token, prometheus_metrics=self.telemetry.prometheus_metrics)

    def listen_hosts(self, service: Service) -> list[str]:
        """The IP addresses a service listens on, with their zones. Only HTTP can have more than one."""
        hosts: list[str] = (getattr(self.addresses, service) or self.bind_addr).split()
        wildcards = [host for host in hosts if Address.parse(host, 0).is_wildcard]
        return wildcards[:1] or hosts  # a wildcard includes all other addresses

    def listen(self, service: Service) -> list[Address]:
        """The addresses a service listens on, with their port."""
        return [Address.parse(host, getattr(self.ports, service)) for host in self.listen_hosts(service)]

    def advertised(self, service: Service) -> Address | None:
        """The configured advertise address of a service. As in Nomad, 0.0.0.0 counts as not set."""
        given: Endpoint = getattr(self.advertise, service)
        address = given.address(getattr(self.ports, service)) if given else None
        return address if address and not address.is_wildcard else None

    def protocol(self) -> tuple[SwimConfig, SerfConfig]:
        """Build the SWIM and Serf configurations. Raises ConfigError."""
        moot = self.moot
        swim = replace(
            PROFILES[moot.profile],
            packet_size_max=moot.packet_size,
            crash_evidence=moot.crash_evidence,
            dead_node_reclaim_time=moot.reclaim_after,
            **{name: value for name, value in msgspec.structs.asdict(moot.timing).items() if value is not None},
        )
        serf = SerfConfig(
            conflict=moot.conflict,
            replay=moot.replay,
            reconnect_timeout=moot.reconnect_timeout,
            tombstone_timeout=moot.tombstone_timeout,
            reap_interval=min(15.0, max(1.0, min(moot.reconnect_timeout, moot.tombstone_timeout) / 10)),
        )
        return swim, serf

    def reload(self, fresh: "Config") -> list[str]:
        """Copy the reloadable settings from `fresh`. Returns the changed keys that need a restart."""
        changed = [key for key in KEYS if attrgetter(key)(self) != attrgetter(key)(fresh)]
        for key in changed:
            if key.startswith(RELOADABLE):
                self.set(key, attrgetter(key)(fresh))
        self.files = fresh.files
        return [key for key in changed if not key.startswith(RELOADABLE)]

    def set(self, key: str, value: object) -> None:
        """Set a key without validating the value."""
        block, _, name = key.rpartition(".")
        setattr(attrgetter(block)(self) if block else self, name, value)


def _keys(block: type[Struct], prefix: str = "") -> Iterator[tuple[str, FieldInfo]]:
    for info in msgspec.structs.fields(block):
        if isinstance(info.type, type) and issubclass(info.type, Struct):
            yield from _keys(info.type, f"{prefix}{info.name}.")
        elif get_origin(info.type) is Annotated:
            yield prefix + info.name, info


KEYS: Final = dict(_keys(Config))
"""Maps each dotted key to its type, default and description."""
VARIABLES: Final = {f"MOOT_{key.removeprefix('moot.').replace('.', '_').upper()}": key for key in KEYS} | {
    "MOOT_ENCRYPT": "server.encrypt"
}
"""Maps environment variables to keys."""
SECRET_KEYS: Final = ("server.encrypt", "moot.token", "moot.ipc_auth")
ADDRESS_LISTS: Final = ("server.start_join", "server.retry_join", "client.servers", "client.retry_join")
OPTIONS: Final = {
    "--node": "name",
    "--region": "region",
    "--dc": "datacenter",
    "--data-dir": "data_dir",
    "--bind": "bind_addr",
    "--advertise": "advertise.serf",
    "--serf-port": "ports.serf",
    "--http-addr": "addresses.http",
    "--http-port": "ports.http",
    "--rpc-port": "ports.rpc",
    "--server": "server.enabled",
    "--client": "client.enabled",
    "--servers": "client.servers",
    "--join": "server.start_join",
    "--retry-join": "server.retry_join",
    "--retry-interval": "server.retry_interval",
    "--retry-max": "server.retry_max",
    "--rejoin": "server.rejoin_after_leave",
    "--bootstrap-expect": "server.bootstrap_expect",
    "--encrypt": "server.encrypt",
    "--log-level": "log_level",
    "--log-json": "log_json",
    "--leave-on-interrupt": "leave_on_interrupt",
    "--leave-on-terminate": "leave_on_terminate",
    "--pool": "moot.pool",
    "--profile": "moot.profile",
    "--label": "moot.label",
    "--tag": "moot.tags",
    "--keyring-file": "moot.keyring_file",
    "--snapshot": "moot.snapshot",
    "--replay": "moot.replay",
    "--conflict": "moot.conflict",
    "--crash-evidence": "moot.crash_evidence",
    "--reclaim-after": "moot.reclaim_after",
    "--ipc-addr": "moot.ipc_addr",
    "--ipc-auth": "moot.ipc_auth",
    "--event-handler": "moot.event_handlers",
    "--handler-timeout": "moot.handler_timeout",
}
"""Maps the options of `moot agent` to keys."""
RELOADABLE: Final = (
    *("log_level", "http_api_response_headers", "tls.", "telemetry.", "limits.http"),
    *("moot.tags", "moot.http_hosts", "moot.token", "moot.event_handlers"),
)
"""Prefixes of the keys that can change while the agent runs."""
POOL_KEYS: Final = (
    *("server.encrypt", "server.rejoin_after_leave", "server.start_join", "server.retry_join"),
    *("moot.tags", "moot.label", "moot.ipc_addr", "moot.snapshot", "moot.keyring_file", "moot.event_handlers"),
    "moot.replay",
)
"""Settings that have no effect without the server role."""
DEV: Final = {
    "log_level": "debug",
    "server": {"enabled": True, "bootstrap_expect": 1},
    "client": {"enabled": True},
    "telemetry": {"prometheus_metrics": True},
}
NOMAD: Final = {"profile": "wan", "conflict": "warn", "reconnect_timeout": "72h", "label": NOMAD_LABEL}
"""Defaults of the `moot` block in nomad pools."""


def warnings(config: Config) -> list[str]:
    """Settings that are valid but probably a mistake, as messages for the log."""
    moot, server, client = config.moot, config.server, config.client
    http = next((address.host for address in config.listen("http") if not address.is_loopback), "")
    checks: list[tuple[object, str]] = [
        (
            http and not (moot.token or (config.tls.http and config.tls.verify_https_client)),
            f"the HTTP API on {http} has no access control; set an access token (moot.token_file or MOOT_TOKEN), or"
            " listen on loopback with --http-addr 127.0.0.1",
        ),
        (
            not (server.enabled or client.servers or client.retry_join),
            "this client has no servers; pass --servers, or set a list with PUT /v1/agent/servers",
        ),
        (client.servers and not client.enabled, "client.servers has no effect without client.enabled"),
    ]
    if not server.enabled:
        ignored = ", ".join(key for key in POOL_KEYS if _is_customized(config, key))
        checks.append((ignored, f"a client-only agent ignores these pool settings: {ignored}"))
    else:
        (gossip,) = config.listen("serf")
        checks += [
            (
                gossip.is_loopback and not config.advertised("serf"),
                f"only this machine can reach the pool address {gossip.host}; to allow others, use --bind or"
                " --advertise",
            ),
            (
                not (gossip.is_loopback or server.encrypt),
                f"gossip on {gossip.host} is not encrypted, so any host that can reach it can join; create a key with"
                " `moot keygen`, and give it to all agents with MOOT_ENCRYPT or moot.encrypt_file",
            ),
            (
                not moot.encrypt_verify_incoming,
                "moot.encrypt_verify_incoming is false: the agent accepts plaintext, and keys cannot be changed;"
                " remove the setting once all agents use encryption (docs/security.md)",
            ),
            (
                not moot.label_verify_incoming,
                "moot.label_verify_incoming is false: the agent accepts packets from other pools; remove the setting"
                " once all agents have the label (docs/security.md)",
            ),
            (
                moot.ipc_addr and not (moot.ipc_auth or moot.ipc_addr.address(0).is_loopback),
                f"the client RPC on {moot.ipc_addr} has no access control; set a key with MOOT_IPC_AUTH or"
                " moot.ipc_auth_file, or listen on loopback",
            ),
            (
                server.rejoin_after_leave and not (config.data_dir or moot.snapshot),
                "server.rejoin_after_leave has no effect without --data-dir or --snapshot",
            ),
        ]
    return [*config.notices, *(text for applies, text in checks if applies)]


def _is_customized(config: Config, key: str) -> bool:
    """Whether a key has a value other than a nomad pool's default. Works for keys that are otherwise empty."""
    value = attrgetter(key)(config)
    return bool(value) and value != NOMAD.get(key.removeprefix("moot."))
