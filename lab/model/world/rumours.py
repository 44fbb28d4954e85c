"""Rumours are reasons to doubt a member. They are the only kind of excuse for a wrong claim.

A cause, such as a cut, gives some agents a reason to think that a member is gone. They are the origin of a rumour. It
spreads from them along the links that work, and a process that has only heard it forgets it when it exits.
`Rumours._causes` and `_causes_about_all` create all rumours, so they are the place to correct a false alarm.
"""

import enum
from collections.abc import Callable, Iterator, Set
from dataclasses import dataclass, field
from functools import cache, partial
from itertools import combinations, groupby
from math import inf
from typing import Final, NamedTuple

from moot.gossip.faults.model import MessageKind
from moot.lab.model import operations as op
from moot.lab.model.history.records import Overload
from moot.lab.model.world import World
from moot.lab.model.world.epochs import Epoch, Epochs, is_disturbing
from moot.lab.model.world.processes import Process, Span


class Doubt(enum.Enum):
    """The kinds of rumours."""

    SILENCE = enum.auto()
    """The member cannot be heard: it is down, leaving, paused or cut off. No view can be corrected meanwhile."""
    CONFUSION = enum.auto()
    """The origin may have missed the member's messages, for example because it was paused itself."""
    HANDICAP = enum.auto()
    """Like CONFUSION, but the origin cannot convince others, because it shares its name or lacks a majority."""
    REMOVAL = enum.auto()
    """The member was forced out or cloned. That explains its removal from a list, but not a failure."""
    LOST_REFUTATION = enum.auto()
    """A drop kept the member from refuting. That explains a failure, but not the suspicion before it."""
    AILMENT = enum.auto()
    """The member is slow, or has a wrong clock."""
    NOISE = enum.auto()
    """The network is unreliable; see `Epoch.noise`."""
    OVERLOAD = enum.auto()
    """The lab itself has failed."""


ALWAYS_EXCUSING: Final = frozenset({Doubt.SILENCE, Doubt.CONFUSION, Doubt.HANDICAP})
"""The doubts that excuse every accusation. Whether the others do depends on the accusation and on the checker."""


@dataclass(eq=False)
class Rumour:
    """During `span`, a cause such as `pause moot-3` gave the agents in `origin` a reason to doubt a member."""

    doubt: Doubt
    cause: str
    span: Span
    origin: Set[str]
    holders: list[Set[str]] = field(default_factory=list)
    """The agents that can have heard it, for each epoch from its first on. `Rumours.has_heard` extends this."""


class _Cause(NamedTuple):
    """The reason for a rumour during one epoch."""

    text: str
    origin: Set[str]


