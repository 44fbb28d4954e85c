"""The responses of Nomad's endpoints, as moot sends them. `moot.http.client.nomad` has what the client reads."""

from typing import Any

from msgspec import Struct, field

from moot.gossip.serf.members import SerfMember


class MemberInfo(Struct, rename="pascal"):
    """A member as the API lists it. The defaults describe a client-only agent."""

    addr: str | None = None
    delegate_cur: int = 0
    delegate_max: int = 0
    delegate_min: int = 0
    name: str = ""
    port: int = 0
    protocol_cur: int = 0
    protocol_max: int = 0
    protocol_min: int = 0
    status: str = "none"
    tags: dict[str, str] | None = None

    @classmethod
    def of(cls, member: SerfMember) -> MemberInfo:
        protocol_min, protocol_max, protocol_cur, delegate_min, delegate_max, delegate_cur = member.versions
        return cls(
            addr=member.address.host,
            delegate_cur=delegate_cur,
            delegate_max=delegate_max,
            delegate_min=delegate_min,
            name=member.name,
            port=member.address.port,
            protocol_cur=protocol_cur,
            protocol_max=protocol_max,
            protocol_min=protocol_min,
            status=member.status.value,
            tags=dict(member.tags),
        )


class MembersResponse(Struct):
    """The members as one server sees them. The `Status.Members` RPC returns the same."""

    members: list[MemberInfo] = field(name="Members")
    server_dc: str = field(name="ServerDC")
    server_name: str = field(name="ServerName")
    server_region: str = field(name="ServerRegion")


class SelfResponse(Struct, kw_only=True):
    """An agent's configuration in Nomad's format, its entry in the member list, and its statistics by subject."""

    config: dict[str, Any]
    member: MemberInfo
    stats: dict[str, dict[str, str]]


class JoinResponse(Struct, kw_only=True):
    """The number of successful joins. `error` is empty unless all of them failed."""

    num_joined: int
    error: str


class RoleHealth(Struct, kw_only=True):
    """The health of one role. The message is `ok`, or describes the problem."""

    ok: bool
    message: str


class Health(Struct, kw_only=True, omit_defaults=True):
    """The health of each role that was checked."""

    client: RoleHealth | None = None
    server: RoleHealth | None = None


class Gauge(Struct, kw_only=True, rename="pascal"):
    """The current value of a metric."""

    name: str
    labels: dict[str, str]
    value: float


class MetricsResponse(Struct, kw_only=True, rename="pascal"):
    """The metrics. All are gauges, because the agent does not aggregate over time."""

    timestamp: str
    gauges: list[Gauge]
    counters: list[Any] = []
    points: list[Any] = []
    samples: list[Any] = []
