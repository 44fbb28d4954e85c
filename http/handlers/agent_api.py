"""Nomad's agent API: https://developer.hashicorp.com/nomad/api-docs/agent

JSON keys, status codes and error messages match Nomad's. Because moot has no Raft, leaders, peers and regions are
derived from the member list. A region's leader is the live server whose name sorts first; in a nomad pool, only while
a majority of the region's servers are running. The leader has no special duties, and agents with different views may
report different leaders.
"""

import contextlib
import importlib
import re
from collections.abc import Sequence
from functools import cached_property
from typing import Final, NamedTuple, TypeVar

import msgspec
import trio

from moot.common.decoding import decode_json
from moot.gossip.address import Address
from moot.gossip.errors import CommandError
from moot.gossip.net.disk.thread import DiskThread
from moot.gossip.net.per_member import PerMember
from moot.gossip.serf.members import MemberStatus, SerfMember
from moot.gossip.serf.pools import PROGRAMS_REGION, is_nomad_server
from moot.http.agent import ApiAgent, Identity
from moot.http.app import check_token, json_response, read_bool, read_switch, read_values, sent_token
from moot.http.encoding import encode
from moot.http.errors import ServerError
from moot.http.messages import TEXT, HttpError, Request, Response
from moot.http.nomad_schema import Health, JoinResponse, MemberInfo, MembersResponse, RoleHealth, SelfResponse

T = TypeVar("T")

LEADER_TIMEOUT: Final = 5.0
"""How long a request waits for a leader, in seconds."""
NO_PATH: Final = "No path to region"


class RegionServer(NamedTuple):
    """A server in the pool. In a serf pool, every member counts as a server."""

    name: str
    region: str
    rpc_address: str
    status: MemberStatus
    bootstrap: bool


class Regions:
    """Leaders, peers and regions, for the HTTP API and for Nomad's RPC.

    A server answers from its member list, but forwards requests about another region to a server there. A client-only
    agent forwards all requests to its servers. Serf pools and programs have no RPC, so each server answers for them.
    """

    def __init__(self, agent: ApiAgent, leader_timeout: float = LEADER_TIMEOUT) -> None:
        self._agent = agent
        self._leader_timeout = leader_timeout

    @cached_property
    def _servers(self) -> PerMember[RegionServer | None]:
        return PerMember(self._agent.node, lambda member: server_of(member, self._agent.identity))

    async def prepare(self) -> None:
        """Catch up with the member list in small steps, so that the methods that read it are quick."""
        if self._agent.identity.is_server:
            await self._servers.prepare()
        if self._agent.client is not None:
            await self._agent.client.prepare()

    def servers(self) -> list[RegionServer]:
        """The servers in the member list, sorted by name."""
        return [server for server in self._servers.values() if server]

    def alive(self, region: str) -> list[str]:
        """RPC addresses of the live servers of a region."""
        return self._addresses(region, MemberStatus.ALIVE)

    def current_leader(self, region: str) -> str:
        """The RPC address of the region's leader according to the member list, or "" if there is none.

        As with Raft, a nomad pool needs a quorum: more than half of the servers that have not left must be running.
        """
        running = self._addresses(region, MemberStatus.ALIVE, MemberStatus.LEAVING)
        failed = self._addresses(region, MemberStatus.FAILED)
        if self._agent.identity.pool == "nomad" and len(running) <= len(failed):
            return ""
        return next(iter(self.alive(region)), "")

    def _addresses(self, region: str, *statuses: MemberStatus) -> list[str]:
        return [peer.rpc_address for peer in self.servers() if peer.region == region and peer.status in statuses]

    async def leader(self, region: str = "", *, stale: bool = False) -> str:
        """The leader's RPC address. Raises ServerError if none appears in time; stale reads return "" instead."""
        await self.prepare()
        own = self._agent.identity.region
        region = region or own
        if self._must_forward(region):
            return await self.ask("Status.Leader", str, region, stale=stale)
        if region != own and not self.alive(region):
            raise ServerError(NO_PATH)
        deadline = trio.current_time() + self._leader_timeout
        while not (leader := self.current_leader(region)):
            if stale:
                return ""
            if trio.current_time() >= deadline:
                raise ServerError("No cluster leader")
            await trio.sleep(0.1)
            await self.prepare()
        return leader

    async def peers(self, region: str = "", *, stale: bool = False) -> list[str]:
        """RPC addresses of the servers that have not left. Waits for a leader unless `stale` is set."""
        region = region or self._agent.identity.region
        if self._must_forward(region):
            return await self.ask("Status.Peers", list[str], region, stale=stale)
        await self.leader(region, stale=stale)
        return sorted(self._addresses(region, MemberStatus.ALIVE, MemberStatus.LEAVING, MemberStatus.FAILED))

    async def names(self) -> list[str]:
        """The names of all known regions. A client-only agent fetches them from a server."""
        await self.prepare()
        return self.known() if self._agent.identity.is_server else await self.ask("Region.List", list[str])

    def known(self) -> list[str]:
        """The agent's own region, and those with a live server."""
        alive = {server.region for server in self.servers() if server.status is MemberStatus.ALIVE}
        return sorted(alive | {self._agent.identity.region})

    async def ask(self, method: str, kind: type[T], region: str = "", *, stale: bool = False, token: str = "") -> T:
        """Call a server in the region. A client-only agent calls any known server. Raises ServerError."""
        await self.prepare()
        agent = self._agent
        if agent.identity.is_server:
            servers = self.alive(region)
            if not servers:
                raise ServerError(NO_PATH)
        else:
            servers = agent.client.servers if agent.client else []
            if not servers:
                raise ServerError("no servers")
        return await agent.rpc.call_any(servers, method, kind, region=region, stale=stale, token=token)

    def _must_forward(self, region: str) -> bool:
        identity = self._agent.identity
        if not identity.is_server:
            return True
        return identity.pool == "nomad" and region not in (identity.region, PROGRAMS_REGION)


