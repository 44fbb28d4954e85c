"""Which members can reach each other, given the active faults."""

from collections.abc import Callable, Collection, Hashable, Iterable, Mapping, Sequence, Set
from operator import attrgetter
from typing import Final, NamedTuple

from moot.gossip.address import Transport
from moot.lab.language.faults import effects
from moot.lab.language.operations import Fault, LinkOperation, Partition

BOTH_TRANSPORTS: Final[tuple[Transport, ...]] = ("packet", "stream")


def is_block(fault: Fault) -> bool:
    """Whether a fault stops all messages on some link, port or protocol."""
    return isinstance(fault, Partition) or (isinstance(fault, LinkOperation) and fault.effect.loss == 1.0)


class Cuts(NamedTuple):
    """The agents from which one agent is cut off, by direction.

    After `cut 1>2`, moot-1 has moot-2 in `outgoing` and `either_way`, and moot-2 has moot-1 in `incoming` and
    `either_way`. Both have an empty `both_ways`.
    """

    outgoing: frozenset[str] = frozenset()
    either_way: frozenset[str] = frozenset()
    both_ways: frozenset[str] = frozenset()
    incoming: frozenset[str] = frozenset()


class Connectivity:
    """Which links the `active` faults cut.

    A link is cut if every transport on which its target listens for gossip is blocked. So `cut 3 udp` cuts no link if
    moot-3 also listens on TCP. With `any_block`, one blocked transport or port is enough.

    `transports` lists the agents that are known to use only some transports.
    """

    def __init__(
        self,
        active: Sequence[Fault],
        agents: Iterable[str],
        transports: Mapping[str, Sequence[Transport]],
        *,
        any_block: bool = False,
    ) -> None:
        self._active = active
        self._faults = effects(active)
        self._blocks = [fault for fault in self._faults.links.values() if fault.loss == 1.0]
        self._transports = transports
        self._any_block = any_block
        self.has_cuts = bool(self._faults.sides or self._blocks)
        # Faults name few sets of agents, so even a large cluster has few kinds of agents that they tell apart.
        self._kinds = {agent: self._kind(agent) for agent in agents} if self.has_cuts else {}
        self._cuts: dict[Hashable, Cuts] = {}
        self._causes: dict[tuple[Hashable, Hashable], Fault] = {}

    def _kind(self, agent: str) -> Hashable:
        ends = [end is None or agent in end for fault in self._blocks for end in (fault.source, fault.to)]
        return self._faults.sides.get(agent), tuple(self._transports.get(agent, ())), *ends

    def is_cut(self, source: str, to: str) -> bool:
        if self._any_block:
            return self._faults.sides.get(source) != self._faults.sides.get(to) or any(
                fault.affects(source, to, fault.transport, [fault.port or ""]) for fault in self._blocks
            )
        transports = self._transports.get(to) or BOTH_TRANSPORTS
        return all(self._faults.is_cut(source, to, transport) for transport in transports)

    def cuts(self, agent: str) -> Cuts:
        if agent not in self._kinds:
            return Cuts()
        kind = self._kinds[agent]
        if kind not in self._cuts:
            outgoing = frozenset(other for other in self._kinds if self.is_cut(agent, other))
            incoming = frozenset(other for other in self._kinds if self.is_cut(other, agent))
            self._cuts[kind] = Cuts(outgoing, outgoing | incoming, outgoing & incoming, incoming)
        cuts = self._cuts[kind]
        if agent in cuts.either_way:  # a fault such as `cut all` separates the agents of one kind
            return Cuts(*(agents - {agent} for agents in cuts))
        return cuts

    def cause(self, one: str, other: str) -> Fault:
        """The oldest fault that blocks anything between two agents, whose link must be cut."""
        kinds = self._kinds[one], self._kinds[other]
        if kinds not in self._causes:
            self._causes[kinds] = next(
                fault
                for fault in self._active
                if other in Connectivity([fault], [one, other], {}, any_block=True).cuts(one).either_way
            )
        return self._causes[kinds]

    def causes(self, agent: str, cut_off: frozenset[str]) -> dict[Fault, frozenset[str]]:
        """For each fault, the agents in `cut_off` whose link to `agent` it has cut; see `cause`."""
        blocks = [fault for fault in self._active if is_block(fault)]
        if cut_off and len(blocks) == 1:  # a shortcut for large pools
            return {blocks[0]: cut_off}
        found: dict[Fault, list[str]] = {}
        for other in sorted(cut_off):
            found.setdefault(self.cause(agent, other), []).append(other)
        return {fault: frozenset(others) for fault, others in found.items()}

    def reached_from(self, sources: Collection[str], among: Set[str]) -> set[str]:
        """The sources, and the agents in `among` that their messages can reach, directly or through each other."""
        return self._closure(sources, among, attrgetter("outgoing"))

    def reaching(self, targets: Collection[str], among: Set[str]) -> set[str]:
        """The targets, and the agents in `among` whose messages can reach them, directly or through each other."""
        return self._closure(targets, among, attrgetter("incoming"))

    def connected_to(self, sources: Collection[str], among: Set[str]) -> set[str]:
        """Like `reached_from`, but only over links that work in both directions."""
        return self._closure(sources, among, attrgetter("either_way"))

    def _closure(self, sources: Collection[str], among: Set[str], cut_off: Callable[[Cuts], Set[str]]) -> set[str]:
        unreached = set(among).difference(sources)
        senders = list(sources)
        kinds = set()
        while senders and unreached:
            sender = senders.pop()
            if (kind := self._kinds.get(sender)) not in kinds:
                kinds.add(kind)
                reached = unreached - cut_off(self.cuts(sender))
                unreached -= reached
                senders += reached
        return {*among, *sources} - unreached

    def clique(self, agents: Collection[str]) -> set[str]:
        """A subset of the agents in which all reach each other directly, and to which none can be added.

        Agents with few cuts come first, so it is usually the largest such set.
        """
        if not self.has_cuts:
            return set(agents)
        candidates = frozenset(agents)
        chosen: set[str] = set()
        for agent in sorted(candidates, key=lambda name: (len(candidates & self.cuts(name).either_way), name)):
            if chosen.isdisjoint(self.cuts(agent).either_way):
                chosen.add(agent)
        return chosen

    def quorum(self, running: Set[str], size: int) -> set[str]:
        """The running servers that are certain to reach a leader. Empty without a connected majority of `size`.

        Of three servers, `cut 1<>2` leaves only moot-3. Any of the three can be elected, and only moot-3 reaches both
        others.
        """
        majority = self.clique(running)
        if 2 * len(majority) <= size:
            return set()
        possible_leaders = self.reached_from(majority, running)
        return {server for server in majority if possible_leaders.isdisjoint(self.cuts(server).either_way)}