class Rumours:
    """The rumours of a world. `overloads` are the failures of the lab that can have misled the members."""

    def __init__(self, world: World, epochs: Epochs, overloads: list[Overload]) -> None:
        self._world = world
        self._epochs = epochs
        self._overloads = overloads
        self._everyone = frozenset(world.by_agent)
        self._has_drops = any(isinstance(fault, op.Drop) for _, fault in world.faults)
        self._name_of = cache(world.name_of)
        self._about_all = cache(lambda: list(self._causes_about_all()))
        self.about: Callable[[str], list[Rumour]] = cache(lambda member: [*self._causes(member), *self._about_all()])
        """The rumours about a member, with the most direct causes first."""

    def has_heard(self, observer: str, rumour: Rumour, at: float) -> bool:
        """Whether an agent is among the origin of a rumour, or can have heard it by a time."""
        if observer in rumour.origin:
            return True
        if rumour.doubt is Doubt.HANDICAP:
            return False
        first = self._epochs.index(rumour.span.began)
        age = self._epochs.index(at) - first
        while len(rumour.holders) <= age:
            rumour.holders.append(self._spread(rumour, first + len(rumour.holders)))
        return age >= 0 and observer in rumour.holders[age]

    def _spread(self, rumour: Rumour, index: int) -> Set[str]:
        """The holders of a rumour in the epoch that follows those that are known."""
        epoch = self._epochs.all[index]
        holders = epoch.up.keys() & rumour.origin if epoch.began <= rumour.span.ended else set()
        if rumour.holders:
            before = self._epochs.all[index - 1]
            holders.update(agent for agent in rumour.holders[-1] if epoch.up.get(agent) is before.up[agent])
        for peers in {epoch.peers_of(agent) for agent in holders & epoch.gossiping}:
            holders |= epoch.links.reached_from(holders & peers, peers)
        return holders

    # the causes

    def _causes(self, member: str) -> Iterator[Rumour]:
        """Yield the rumours that concern one member."""
        world, everyone, shortest = self._world, self._everyone, self._epochs.shortest
        processes = world.by_member.get(member, [])
        for process in processes:
            agent = process.agent
            for pause in process.pauses:
                if pause.lasts(shortest):
                    yield Rumour(Doubt.SILENCE, f"pause {agent}", pause, everyone)
            for leave in process.leaves:
                if leave.lasts(shortest) or leave.ended == process.ended:
                    yield Rumour(Doubt.SILENCE, f"leave {agent}", leave, everyone)
            if process.exit is not None:
                down = Span(process.ended, world.next_start(member, process.ended))
                is_restart = agent == member and down.ended < inf
                yield Rumour(Doubt.SILENCE, f"the {'restart' if is_restart else 'exit'} of {agent}", down, everyone)
            yield from self._while(Doubt.SILENCE, partial(self._cut_off, process))
            if self._has_drops:
                yield from self._while(Doubt.LOST_REFUTATION, partial(self._unable_to_refute, process))
            if process.start.coverage.sends_heartbeats:
                yield from self._lost_heartbeats(process)
        for span in _with_clone(processes):
            yield Rumour(Doubt.REMOVAL, f"the clone of {member}", span, everyone)
        for command in world.commands:
            span = Span(command.began, command.at)
            match command.operation:
                case op.ForceLeave(removed) | op.Prune(removed) if member in removed:
                    if not command.error or span.lasts(shortest):  # a request that timed out can have had an effect
                        yield Rumour(Doubt.REMOVAL, f"{command.operation.verb} {member}", span, everyone)
                case op.StartOperation() | op.Add() if any(span.covers(process.began) for process in processes):
                    yield Rumour(Doubt.CONFUSION, f"the start of {member}", span, everyone)
        for span, fault in world.faults:
            if isinstance(fault, op.Slow | op.SetClock) and member in fault.members and span.lasts(shortest):
                yield Rumour(Doubt.AILMENT, self._name_of(fault), span, everyone)

    def _causes_about_all(self) -> Iterator[Rumour]:
        """Yield the rumours that concern every member."""
        world, everyone = self._world, self._everyone
        for process in world.processes:
            for pause in process.pauses:
                if pause.lasts(self._epochs.shortest):
                    yield Rumour(Doubt.CONFUSION, f"pause {process.agent}", pause, {process.agent})
        for member, processes in world.by_member.items():
            for span in _with_clone(processes):  # either process may get the messages that were meant for the other
                yield Rumour(Doubt.HANDICAP, f"the clone of {member}", span, {each.agent for each in processes})
        for command in world.commands:
            if isinstance(command.operation, op.Custom) and is_disturbing(world, command):
                span = Span(command.began, command.at)
                yield Rumour(Doubt.CONFUSION, self._name_of(command.operation), span, everyone)
        yield from self._while(Doubt.HANDICAP, self._without_majority)
        yield from self._while(Doubt.NOISE, self._noise)
        for overload in self._overloads:
            yield Rumour(Doubt.OVERLOAD, str(overload), Span(overload.began, overload.at), everyone)

    def _while(self, doubt: Doubt, cause_in: Callable[[Epoch], _Cause | None]) -> Iterator[Rumour]:
        """Yield a rumour for each series of epochs with the same cause, unless the whole trouble is too brief."""
        causes = [(epoch, cause_in(epoch)) for epoch in self._epochs]
        for has_cause, group in groupby(causes, key=lambda pair: pair[1] is not None):
            troubled = list(group)
            if has_cause and Span(troubled[0][0].began, troubled[-1][0].ended).lasts(self._epochs.shortest):
                for cause, series in groupby(troubled, key=lambda pair: pair[1]):
                    epochs = [epoch for epoch, _ in series]
                    assert cause is not None
                    yield Rumour(doubt, cause.text, Span(epochs[0].began, epochs[-1].ended), cause.origin)

    def _cut_off(self, process: Process, epoch: Epoch) -> _Cause | None:
        if not (process.covers(epoch.began) and epoch.links.has_cuts):
            return None
        agent = process.agent
        others = epoch.up.keys() & epoch.links.cuts(agent).either_way & epoch.pool_of(agent)
        return _Cause(self._name_of(epoch.links.cause(agent, min(others))), others) if others else None

    def _unable_to_refute(self, process: Process, epoch: Epoch) -> _Cause | None:
        """A drop leaves a suspicion no path to the member, or its refutation no path back."""
        drops = [*epoch.drops(MessageKind.SUSPECT), *epoch.drops(MessageKind.ALIVE)]
        if not (drops and process.covers(epoch.began)):
            return None
        agent, peers = process.agent, epoch.peers_of(process.agent)
        refuted = epoch.links_for(MessageKind.ALIVE).reached_from([agent], peers)
        suspicions = epoch.links_for(MessageKind.SUSPECT)
        others = {
            each for each in peers if each not in refuted or agent not in suspicions.reached_from([each], peers)
        }
        return _Cause(self._name_of(drops[0]), others) if others else None

    def _lost_heartbeats(self, client: Process) -> Iterator[Rumour]:
        """A client sends its heartbeats to any server, which passes them on to the leader."""
        world, everyone = self._world, self._everyone
        program = client.start.coverage.program
        servers = {
            agent for agent, each in world.coverage.items() if each.program == program and not each.sends_heartbeats
        }

        def blocked_between(ones: Set[str], others: Set[str], epoch: Epoch) -> _Cause | None:
            links = epoch.intact_links
            for one in sorted(ones):
                if cut_off := links.cuts(one).either_way & others:
                    return _Cause(self._name_of(links.cause(one, min(cut_off))), everyone)
            return None

        def blocked_from_quorum(epoch: Epoch) -> _Cause | None:
            return blocked_between({client.agent}, epoch.electorate_of(client.agent).quorum, epoch)

        yield from self._while(Doubt.SILENCE, blocked_from_quorum)
        yield from self._while(Doubt.CONFUSION, partial(blocked_between, servers | {client.agent}, servers))
        for server in (process for process in world.processes if process.agent in servers):
            for pause in server.pauses:
                if pause.lasts(self._epochs.shortest):
                    yield Rumour(Doubt.CONFUSION, f"pause {server.agent}", pause, everyone)
            if server is not world.by_agent[server.agent][0]:  # it replays the client's earlier statuses
                start = Span(server.began, server.began)
                yield Rumour(Doubt.HANDICAP, f"the restart of {server.agent}", start, {server.agent})

    def _without_majority(self, epoch: Epoch) -> _Cause | None:
        dependent = (agent for agent in epoch.awake if self._world.coverage[agent].needs_majority)
        agents = {agent for agent in dependent if not epoch.has_quorum(agent)}
        return _Cause("a missing majority", agents) if agents else None

    def _noise(self, epoch: Epoch) -> _Cause | None:
        return None if epoch.noise is None else _Cause(self._name_of(epoch.noise), self._everyone)


def _with_clone(processes: list[Process]) -> Iterator[Span]:
    """Yield the times in which two of a member's processes were up."""
    if any(process.agent != process.member for process in processes):
        for one, other in combinations(processes, 2):
            both = Span(max(one.began, other.began), min(one.ended, other.ended))
            if both.seconds > 0:
                yield both
