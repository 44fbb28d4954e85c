"""Says what a passed run has not shown: wrong entries at its end, unread lists, unnoticed joins and partitions.

For example, a run ends during `cut 2>3`, and moot-1 lists the running moot-3 as failed. The cut excuses that, so the
run passes, but its result mentions the entry.
"""

from collections.abc import Callable, Collection, Iterator, Set
from functools import cache
from math import inf

from moot.lab.checks.builtin.convergence import Convergence, DownIsGone, RunningIsAlive
from moot.lab.checks.builtin.detection import Detection, LossIsNoticed
from moot.lab.checks.builtin.metadata import MetadataIsCurrent
from moot.lab.checks.builtin.removals import (
    ForcedLeaveIsShown,
    LeaveIsShown,
    LeftStaysLeft,
    PrunedIsUnlisted,
    PruneRemovesDead,
)
from moot.lab.checks.builtin.unheard import UnheardIsGone
from moot.lab.checks.checker import Checker
from moot.lab.checks.context import CheckContext
from moot.lab.checks.gaps import list_gaps
from moot.lab.checks.properties import CheckWindow, Exemption, Property
from moot.lab.checks.verdicts import took
from moot.lab.history.records import Seen
from moot.lab.history.symptoms import Claim, Truth
from moot.lab.language.operations import Fault, LinkOperation
from moot.lab.language.views import GONE, Status
from moot.lab.world.connectivity import Connectivity, is_block
from moot.lab.world.processes import Process, Span


class _AliveIfWithinReach(RunningIsAlive):
    """While a partition lasts, it is right to list the other side as gone, and wrong to list it as running."""

    def __init__(self, context: CheckContext) -> None:
        super().__init__(context, within=inf)
        last = context.epochs.last
        self._listeners: Callable[[str], set[str]] = cache(
            lambda member: last.links.reached_from([each.agent for each in last.processes_of(member)], last.awake)
        )

    def truth(self, window: CheckWindow, member: str) -> Truth:
        is_heard = not window.epoch.links.has_cuts or window.observer.agent in self._listeners(member)
        return Truth.RUNNING if is_heard else Truth.UNREACHABLE

    def wrong_claim(self, seen: Seen, window: CheckWindow) -> Claim | None:
        if self.truth(window, seen.subject) is Truth.RUNNING:
            return super().wrong_claim(seen, window)
        return None if seen.status in GONE else Claim.of(seen.status)


def unchecked_end(context: CheckContext, checks: Collection[str]) -> str:
    """A clause about a wrong entry at the end of a run, which has passed these checks. Empty if there is none."""
    alive = _AliveIfWithinReach(context)
    properties: list[tuple[type[Checker], Property[str]]] = [
        (Convergence, DownIsGone(context)),
        (Detection, LossIsNoticed(context)),
        (Convergence, UnheardIsGone(context)),
        (Convergence, alive),
        (LeftStaysLeft, LeaveIsShown(context)),
        (LeftStaysLeft, ForcedLeaveIsShown(context)),
        (PruneRemovesDead, PrunedIsUnlisted(context)),
        (Convergence, MetadataIsCurrent(alive)),
    ]
    for checker, prop in properties:
        for text, exemption in _wrong_entries(context, prop):
            if checker.check_name() not in checks:
                reason = f"`{checker.check_name()}` was not checked"
            else:
                reason = f"of {exemption.cause}" if exemption else "the run ended too early"
            return f"in the end {text}; that was not judged, because {reason}"
    return ""


def excused_silence(context: CheckContext) -> str:
    """A clause about the longest time in which a list could not be read. Empty if there is none."""
    gaps = [
        (gap, process.agent)
        for process in context.processes
        for gap in list_gaps(context, process)
        if gap.began > max(process.first_answer_at, context.world.ready_at)
    ]
    if not gaps:
        return ""
    gap, agent = max(gaps, key=lambda pair: pair[0].seconds)
    return f"{agent} was not judged while it did not answer, from {gap.began:.1f}s to {gap.ended:.1f}s"


