"""The data that a supervisor and its clients exchange about a cluster."""

from typing import Any, Literal

from msgspec import Struct

from moot.gossip.errors import ConfigError, GossipError

AGENTS_MAX = 200
CLIENTS_MAX = 50
Kind = Literal["moot", "serf", "client"]
"""A moot agent, a real serf agent, or a client-only moot agent."""
State = Literal["new", "running", "stopped", "ended"]
Views = dict[str, dict[str, str]]
"""`views[observer][member]` is the member's status as the observer sees it. See `history.Seen` for the values."""


class ClusterError(GossipError):
    """A cluster did not start, has ended, or could not carry out a request."""


class ClusterConfig(Struct, kw_only=True, omit_defaults=True):
    """The settings of a new cluster. Raises ConfigError if they are invalid."""

    size: int
    serf: int = 0
    """How many of the members are real serf agents. They get the highest numbers."""
    clients: int = 0
    """The number of additional client-only agents."""
    name: str = "moot"
    numbered: bool = False
    """If the name is taken, use `NAME-2` and so on."""
    prefix: str = ""
    """Members are named `PREFIX-1`, `PREFIX-2` and so on. The prefix defaults to the cluster's name."""
    profile: Literal["local", "lan", "wan"] = "local"
    pool: Literal["nomad", "serf"] = "nomad"
    keys: list[str] = []
    """Gossip keys in base64, the primary one first. With keys, the agents also require an access token."""
    label: str = ""
    tags: dict[str, str] = {}
    timing: dict[str, Any] | None = None
    """The `moot.timing` block of the configuration; None selects defaults tuned for many agents on one machine."""
    engine: dict[str, Any] = {}
    """Overrides for SwimConfig and SerfConfig fields that the agent configuration does not expose."""
    islands: list[list[str]] = []
    """Groups of agents that start as separate pools. The remaining agents form another pool."""
    labels: dict[str, str] = {}
    """Overrides `label` for individual agents."""
    restart_with: Literal["snapshot", "peers", "both"] = "both"
    """How a restarted agent finds its pool."""
    measure_http: bool = False
    """Record the HTTP response time of each agent every second."""

    def __post_init__(self) -> None:
        if self.size > AGENTS_MAX:
            raise ConfigError(f"a cluster can have at most {AGENTS_MAX} members; use the simulator for larger pools")
        if self.serf and (self.pool != "serf" or self.label or self.labels):
            raise ConfigError("real serf agents need a serf pool without labels (--pool serf)")
        if self.clients and self.pool != "nomad":
            raise ConfigError("only nomad pools have clients")


class ClusterAgent(Struct):
    """An agent and its process."""

    name: str
    member: str
    """The agent's member name, with a region suffix in nomad pools. A clone has the same name as its original."""
    kind: Kind
    host: str
    http_port: int
    rpc_port: int
    gossip_port: int
    label: str = ""
    pid: int = 0
    state: State = "new"

    @property
    def has_ended(self) -> bool:
        return self.state == "ended"

    @property
    def gossip(self) -> str:
        """The advertised address, `ip:port`. For a real serf agent this is the address of its proxy."""
        return f"{self.host}:{self.gossip_port}"

    @property
    def rpc(self) -> str:
        """The address of the agent's RPC port: Nomad's RPC in a nomad pool, or Serf's RPC for a real serf agent."""
        return f"{self.host}:{self.rpc_port}"

    @property
    def http(self) -> str:
        """The address of the agent's HTTP port, `ip:port`."""
        return f"{self.host}:{self.http_port}"

    @property
    def url(self) -> str:
        """The base URL of the agent's HTTP API; empty for a real serf agent, which has none."""
        return "" if self.kind == "serf" else f"http://{self.http}"


class ClusterStatus(Struct, kw_only=True):
    """A snapshot of a cluster's state."""

    name: str
    pool: Literal["nomad", "serf"]
    profile: Literal["local", "lan", "wan"]
    encrypted: bool
    pid: int
    """The process id of the supervisor."""
    directory: str
    """The cluster's directory, which contains an `AGENT.log` for each agent."""
    agents: list[ClusterAgent]
    views: Views
    """The views of all members that are running and not paused."""
    faults: list[str]
    """The active faults, written as operations."""
    age: float
    """Seconds since the cluster started."""
    busy: bool
    """Whether operations are under way in the background."""

    @property
    def members(self) -> list[ClusterAgent]:
        return [agent for agent in self.agents if agent.kind != "client"]


class OperationResult(Struct, kw_only=True):
    """The effect of an operation."""

    did: str
    """The text of the operation."""
    agents: list[str] = []
    """The agents whose processes were affected."""
    faults: list[str] = []
    """All faults that are active now."""
    result: str = ""
    undo: str = ""
    """The operation that reverts this one, if any."""
