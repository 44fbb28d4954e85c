"""Finds the observers that can hear of a leave, a force-leave, a prune or a user event.

Members detect a crash by themselves, but they learn of these only from each other. So an observer is blamed only for
news that a running process still has, and that has a path to it.

For example, moot-1 sends an event at 10 s, while moot-3 is cut off until 40 s. The time that moot-3 has to receive it
starts at 40 s. If all members that had the event are killed at 30 s, moot-3 need not receive it at all.
"""

from collections.abc import Callable, Collection, Mapping
from functools import cache
from math import inf
from operator import attrgetter, itemgetter

from moot.gossip.faults.model import MessageKind
from moot.lab.checks.context import CheckContext
from moot.lab.checks.properties import Exemption
from moot.lab.history.records import RESOLUTION
from moot.lab.language.views import Status
from moot.lab.world.connectivity import is_block
from moot.lab.world.epochs import Disturbance, Epoch
from moot.lab.world.processes import Process, Span
from moot.lab.world.world import World


class News:
    """One piece of news, and the processes that have it.

    At least one of the `sources` has had it from the start. `shown_at` says when each other process showed that it
    has it. If the news travels only in one `kind` of gossip message, a `drop` of that kind blocks it.
    """

    def __init__(
        self,
        context: CheckContext,
        disturbance: Disturbance,
        sources: Collection[Process],
        shown_at: Mapping[Process, float],
        kind: MessageKind | None = None,
    ) -> None:
        self.disturbance = disturbance
        self._context = context
        self._sources = sorted(sources, key=attrgetter("number"))  # so that a verdict always names the same one
        self._shown_at = shown_at
        self._kind = kind
        self._within_reach: Callable[[Epoch], dict[str, Disturbance]] = cache(self._find_within_reach)
        self._exemption: Callable[[Epoch], Exemption] = cache(self._find_exemption)

    def precondition(self, epoch: Epoch, observer: str) -> Disturbance | Exemption:
        return self._within_reach(epoch).get(observer) or self._exemption(epoch)

    def _find_within_reach(self, epoch: Epoch) -> dict[str, Disturbance]:
        """The agents that the news can reach during an epoch, each with the time from which it can."""

        def is_awake(process: Process) -> bool:
            return process.covers(epoch.began) and process.agent in epoch.gossiping

        found: dict[str, Disturbance] = {}
        if self._sources and all(map(is_awake, self._sources)):
            first, *others = (process.agent for process in self._sources)
            if (reached := self._reached_from(first, epoch)).issuperset(others):
                found = dict.fromkeys(reached, self.disturbance)
        for holder, at in sorted(self._shown_at.items(), key=itemgetter(1)):
            if at < epoch.ended and is_awake(holder) and holder.agent not in found:
                since = self.disturbance if at <= epoch.began else Disturbance(at, f"{holder.agent} had the news")
                found |= dict.fromkeys(self._reached_from(holder.agent, epoch), since)
        return found

    def _reached_from(self, holder: str, epoch: Epoch) -> set[str]:
        """The agents to which `holder` can pass the news. It does not cross a split that no member can repair."""
        connected = epoch.links_for(self._kind).connected_to([holder], epoch.gossiping)
        return connected.intersection(self._context.sides(epoch).of(holder))

    def _find_exemption(self, epoch: Epoch) -> Exemption:
        for source in self._sources:
            if not source.covers(epoch.began):
                return Exemption(f"the exit of {source.agent}")
            if source.agent not in epoch.awake:
                return Exemption(f"pause {source.agent}")
        blocking = (fault for fault in epoch.faults if is_block(fault) or fault in epoch.drops(self._kind))
        return Exemption(next(map(self._context.world.name_of, blocking), "news that no process has"))


def shown_after(
    world: World, member: str, statuses: Callable[[Process], Collection[Status]], at: float
) -> dict[Process, float]:
    """When each process that was up at a time changed its entry for a member to one of its `statuses`."""
    found = {}
    for process in world.processes:
        if process.covers(at):
            wanted = statuses(process)
            before = max(at - 2 * RESOLUTION, process.began)  # the empty list of a new process shows nothing
            if world.claims.at(process.agent, member, before).status not in wanted:
                found[process] = world.claims.first_time(process.agent, member, wanted, Span(at, process.ended))
    return {process: shown_at for process, shown_at in found.items() if shown_at < inf}