def unnoticed_join(context: CheckContext) -> str:
    """A clause about a process that had time to join, but exited before a peer listed it. Empty if there is none."""
    world = context.world
    observers = {agent for agent in context.observers if world.capabilities[agent].has_list}
    for process in world.processes:
        if process.exit is None or process.agent not in observers:
            continue
        peers = observers - {process.agent}
        life = Span(process.began, process.ended)
        was_listed = any(world.claims.first_time(peer, process.member, [Status.ALIVE], life) < inf for peer in peers)
        if not was_listed and _had_time_to_join(context, process, peers):
            agent = process.agent
            return f"no peer listed {agent} as alive before it exited; to test its join, wait for `{agent} alive`"
    return ""


def _had_time_to_join(context: CheckContext, process: Process, peers: Set[str]) -> bool:
    """Whether a process could find one of these peers for a while, undisturbed by faults and pauses."""
    return any(
        process.covers(epoch.began)
        and epoch.is_calm
        and epoch.span.lasts(context.shortest + context.polling)
        and not peers.isdisjoint(context.sides(epoch).of(process.agent))
        for epoch in context.epochs.during(Span(process.began, process.ended))
    )


def unnoticed_partition(context: CheckContext) -> str:
    """A clause about a fault that separated members, although no view dropped one. Empty if there is none."""
    for span, fault in context.epochs.faults:
        if is_block(fault) and _is_unnoticed(context, fault, span):
            seconds = round(min(span.ended, context.world.end) - span.began, 1)
            is_partial = isinstance(fault, LinkOperation) and (fault.links.protocol or fault.links.port)
            advice = "block all protocols and ports" if is_partial else "make it longer"
            return (
                f"no view dropped a member in response to `{context.world.name_of(fault)}`, "
                f"which lasted {took(seconds)}; {advice} to test whether members notice it"
            )
    return ""


def _is_unnoticed(context: CheckContext, fault: Fault, span: Span) -> bool:
    """Whether a fault cut running members off from observers, and neither end dropped the other.

    If the fault was shorter than `World.aftermath`, a suspicion is enough, because it need not have expired yet.
    Unlike the checks, this assumes that members only use the port and the protocols on which they listen for gossip.
    """
    world, epoch = context.world, context.epochs.at(span.began)
    links = Connectivity([fault], world.by_agent, world.transports)
    watched = Span(span.began, span.ended + context.polling + context.shortest)
    is_brief = min(span.ended, world.end) - span.began < world.aftermath

    def unheard_by(observer: str) -> frozenset[str]:
        return epoch.awake - epoch.links.reaching([observer], epoch.awake)

    def has_reacted(observer: str, member: str) -> bool:
        _, *changes = world.claims.timeline(observer, member, watched)
        return any(seen.status in GONE or (is_brief and seen.suspected) for _, seen in changes)

    def could_show_it(observer: str, member: str) -> bool:
        if world.needs_majority(observer, member) and not epoch.has_quorum(observer):
            return False
        is_readable = not any(gap.overlaps(*span) for gap in list_gaps(context, epoch.up[observer]))
        return is_readable and world.claims.at(observer, member, span.began).status not in GONE

    pairs = [
        (observer, member)
        for observer in epoch.awake
        for member in links.cuts(observer).incoming & unheard_by(observer)
    ]
    if any(has_reacted(observer, member) or has_reacted(member, observer) for observer, member in pairs):
        return False
    return any(could_show_it(observer, member) for observer, member in pairs)


def _wrong_entries(context: CheckContext, prop: Property[str]) -> Iterator[tuple[str, Exemption | None]]:
    epoch = context.epochs.last
    for agent, observer in epoch.up.items():
        if agent not in epoch.awake or not observer.start.capabilities.has_list or not observer.is_readable:
            continue
        window = CheckWindow(Span(context.world.end, inf), observer, epoch.disturbance, epoch)
        for member in prop.subjects(agent):
            wrong = next(
                (each for each in prop.wrong_spans(window, member) if each.span.covers(context.world.end)), None
            )
            if wrong and (precondition := prop.precondition(epoch, observer, member)):
                yield wrong.describe().sentence(), precondition if isinstance(precondition, Exemption) else None
