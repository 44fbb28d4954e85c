"""Describes an agent for /v1/agent/self, /v1/moot/agent and the startup banner.

`nomad_config` follows the sample response in Nomad's documentation, except that `Version` is an object, as in
Nomad itself. As in that sample, some durations are nanoseconds and others are strings. Features that moot lacks
appear as disabled. Secrets are never included.
"""

import os
import platform
import time
from collections import Counter
from dataclasses import fields
from typing import TYPE_CHECKING, Final

from moot import __version__
from moot.agent.config import Config
from moot.agent.go_formats import runtime
from moot.gossip.counters import Counters
from moot.gossip.durations import go_duration

if TYPE_CHECKING:
    from moot.agent.agent import Agent

SECOND: Final = 1_000_000_000
"""One second in nanoseconds."""
VERSION: Final = {
    "BuildDate": "0001-01-01T00:00:00Z",  # Go's zero time, for an unknown date
    "Revision": "",
    "Version": __version__,
    "VersionMetadata": "",
    "VersionPrerelease": "",
}
CIRCONUS: Final = (
    *("APIApp", "APIToken", "APIURL", "BrokerID", "BrokerSelectTag", "CheckDisplayName"),
    *("CheckForceMetricActivation", "CheckID", "CheckInstanceID", "CheckSearchTag", "CheckSubmissionURL"),
    *("CheckTags", "SubmissionInterval"),
)
CONSUL: Final = {
    **dict.fromkeys(("Addr", "Auth", "CAFile", "CertFile", "KeyFile", "Token"), ""),
    **dict.fromkeys(("AutoAdvertise", "ClientAutoJoin", "ServerAutoJoin"), True),
    **dict.fromkeys(("ChecksUseAdvertise", "EnableSSL", "VerifySSL"), False),
    "ClientServiceName": "nomad-client",
    "ServerServiceName": "nomad",
    "Timeout": 5 * SECOND,
}
VAULT: Final = {
    **dict.fromkeys(("Role", "TLSCaFile", "TLSCaPath", "TLSCertFile", "TLSKeyFile", "TLSServerName"), ""),
    **dict.fromkeys(("TaskTokenTTL", "Token"), ""),
    **dict.fromkeys(("Enabled", "TLSSkipVerify")),
    "Addr": "https://vault.service.consul:8200",
    "AllowUnauthenticated": True,
    "ConnectionRetryIntv": 30 * SECOND,
}


def nomad_config(agent: "Agent") -> dict[str, object]:
    """The `config` object of /v1/agent/self."""
    settings, member = agent.settings, agent.member
    (rpc,), (serf,) = settings.listen("rpc"), settings.listen("serf")
    return {
        "Addresses": {
            "HTTP": " ".join(address.host for address in settings.listen("http")),
            "RPC": rpc.host,
            "Serf": serf.host,
        },
        "AdvertiseAddrs": {
            "HTTP": str(agent.http_address),
            "RPC": str(agent.rpc_address),
            "Serf": str(member.node.address if member else settings.advertised("serf") or ""),
        },
        "BindAddr": str(settings.bind_addr),
        "Client": _client(settings),
        "Consul": CONSUL,
        "DataDir": str(settings.data_dir or ""),
        "Datacenter": settings.datacenter,
        "DevMode": settings.dev,
        "DisableAnonymousSignature": True,
        "DisableUpdateCheck": False,
        "EnableDebug": settings.dev,
        "EnableSyslog": False,
        "Files": [str(file) for file in settings.files] or None,
        "HTTPAPIResponseHeaders": settings.http_api_response_headers,
        "LeaveOnInt": settings.leave_on_interrupt,
        "LeaveOnTerm": settings.leave_on_terminate,
        "LogLevel": settings.log_level.general.upper(),
        "NodeName": settings.name,
        "Ports": {
            "HTTP": agent.http[0].port,
            "RPC": rpc.port or agent.rpc_address.port,
            "Serf": member.node.bind_address.port if member else serf.port,
        },
        "Region": settings.region,
        "Server": _server(settings),
        "SyslogFacility": "LOCAL0",
        "TLSConfig": {
            "CAFile": str(settings.tls.ca_file or ""),
            "CertFile": str(settings.tls.cert_file or ""),
            "EnableHTTP": settings.tls.http,
            "EnableRPC": settings.tls.rpc,
            "KeyFile": str(settings.tls.key_file or ""),
            "VerifyServerHostname": settings.tls.verify_server_hostname,
        },
        "Telemetry": {
            **{f"Circonus{key}": "" for key in CIRCONUS},
            **dict.fromkeys(("DataDogAddr", "StatsdAddr", "StatsiteAddr"), ""),
            **dict.fromkeys(
                ("DisableHostname", "PublishAllocationMetrics", "PublishNodeMetrics", "UseNodeName"), False
            ),
            "CollectionInterval": "1s",
        },
        "Vault": VAULT,
        "Version": VERSION,
    }


