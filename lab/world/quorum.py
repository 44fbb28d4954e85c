"""Finds the times at which the servers had no majority, if they admit new servers as Raft does.

Two rules are stricter than those of `Electorates`: only a majority admits a server, and the server counts only once
it has a vote. Other programs admit members in other ways, so these rules must never excuse a wrong value.
"""

from collections.abc import Callable, Iterator, Sequence
from functools import lru_cache
from math import inf
from typing import Final, NamedTuple

from moot.lab.history.records import RESOLUTION
from moot.lab.language import operations as op
from moot.lab.world.connectivity import Connectivity, is_block
from moot.lab.world.electorates import Electorate, Electorates, EpochFacts, LeaderScope
from moot.lab.world.epochs import Epoch, Epochs
from moot.lab.world.processes import Process, Span
from moot.lab.world.values import VOTER
from moot.lab.world.world import World

PROMOTION: Final = 20.0
"""The seconds until a new server gets its vote. Autopilot looks every 10 s for servers that were stable for 10 s."""


class LostMajority(NamedTuple):
    """During `span`, only `connected` of `size` servers could vote together. `server` is the oldest of their pool."""

    span: Span
    server: Process
    connected: int
    size: int

    def __str__(self) -> str:
        if not self.size:
            return f"all voters{place_of(self.server)} had left"
        return f"{self.connected} of {self.size} voters{place_of(self.server)} ran and reached each other"


def place_of(server: Process) -> str:
    """A text such as ` in europe`. It is empty in the default region and datacenter."""
    return f" in {server.start.location}" if server.start.location else ""


def lost_majorities(world: World, promotion: float = PROMOTION) -> list[LostMajority]:
    """Each loss, in order. Even the briefest counts, because a simulated restart takes no time.

    moot's agents report no vote, so a new one gets it after `promotion` seconds, or once `voters=N` is reached.
    """
    electorates = _RaftElectorates(world, promotion)
    losses: list[LostMajority] = []
    latest: dict[Process, int] = {}
    # The servers of a new region have no majority to lose before they have had one.
    formed = {process for process in world.processes if process.began <= world.ready_at}
    for epoch in Epochs(world, shortest=0.0):
        stopped = {agent for agent in world.by_agent if _has_just_stopped(world, agent, epoch.began)}
        for server, electorate in electorates.advance(epoch):
            if electorate.majority:
                formed.add(server)
            if electorate.is_majority(electorate.majority - stopped) or server not in formed:
                continue
            ended = epoch.began if electorate.majority else epoch.ended
            if server in latest and (ongoing := losses[latest[server]]).span.ended == epoch.began:
                losses[latest[server]] = ongoing._replace(span=Span(ongoing.span.began, ended))
            else:
                connected = electorates.links(epoch).clique(electorate.voters - stopped)
                latest[server] = len(losses)
                losses.append(LostMajority(Span(epoch.began, ended), server, len(connected), electorate.size))
    return [loss for loss in losses if not _is_closed_region(world, loss)]


def following_losses(world: World) -> Callable[[], list[LostMajority]]:
    """Return a function that gives the lasting losses of a growing world, if new servers get their vote at once.

    It looks only if a server has come or gone since it last found none, so that each wait in a rolling restart need
    not read the whole run.
    """
    found_none_at = -inf

    @lru_cache(maxsize=1)
    def lasting(_revision: int) -> list[LostMajority]:
        nonlocal found_none_at
        if all(at < found_none_at for at in _changes_of_members(world)):
            return []
        losses = [loss for loss in lost_majorities(world, promotion=0.0) if loss.span.ended == inf]
        if not losses:
            found_none_at = world.end
        return losses

    return lambda: lasting(world.revision)


def _changes_of_members(world: World) -> Iterator[float]:
    """Yield when a member was added or removed, began to leave, or may have returned after that."""
    yield from (removal.at for removal in world.removals)
    for member, own in world.by_member.items():
        leaves = [leave.began for process in own for leave in process.leaves]
        has_been_gone = leaves or any(removal.member == member for removal in world.removals)
        starts = (process.began for process in (own if has_been_gone else own[:1]))
        yield from (*leaves, *(at for at in starts if at > world.ready_at))


def blocks_raft(world: World, fault: op.Fault) -> bool:
    """Raft uses TCP, and a port of its own if the servers gossip over UDP."""
    if isinstance(fault, op.LinkOperation):
        is_gossip = fault.links.port == "gossip" and all("packet" in each for each in world.transports.values())
        return is_block(fault) and fault.links.protocol != "udp" and not is_gossip
    return is_block(fault)


