"""The client role: a list of servers, refreshed over Nomad's RPC."""

import contextlib
import math
from collections.abc import Collection, Sequence, Set
from itertools import chain, islice
from random import sample, shuffle
from typing import Final, NamedTuple

import trio

from moot.agent.logs import Log
from moot.agent.nomad_rpc.client import NomadRpcClient, NomadRpcError, NoResponse
from moot.agent.server_choice import ServerView, choose, has_majority
from moot.common.durations import go_duration
from moot.gossip.address import Address
from moot.gossip.join_target import PortError, ResolveError
from moot.gossip.net.node import Node
from moot.gossip.net.per_member import PerMember
from moot.gossip.net.targets import resolve_target
from moot.gossip.serf.members import SerfMember
from moot.gossip.serf.pools import is_nomad_server
from moot.http.nomad_schema import MemberInfo, MembersResponse

PORT: Final = 4647
TIMEOUT: Final = 5.0
"""Timeout in seconds for name lookups."""
REFRESH_MIN: Final = 1.0
REFRESH_MAX: Final = 10.0
"""Bounds of the refresh interval in seconds. The interval doubles while the server list is unchanged."""
KEEP_TIME: Final = 10.0
"""How many seconds a list from the HTTP API stays as it was given."""
OMITTED_TIMEOUT: Final = 2.0
"""How many seconds a refresh waits for the servers that a response omits, and for their names to resolve."""
CALLS_MAX: Final = 256
"""Maximum number of addresses that are asked at a time."""
NO_RESPONSE_YET: Final = "no server has responded yet"
NEVER: Final = "2562047h47m16.854775807s"
"""Go's maximum duration. Nomad reports it as `last_heartbeat` until a server has responded."""


class WrongRegion(NomadRpcError):
    """A server has responded, but its pool has no live server in the client's region."""

    def __init__(self, region: str, others: Collection[str]) -> None:
        self.problem = (
            f"no live server is in this client's region, {region}; the servers are in: {', '.join(sorted(others))}."
            " Set --region to one of them"
        )
        super().__init__(self.problem)


class Response(NamedTuple):
    """A server's view. `target` is the entry that led to that server."""

    target: str
    view: ServerView


