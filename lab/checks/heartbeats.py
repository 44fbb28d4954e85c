"""The promises of servers about a client that sends them heartbeats, as in Nomad.

The leader decides the client's status, and replicates it. So only a connected majority can change its lists, and a
new leader, which has seen no heartbeat yet, waits for `Coverage.failover` seconds.
"""

from collections.abc import Iterator
from itertools import pairwise
from math import inf

from moot.lab.checks.timeline import Cause, Span, Timeline
from moot.lab.model.connectivity import Connectivity
from moot.lab.model.history.records import RESOLUTION
from moot.lab.model.operations import LinkOperation


class Servers:
    """The servers of one client in a run."""

    def __init__(self, run: Timeline, client: str) -> None:
        self._run = run
        self._client = client
        program = run.coverage[client].program
        self.names = {name for name, each in run.coverage.items() if each.program == program} - run.heartbeat_clients
        lives = [life for name in self.names for life in run.lives[name]]
        spans = [span for span, _ in run.faults] + [pause for name in self.names for pause in run.pauses[name]]
        changes = {at for span in spans for at in span}
        changes.update(at for life in lives for at in (life.began, life.leaving_at, life.ended))
        marks = sorted({at for at in changes if at > run.formed_at} | {run.formed_at, inf})
        self._quorums = [(Span(began, ended), self.quorum(began)) for began, ended in pairwise(marks)]

    def quorum(self, at: float) -> set[str]:
        """The servers whose lists can follow the client's heartbeats at a time."""
        run = self._run
        latest = {life.agent: life for life in run.lifetimes if life.agent in self.names and life.began <= at}
        pool = run.pools_before(at + RESOLUTION).of(next(iter(latest), ""))  # a later server may have started alone
        voters = {name for name, life in latest.items() if life.leaving_at > at and name in pool}
        return run.links(run.lasting_faults_at(at), any_block=True).quorum(voters & run.awake(at), len(voters))

    def are_out_of_reach(self, at: float) -> bool:
        """Whether no heartbeat can get to the majority, directly or through other servers.

        The lab does not know the port and the protocol of the heartbeats, so all of them must be blocked.
        """
        run = self._run
        faults = run.lasting_faults_at(at)
        on_all_ports = [fault for fault in faults if not isinstance(fault, LinkOperation) or fault.links.port is None]
        links = Connectivity(on_all_ports, self.names | {self._client}, transports={})
        return self.quorum(at).isdisjoint(links.reached_from([self._client], self.names & run.awake(at)))

    def failovers(self) -> Iterator[Cause]:
        """Yield the times in which a new leader may keep a client that sends no heartbeats."""
        for (_, before), (span, after) in pairwise(self._quorums):
            if after and (before - after or not before):
                failover = Span(span.began, span.began + self._run.coverage[self._client].failover)
                yield Cause(failover, "a possible election")

    def hindrances(self, server: str) -> Iterator[Cause]:
        """Yield the times in which a server need not notice that the client is gone."""
        yield from self.failovers()
        yield from (Cause(span, "a missing majority") for span, quorum in self._quorums if server not in quorum)

    def blocks(self) -> Iterator[Cause]:
        """Yield the faults that can have held up a heartbeat, which may go to any server, and then to the leader."""
        run = self._run
        path = self.names | {self._client}
        for span, fault in run.faults:
            links = run.links([fault], any_block=True)
            if run.is_lasting(span) and any(path & links.cuts(server).either_way for server in self.names):
                yield Cause(span, run.name_of(fault))
