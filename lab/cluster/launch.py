"""The addresses, settings and command lines of a cluster's agents."""

import contextlib
import itertools
import json
import shutil
import socket
from base64 import b64decode
from collections.abc import Sequence
from pathlib import Path
from typing import Any, Final

from moot.gossip.errors import ConfigError
from moot.gossip.net.disk.files import replace_file, save_keys
from moot.lab.cluster.directory import IP_PREFIXES
from moot.lab.cluster.model import ClusterAgent, ClusterConfig, Kind
from moot.lab.model.selectors import CLONE

LOCAL_TIMING: Final = {"retransmit_mult": 4, "push_pull_interval": "5s"}
"""With memberlist's local profile, a member gossips an update to only two others. One member in five misses it, and
waits up to 15 s for the next push/pull. These settings send more messages, which is cheap on one machine."""
RETRY_INTERVAL: Final = "1s"
SERF_CONFIG: Final = "serf.json"
NETWORKS: Final = [f"{prefix}{number}" for prefix in IP_PREFIXES for number in range(250)]
PORTS: Final = ((4646, 4647, 4648), (24646, 24647, 24648))
"""Ports for HTTP, RPC and gossip. The second set is a fallback if a port in the first is taken."""
ATTACKER_HOST: Final = 253
"""The last octet of the IP address that `flood` sends from."""
CLAIM_HOST: Final = 254
"""A cluster reserves its /24 network by binding a socket to the address with this last octet."""


def snapshot_path(directory: Path, agent: ClusterAgent) -> Path:
    return directory / f"{agent.name}.snapshot"


def keyring_path(directory: Path, agent: ClusterAgent) -> Path:
    return directory / f"{agent.name}.keyring"


def write_keyring(directory: Path, agent: ClusterAgent, config: ClusterConfig) -> None:
    """Give an agent the pool's keys, unless it has a keyring from an earlier start."""
    path = keyring_path(directory, agent)
    if config.keys and agent.kind != "client" and not path.exists():
        save_keys(path, [b64decode(key) for key in config.keys])


def write_serf_config(directory: Path, token: str) -> None:
    """Give real serf agents the cluster's token in a private file, because `ps` would show an option."""
    replace_file(directory / SERF_CONFIG, json.dumps({"rpc_auth": token}).encode())


def agent_settings(
    directory: Path, agent: ClusterAgent, config: ClusterConfig, join: Sequence[str], token: str
) -> dict[str, Any]:
    """The configuration of a moot agent. `join` lists the peers of a member, or the servers of a client."""
    ports = {"ports.http": agent.http_port, "ports.rpc": agent.rpc_port, "ports.serf": agent.gossip_port}
    common = {"name": agent.name.partition(CLONE)[0], "bind_addr": agent.host, "moot.token": token, **ports}
    if agent.kind == "client":
        return common | {"server.enabled": False, "client.enabled": True, "client.servers": list(join)}
    timing = config.timing if config.timing is not None else LOCAL_TIMING if config.profile == "local" else {}
    settings = {
        "server.enabled": True,
        "client.enabled": config.pool == "nomad",  # so that /v1/agent/servers responds
        "server.retry_join": list(join),
        "moot.pool": config.pool,
        "moot.profile": config.profile,
        "moot.label": agent.label,
        "moot.tags": config.tags,
        "moot.snapshot": str(snapshot_path(directory, agent)),
    }
    if config.keys:
        settings |= {"server.encrypt": config.keys[0], "moot.keyring_file": str(keyring_path(directory, agent))}
    return common | settings | {f"moot.timing.{key}": value for key, value in timing.items()}


def serf_command(directory: Path, agent: ClusterAgent, config: ClusterConfig, join: Sequence[str]) -> list[str]:
    """The command line of a real serf agent, which advertises the address of its proxy. Raises ConfigError."""
    options = {
        "node": agent.name.partition(CLONE)[0],
        "bind": f"{agent.host}:{agent.http_port}",  # serf has no HTTP API, so this port is free
        "advertise": agent.gossip,
        "rpc-addr": agent.rpc,
        "profile": config.profile,
        "snapshot": snapshot_path(directory, agent),
        "retry-interval": RETRY_INTERVAL,
    }
    if config.keys:
        options |= {"keyring-file": keyring_path(directory, agent), "config-file": directory / SERF_CONFIG}
    repeated = [("retry-join", address) for address in join] + [("tag", "=".join(tag)) for tag in config.tags.items()]
    return [serf_program(), "agent", *(f"-{name}={value}" for name, value in [*options.items(), *repeated])]


def serf_program() -> str:
    """The path of the real `serf`. Raises ConfigError if it is not installed."""
    path = shutil.which("serf")
    if path is None:
        raise ConfigError("`serf` is not installed; on Debian, install the serf package")
    return path


class AddressAllocator:
    """Reserves an unused 127.x.y.0/24 network, and gives each agent an address in it. Raises ConfigError."""

    def __init__(self) -> None:
        network, self._ports, self._claim = _claim_network()
        self._hosts = (f"{network}.{number}" for number in range(1, ATTACKER_HOST))
        self.attacker = f"{network}.{ATTACKER_HOST}"

    def next(self, name: str, member: str, kind: Kind, label: str) -> ClusterAgent:
        """Create an agent with the next free address. Raises ConfigError."""
        for host in self._hosts:
            if all(is_free(host, port) for port in self._ports):
                return ClusterAgent(name, member, kind, host, *self._ports, label)
        raise ConfigError("this cluster has no free address left")


def _claim_network() -> tuple[str, tuple[int, int, int], socket.socket]:
    """Return an unused network, its free ports, and the socket that reserves it. Raises ConfigError."""
    for ports, network in itertools.product(PORTS, NETWORKS):
        claim = socket.socket()
        with contextlib.suppress(OSError):
            claim.bind((f"{network}.{CLAIM_HOST}", ports[-1]))
            if all(is_free(f"{network}.1", port) for port in ports):
                return network, ports, claim
        claim.close()
    raise ConfigError("no free addresses in 127.0.0.0/8")


def is_free(host: str, port: int) -> bool:
    """Whether a port can be bound for both UDP and TCP."""
    for kind in (socket.SOCK_STREAM, socket.SOCK_DGRAM):
        with socket.socket(socket.AF_INET, kind) as probe:
            if kind == socket.SOCK_STREAM:
                probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            try:
                probe.bind((host, port))
            except OSError:
                return False
    return True