class ClientMode:
    """Tracks the servers of one region, starting from the `HOST[:PORT]` addresses in `configured`.

    If the agent is also a server, `node` is its member. The client then falls back on the servers in that member's
    list, as long as no known or configured server responds.
    """

    def __init__(
        self,
        configured: Sequence[str],
        *,
        region: str,
        node_id: str,
        rpc: NomadRpcClient,
        log: Log,
        node: Node | None = None,
    ) -> None:
        self._servers: list[str] = []
        """The known servers, in the order in which a refresh asks them."""
        self._omitted: Set[str] = set()
        """Earlier servers, which a refresh asks if the current ones are not a majority. Requests never go to them."""
        self._is_list_unconfirmed = False
        """Whether the list is from `set_servers`, and none of its servers has responded since."""
        self._own_pool = None if node is None else PerMember(node, self._addresses_of)
        """The region's live servers in the agent's own member list. Falling back on them does not make them known."""
        self._uses_own_pool = node is not None and not configured
        self._has_logged_wrong_region = False
        self._configured = configured
        self._configured_addresses: Set[str] = set()
        """The last result of looking up `configured`. After the start, a lookup counts only if a server responds."""
        self._region = region
        self._node_id = node_id
        self._rpc = rpc
        self._log = log
        self._responded_at: float | None = None
        self._kept_until = -math.inf
        self._servers_were_set = trio.Event()
        self._refresh_scope = trio.CancelScope()
        self._problem = "" if self._uses_own_pool else NO_RESPONSE_YET

    @property
    def problem(self) -> str:
        """Why the client is unhealthy, or an empty string if a server of its region has responded."""
        if not (self._servers or self._configured or self._uses_own_pool):
            return "no known servers"
        return self._problem

    @property
    def servers(self) -> list[str]:
        """The `ip:port` of each server that the client uses, reachable or not, in order of preference."""
        if self._own_pool is not None and self._uses_own_pool:
            return list(dict.fromkeys(chain.from_iterable(self._own_pool.values())))
        return self._servers

    async def prepare(self) -> None:
        """Catch up with the member list in small steps, so that `servers` is quick."""
        if self._own_pool is not None:
            await self._own_pool.prepare()

    async def run(self) -> None:
        """Refresh the server list periodically, and after each call of `set_servers`, until cancelled."""
        pause = REFRESH_MIN
        while True:
            await self.prepare()
            self._servers_were_set = trio.Event()
            before = self._servers
            await self.refresh()
            is_stable = self._servers is before and not self._is_list_kept
            pause = min(2 * pause, REFRESH_MAX) if is_stable else REFRESH_MIN
            with trio.move_on_after(pause):
                await self._servers_were_set.wait()

    async def refresh(self) -> bool:
        """Ask for the live servers, and update the health and the list. Returns whether one of this region responded.

        If `set_servers` changes the list meanwhile, the refresh ends without effect.
        """
        began = trio.current_time()
        with trio.CancelScope() as self._refresh_scope:
            try:
                view, is_from_configured = await self._fetch_view()
            except NomadRpcError as failure:
                if self._own_pool is None or began < self._kept_until:  # a list that was set has no fallback at first
                    self._report(failure)
                    return False
                self._fall_back_on_own_pool(failure)
                return True
            self._uses_own_pool = False
            self._note_response()
            if not is_from_configured:
                self._is_list_unconfirmed = False
            if not self._is_list_kept:
                self._forget_unconfirmed_list()
                await self._follow(view, is_from_configured=is_from_configured)
            return True
        return False

    def _fall_back_on_own_pool(self, failure: NomadRpcError) -> None:
        is_wrong_region = isinstance(failure, WrongRegion)
        # An outage logs its first reason. A wrong region needs the operator, so that is logged too, once.
        if not self._uses_own_pool or (is_wrong_region and not self._has_logged_wrong_region):
            self._log.warn(
                "no server responds, using this agent's own", servers=",".join(self._servers), reason=failure
            )
            self._has_logged_wrong_region = is_wrong_region
        self._forget_unconfirmed_list()
        self._uses_own_pool = True
        self._note_response()

    def _forget_unconfirmed_list(self) -> None:
        """Stop asking servers that were set but have never responded, because a stranger may get their addresses."""
        if self._is_list_unconfirmed:
            self._servers = []
            self._is_list_unconfirmed = False

    def _note_response(self) -> None:
        self._responded_at = trio.current_time()
        self._problem = ""

    @property
    def _is_list_kept(self) -> bool:
        """Whether `set_servers` was called recently. A refresh then asks only those servers, and keeps the list."""
        return trio.current_time() < self._kept_until

    async def _fetch_view(self) -> tuple[ServerView, bool]:
        """Ask the known servers, and then the omitted and the configured ones, whose addresses may have changed.

        Returns the first view, and whether the configured servers were needed. Raises NomadRpcError.
        """
        was_kept = self._is_list_kept  # silent servers take longer to fail, and the health must show that first
        try:
            return await self._ask_known(), False
        except NomadRpcError as error:
            if was_kept or self._is_list_kept:
                raise
            _, view = await self._ask_together([*self._configured, *self._omitted], error)
            return view._replace(alive=view.alive or {view.address}), True
        finally:
            await trio.lowlevel.checkpoint_if_cancelled()  # the list may have changed just as the last call ended

    async def _ask_known(self) -> ServerView:
        """Ask the first server. If that fails, ask the others, and prefer the one that responds from now on."""
        servers = self._servers
        others = servers[1:]
        try:
            return await self._ask(servers[:1])
        except NomadRpcError as error:
            response = await self._ask_together(sample(others, min(len(others), CALLS_MAX)), error)
        servers.remove(response.target)
        servers.insert(0, response.target)
        return response.view

    async def _follow(self, first: ServerView, *, is_from_configured: bool) -> None:
        """Use the servers in this view, until a server that it omits responds with a better one."""
        known = {*self._servers, *self._omitted}
        self._replace(first.alive)  # at once, so that no request waits for an omitted server
        if not first.has_statuses:  # a server that has left would look like one that is cut off
            return
        is_new_pool = is_from_configured and known.isdisjoint(first.alive)
        if is_from_configured:
            configured = await self._look_up_configured()
            # A configured server at its old address may just have restarted alone, and the others may return.
            were_replaced = is_new_pool and first.address not in self._configured_addresses
            known = configured if were_replaced else known | configured
            self._configured_addresses = configured or self._configured_addresses
        views = await self._ask_omitted(known, first)
        if is_new_pool:  # there is no server to stay with, so the longer list wins a tie
            views.sort(key=lambda view: len(view.alive), reverse=True)
        if not self._is_list_kept:  # `set_servers` may have been called meanwhile
            choice = choose(known, views)
            self._replace(choice.servers)
            self._omitted = set(islice(choice.omitted, CALLS_MAX))

    async def _ask_omitted(self, known: Set[str], first: ServerView) -> list[ServerView]:
        """Ask the known servers that `first` omits, until a view has a majority. The result begins with `first`."""
        views = [first]
        if has_majority(known, views):
            return views

        async def ask(address: str) -> None:
            with contextlib.suppress(NomadRpcError):
                view = await self._ask([address])
                if view.has_statuses:
                    views.append(view)
                if has_majority(known, views):
                    nursery.cancel_scope.cancel()

        with trio.move_on_after(OMITTED_TIMEOUT):
            async with trio.open_nursery() as nursery:
                for address in islice(known - {first.address, *first.alive, *first.left}, CALLS_MAX):
                    nursery.start_soon(ask, address)
        return views

    def _report(self, failure: NomadRpcError) -> None:
        if isinstance(failure, WrongRegion):
            self._problem = failure.problem
            self._log.warn(self._problem)
        else:
            self._problem = f"no server responds: {failure}" if self._servers else f"no known servers: {failure}"
            self._log.warn("no server responds", servers=",".join(self._servers), reason=failure)

    async def _ask(self, servers: list[str]) -> ServerView:
        """Fetch the view of the only server in this list. Raises NomadRpcError, also if the list is empty."""
        try:
            response = await self._rpc.call_any(servers, "Status.Members", MembersResponse)
        except NoResponse:
            raise
        except NomadRpcError:  # listing members requires an access token
            await self._check_region(servers)
            peers = await self._rpc.call_any(servers, "Status.Peers", list[str], stale=True)
            return ServerView(servers[0], advertised=None, alive=set(peers), has_statuses=False)
        view = self._read_view(servers[0], response)
        if not view.alive and response.server_region != self._region:
            await self._check_region(servers)
        return view

    def _read_view(self, address: str, response: MembersResponse) -> ServerView:
        members = response.members
        own_name = f"{response.server_name}.{response.server_region}"
        own = self._addresses([member for member in members if member.name == own_name], "alive")
        alive = set(self._addresses(members, "alive"))
        failed = set(self._addresses(members, "failed"))
        left = set(self._addresses(members, "leaving", "left")) - alive - failed  # another name may have the address
        return ServerView(address, own[0] if own else None, alive, failed, left)

    async def _check_region(self, servers: list[str]) -> None:
        """Raises WrongRegion if the servers know no live server in the client's region."""
        regions = await self._rpc.call_any(servers, "Region.List", list[str])
        if regions and self._region not in regions:
            raise WrongRegion(self._region, regions)

    async def _ask_together(self, targets: Sequence[str], failure: NomadRpcError) -> Response:
        """Ask every address of these `HOST[:PORT]` targets at once, and return the first response.

        Raises the most telling error, or `failure` if there is no other. If the client knows no servers yet, it
        then keeps the addresses, so that the HTTP API can show them.
        """
        responses: list[Response] = []
        errors = [failure]
        tried: list[str] = []
        calls = trio.CapacityLimiter(CALLS_MAX)

        async def ask(target: str, address: str) -> None:
            try:
                async with calls:
                    responses.append(Response(target, await self._ask([address])))
                nursery.cancel_scope.cancel()
            except NomadRpcError as error:
                errors.append(error)

        async def look_up(target: str) -> None:
            try:
                for address in await self._look_up(target):
                    if address not in tried:
                        tried.append(address)
                        nursery.start_soon(ask, target, address)
            except ResolveError as error:
                errors.append(NoResponse(str(error)))

        try:
            async with trio.open_nursery() as nursery:
                for target in targets:
                    nursery.start_soon(look_up, target)
            if responses:
                return responses[0]
            if not self._servers:
                self._servers[:] = tried
                self._configured_addresses = set(tried)
            raise next((error for error in errors if isinstance(error, WrongRegion)), errors[-1])
        finally:
            # The errors' tracebacks refer to these variables, and that cycle would keep the responses in memory.
            del errors[:], failure

    def _addresses_of(self, member: SerfMember) -> list[str]:
        return self._addresses([MemberInfo.of(member)], "alive")

    def _addresses(self, members: Sequence[MemberInfo], *statuses: str) -> list[str]:
        """The RPC addresses of the region's servers that have one of these statuses."""
        found = []
        for member in members:
            tags = member.tags or {}
            if member.status in statuses and tags.get("region") == self._region and is_nomad_server(tags):
                with contextlib.suppress(ValueError):
                    found.append(str(Address.parse(tags.get("rpc_addr") or member.addr or "", int(tags["port"]))))
        return found

    def _replace(self, servers: Collection[str]) -> None:
        """Replace the server list, unless `servers` is empty or differs only in order."""
        if servers and set(servers) != set(self._servers):
            self._servers = list(dict.fromkeys(servers))
            shuffle(self._servers)  # spread the clients across the servers
            self._log.debug("servers changed", servers=",".join(self._servers))

    async def _look_up(self, target: str) -> list[str]:
        """Resolve `HOST[:PORT]` to all its addresses, each as `ip:port`. Raises ResolveError."""
        return [str(address) for address in await resolve_target(target, PORT, TIMEOUT, self._rpc.zones)]

    async def _look_up_configured(self) -> set[str]:
        """The addresses of the configured servers, except those whose names do not resolve in time."""
        found: set[str] = set()

        async def look_up(target: str) -> None:
            with contextlib.suppress(ResolveError), trio.move_on_after(OMITTED_TIMEOUT):
                found.update(await self._look_up(target))

        async with trio.open_nursery() as nursery:
            for target in self._configured:
                nursery.start_soon(look_up, target)
        return found

    # ---- for the HTTP API

    async def set_servers(self, addresses: Sequence[str]) -> Sequence[str]:
        """Replace the list with all addresses of these `HOST[:PORT]` targets, whether or not they respond.

        `run` asks them at once, and leaves the list unchanged for KEEP_TIME seconds.
        Returns an error message for each target that cannot be parsed or resolved. If there is any, nothing changes.
        """
        found: list[str] = []
        errors: list[str] = []

        async def look_up(target: str) -> None:
            try:
                found.extend(await self._look_up(target))
            except PortError:
                errors.append(f"address {target.rpartition(':')[2]}: invalid port")
            except ResolveError as error:
                errors.append(str(error))

        async with trio.open_nursery() as nursery:
            for target in addresses:
                nursery.start_soon(look_up, target)
        if errors:
            return errors
        if set(found) != set(self._servers):  # a script that repeats its list must not prevent a refresh from ending
            self._refresh_scope.cancel()
            self._replace(found)
            self._is_list_unconfirmed = True
            if self._problem:  # its text is about the old list
                self._problem = NO_RESPONSE_YET
        self._uses_own_pool = False
        self._omitted = set()
        self._kept_until = trio.current_time() + KEEP_TIME
        self._servers_were_set.set()
        return []

    def stats(self) -> dict[str, str]:
        """The `client` block of /v1/agent/self."""
        responded_at = self._responded_at
        return {
            "heartbeat_ttl": go_duration(REFRESH_MAX),
            "known_servers": ",".join(sorted(self.servers)),
            "last_heartbeat": NEVER if responded_at is None else go_duration(trio.current_time() - responded_at),
            "node_id": self._node_id,
            "num_allocations": "0",
        }