def _client(settings: Config) -> dict[str, object]:
    disk_usage = (99, 99) if settings.dev else (80, 70)
    return {
        **dict.fromkeys(("AllocDir", "NetworkInterface", "NodeClass", "StateDir"), ""),
        "ChrootEnv": {},
        "Meta": {},
        "Options": {},
        "ClientMaxPort": 14512,
        "ClientMinPort": 14000,
        "Enabled": settings.client.enabled,
        "GCDiskUsageThreshold": disk_usage[0],
        "GCInodeUsageThreshold": disk_usage[1],
        "GCInterval": (600 if settings.dev else 60) * SECOND,
        "MaxKillTimeout": "30s",
        "NetworkSpeed": 0,
        "Reserved": {
            **dict.fromkeys(("CPU", "DiskMB", "IOPS", "MemoryMB"), 0),
            "ParsedReservedPorts": None,
            "ReservedPorts": "",
        },
        "Servers": list(settings.client.servers) or None,
    }


def _server(settings: Config) -> dict[str, object]:
    return {
        **dict.fromkeys(("DataDir", "EvalGCThreshold", "HeartbeatGrace"), ""),
        **dict.fromkeys(("JobGCThreshold", "NodeGCThreshold"), ""),
        "BootstrapExpect": settings.server.bootstrap_expect,
        "Enabled": settings.server.enabled,
        "EnabledSchedulers": None,
        "NumSchedulers": 0,
        "ProtocolVersion": 0,
        "RejoinAfterLeave": settings.server.rejoin_after_leave,
        "RetryInterval": go_duration(settings.server.retry_interval),
        "RetryJoin": settings.server.retry_join,
        "RetryMaxAttempts": settings.server.retry_max,
        "StartJoin": settings.server.start_join,
    }


def startup_banner(agent: "Agent") -> dict[str, str]:
    """The rows of the table that the agent prints at startup."""
    settings, member = agent.settings, agent.member
    facts: dict[str, object] = {
        "Name": agent.identity.gossip_name,
        "Version": __version__,
        "Region (DC)": f"{settings.region} ({settings.datacenter})",
        "Role": settings.roles,
        "HTTP": ", ".join(map(str, agent.http)),
        "RPC": agent.rpc_server and f"{agent.rpc_server.address}, advertised as {agent.rpc_address}",
        "Servers": ", ".join(settings.client.servers),
    }
    if member is not None:
        node, encrypted = member.node, "encrypted" if member.node.encrypted else "not encrypted"
        facts |= {
            "Gossip": f"{node.bind_address}, advertised as {node.address}",
            "Pool": f"{settings.moot.pool}, {settings.moot.profile} profile, {encrypted}",
            "Client RPC": member.ipc_address,
            "Keyring": node.settings.keyring_file,
            "Snapshot": node.settings.snapshot,
        }
    return {title: str(value) for title, value in facts.items() if value}


def statistics(agent: "Agent") -> dict[str, dict[str, str]]:
    """The `stats` object of /v1/agent/self. `runtime.version` is the Python version."""
    client = {} if agent.client is None else {"client": agent.client.stats()}
    process = {**runtime(), "kernel.name": platform.system().lower(), "version": platform.python_version()}
    serf = {} if agent.member is None else {"serf": agent.node.stats()}
    return {**serf, **client, "runtime": process}


def summary(agent: "Agent") -> dict[str, object]:
    """The part of /v1/moot/agent that comes from the settings and the node."""
    node = agent.member.node if agent.member else None
    lost = agent.member.address_watch.lost() if agent.member else None
    return {
        "counters": flatten_counters(node.counters) if node else {},
        "encrypted": node is not None and node.encrypted,
        "gossip_address": str(node.address) if node else "",
        "http_addresses": list(map(str, agent.http)),
        "join_errors": agent.member.joining.errors if agent.member else {},
        "label": agent.settings.moot.label,
        "lost_address": lost.host if lost else "",
        "pid": os.getpid(),
        "profile": agent.settings.moot.profile,
        "uptime": round(time.monotonic() - agent.started_at, 3),
        "version": __version__,
    }


def flatten_counters(counters: Counters) -> dict[str, int]:
    """All counters by name. A counter with several kinds appears as its total, plus one `name.kind` per kind."""
    found: dict[str, int] = {}
    for field in fields(counters):
        value = getattr(counters, field.name)
        if isinstance(value, Counter):
            found[field.name] = value.total()
            found |= {f"{field.name}.{kind}": number for kind, number in value.items()}
        elif isinstance(value, int):
            found[field.name] = value
    return found