def server_of(member: SerfMember, identity: Identity) -> RegionServer | None:
    """Describe a member as a server. Returns None for a member of a nomad pool that is not a Nomad server."""
    tags = member.tags
    address = member.address
    if identity.pool == "nomad" and not is_nomad_server(tags):
        return None
    port = tags.get("port", "")
    rpc_port = int(port) if re.fullmatch("[+-]?[0-9]+", port) else address.port
    rpc_address = Address(address.ip, rpc_port)
    region = tags.get("region", identity.region)
    return RegionServer(member.name, region, str(rpc_address), member.status, "bootstrap" in tags)


def without_members(identity: Identity) -> MembersResponse:
    """The member list of the server with this identity, for the caller to add the members that it has encoded."""
    return MembersResponse(
        members=[], server_dc=identity.datacenter, server_name=identity.node_name, server_region=identity.region
    )


class AgentApi:
    """The handlers of Nomad's endpoints."""

    def __init__(self, agent: ApiAgent, regions: Regions) -> None:
        self._agent = agent
        self._regions = regions
        self._disk = DiskThread()
        self._version = -1
        self._members: dict[bool, Response] = {}
        """The cached member list for each value of `pretty`."""

    @cached_property
    def _rows(self) -> PerMember[msgspec.Raw]:
        return PerMember(self._agent.node, lambda member: msgspec.Raw(encode(MemberInfo.of(member))))

    async def members(self, request: Request) -> MembersResponse | Response:
        """List the members of all regions, sorted by name."""
        agent = self._agent
        if not agent.identity.is_server:
            return await self._regions.ask("Status.Members", MembersResponse, token=sent_token(request))
        await self._rows.prepare()
        if self._version != agent.node.members_version:
            self._version = agent.node.members_version
            self._members.clear()
        pretty = request.query.flag("pretty")
        if pretty not in self._members:
            # Raw cannot be encoded beside a name that is not UTF-8
            head = decode_json(encode(without_members(agent.identity)))
            self._members[pretty] = json_response({**head, "Members": self._rows.values()}, request)
        return self._members[pretty]

    async def self_(self, request: Request) -> SelfResponse:
        """Show the agent's configuration, member entry and statistics."""
        await self._regions.prepare()
        agent = self._agent
        member = None
        stats = agent.stats()
        if agent.identity.is_server:
            member = agent.node.member(agent.identity.gossip_name)
            stats["nomad"] = self._server_stats()
        info = MemberInfo() if member is None else MemberInfo.of(member)
        return SelfResponse(config=agent.nomad_config(), member=info, stats=stats)

    def _server_stats(self) -> dict[str, str]:
        name = self._agent.identity.gossip_name
        own = next((server for server in self._regions.servers() if server.name == name), None)
        leader = self._regions.current_leader(self._agent.identity.region)
        return {
            "bootstrap": str(own is not None and own.bootstrap).lower(),
            "known_regions": str(len(self._regions.known())),
            "leader": str(own is not None and leader == own.rpc_address).lower(),
            "leader_addr": leader,
            "server": "true",
        }

    async def join(self, request: Request) -> JoinResponse:
        """Join a pool. The status is 200 even if no address could be joined."""
        addresses = read_values(request, "address", "missing address to join")
        try:
            outcomes = await self._agent.pool.requests.join(addresses, client=request.user_agent)
        except CommandError as error:
            return JoinResponse(num_joined=0, error=str(error))
        errors = [outcome.error for outcome in outcomes if outcome.error is not None]
        joined = len(outcomes) - len(errors)
        return JoinResponse(num_joined=joined, error="" if joined else multi_error(errors))

    async def force_leave(self, request: Request) -> None:
        """Mark a failed member as left. The request succeeds even if the name is unknown."""
        name = request.query.first("node")
        if not name:
            raise HttpError(400, "missing node to force leave")
        prune = read_bool(request.query.first("prune"), "invalid prune value")
        await self._agent.pool.requests.force_leave(name, prune=prune, client=request.user_agent)

    async def servers(self, request: Request) -> list[str] | None:
        """List a client agent's servers. PUT replaces them."""
        client = self._agent.client
        assert client is not None, "the route requires the client role"
        if request.method == "GET":
            check_token(self._agent.api.token, sent_token(request))
            await client.prepare()
            return sorted(client.servers)
        addresses = read_values(request, "address", "missing server address")
        check_token(self._agent.api.token, sent_token(request))
        if errors := await client.set_servers(addresses):
            raise HttpError(400, multi_error(errors))
        return None

    async def health(self, request: Request) -> Health | Response:
        """Check the health of the agent's client and server roles. The status is 500 if either is unhealthy."""
        await self._regions.prepare()
        agent = self._agent
        roles = list(request.query.all("type"))
        if not roles:
            if agent.client is not None:
                roles.append("client")
            if agent.identity.is_server:
                roles.append("server")
        health = Health()
        if "client" in roles:
            health.client = _role_health(agent.client.problem if agent.client else "client not enabled")
        if "server" in roles:
            health.server = _role_health(await self._server_problem(request))
        if any(role is not None and not role.ok for role in (health.client, health.server)):
            return Response(encode(health), TEXT, 500)
        return health

    async def _server_problem(self, request: Request) -> str:
        if not self._agent.identity.is_server:
            return "server not enabled"
        try:
            return "" if await self.leader(request) else "no leader"
        except ServerError as error:
            return str(error)

    async def metrics(self, request: Request) -> Response:
        """Show the metrics, as JSON or for Prometheus."""
        # prometheus_client takes 40 ms to load, and few agents need it
        with contextlib.suppress(OSError):  # no thread can be started now, so the next line loads it if necessary
            await self._disk.run(importlib.import_module, "moot.http.handlers.metrics")
        from moot.http.handlers.metrics import respond

        return respond(self._agent, request)

    async def leader(self, request: Request) -> str:
        """Show the RPC address of the region's leader."""
        return await self._regions.leader(request.query.first("region"), stale=read_switch(request, "stale"))

    async def peers(self, request: Request) -> list[str]:
        """List the RPC addresses of the region's servers."""
        return await self._regions.peers(request.query.first("region"), stale=read_switch(request, "stale"))

    async def regions(self, request: Request) -> list[str]:
        """List the regions."""
        return await self._regions.names()


def _role_health(problem: str) -> RoleHealth:
    return RoleHealth(ok=not problem, message=problem or "ok")


def multi_error(errors: Sequence[str]) -> str:
    """Combine several errors into one message, in the format of Go's multierror."""
    head = "1 error occurred:" if len(errors) == 1 else f"{len(errors)} errors occurred:"
    return "\n\t* ".join([head, *errors]) + "\n\n"