def _has_just_stopped(world: World, agent: str, at: float) -> bool:
    return any(process.ended == at for process in world.processes_during(agent, Span(at - RESOLUTION, at)))


def _is_wiped(world: World, process: Process) -> bool:
    """Whether a process has started without its member's files."""
    commands = world.commands_during(process.began - RESOLUTION, process.began + RESOLUTION)
    starts = (each.operation for each in commands if isinstance(each.operation, op.StartOperation))
    return any(start.fresh and process.agent in start.members for start in starts)


def _is_closed_region(world: World, loss: LostMajority) -> bool:
    """Whether all servers of one place have left for good, and those of another carry on."""
    places = {each.start.location for each in world.latest.values() if each.votes and each.exit is None}
    return not loss.size and loss.span.ended == inf and bool(places) and loss.server.start.location not in places


class _RaftElectorates(Electorates):
    """A server's vote depends on the earlier epochs, so call `advance` for each of them in order."""

    def __init__(self, world: World, promotion: float) -> None:
        super().__init__(world)
        self._promotion = promotion
        self._started = 0
        """How many of the world's processes have been looked at."""
        self._latest: dict[str, Process] = {}
        self._new: set[str] = set()
        """The agents that have had no vote since they were added, replaced, or back from their retirement."""
        self._founders: set[str] = set()
        """Those of them that have not met a voter yet, and so need no admission."""
        self._wiped: set[str] = set()
        """The agents that have lost their files. Each keeps its vote until the others replace it by a new server."""

    def advance(self, epoch: Epoch) -> Iterator[tuple[Process, Electorate]]:
        """Yield each electorate of the next epoch, with the first process of its oldest server.

        A server that gets its vote during the epoch counts from the next one on.
        """
        world = self._world
        while (
            self._started < len(world.processes) and (process := world.processes[self._started]).began <= epoch.began
        ):
            former = self._latest.get(process.agent)
            if self.is_retired(epoch, former, trusts_cleanup=True) if former else process.began > world.ready_at:
                self._new.add(process.agent)
                self._founders.add(process.agent)
            elif _is_wiped(world, process):
                self._wiped.add(process.agent)
            self._latest[process.agent] = process
            self._started += 1
        scopes: dict[LeaderScope, list[Process]] = {}
        for process in (each for each in self._latest.values() if each.votes):
            scopes.setdefault(self.scope_of(epoch, process.agent), []).append(process)
        for servers in scopes.values():
            electorate = self.of(epoch, servers[0].agent, trusts_cleanup=True)
            if epoch.span.seconds > 3 * RESOLUTION:  # a new process is in no pool before that
                self._change_votes(epoch, servers, electorate)
            yield world.by_agent[servers[0].agent][0], electorate

    def _change_votes(self, epoch: Epoch, servers: Sequence[Process], electorate: Electorate) -> None:
        self._new -= electorate.voters
        if electorate.voters:
            self._founders -= {each.agent for each in servers}
        if electorate.is_majority(electorate.majority - self._wiped):
            self._new |= self._wiped & electorate.majority
        ready = (self._new | self._wiped) & epoch.staying - epoch.starting if electorate.majority else set()
        promoted = {each.agent for each in servers if each.agent in ready and self._has_vote(each, epoch.ended)}
        self._new -= promoted
        self._wiped -= promoted | self._new

    def links(self, epoch: EpochFacts) -> Connectivity:
        faults = [fault for fault in epoch.faults if blocks_raft(self._world, fault)]
        return Connectivity(faults, self._world.by_agent, self._world.transports, any_block=True)

    def _count(self, epoch: EpochFacts, servers: Sequence[Process]) -> Electorate:
        servers = [server for server in servers if server.agent == server.member]  # a clone gets no second vote
        admitted = [server for server in servers if server.agent not in self._new]
        return super()._count(epoch, admitted or [server for server in servers if server.agent in self._founders])

    def _has_vote(self, server: Process, at: float) -> bool:
        """Whether a new server may have got its vote by a time. If its recipe reports none, it has."""
        if server.start.capabilities.is_observed_in_process:
            is_counted = any(server.began < counted_at < at for counted_at in self._world.voters_counted_at)
            return is_counted or at - server.began >= self._promotion
        votes = server.values.get(VOTER)
        return not votes or any(vote.text == "true" and vote.at <= at for vote in votes)
