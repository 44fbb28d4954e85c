"""A member's fate is what last happened to it.

A search draws the operations that suit a member's fate, and tells failures with the same symptom apart by it.
"""

import enum
from collections.abc import Iterator, Sequence
from itertools import pairwise
from math import inf
from typing import Final, NamedTuple

from moot.gossip.faults.model import MessageKind
from moot.lab.history.records import RESOLUTION
from moot.lab.world.epochs import Epoch, Epochs
from moot.lab.world.processes import Process, Span
from moot.lab.world.world import Removal, World

SPREAD_TIME: Final = 10.0
"""For how many seconds gossip spreads a removal, at the pace 1."""


class PriorEvent(enum.StrEnum):
    """The values can follow the word "after" in a name, as in `running-as-leaving-after-pause`."""

    PAUSE = "pause"
    CUT = "cut"
    """A fault has cut its link to another member."""
    CRASH = "crash"
    LEAVE = "leave"
    FORCE_LEAVE = "force-leave"
    MISSED_FORCE_LEAVE = "missed-force-leave"
    """It was forced out while it was up, but it may not have heard of that, or not have been able to refute it."""
    PRUNE = "prune"
    """It was pruned while it was down or leaving."""
    MISSED_PRUNE = "missed-prune"
    """The same, but a fault, a pause or a wrong view has kept the news from a member."""
    IGNORED_PRUNE = "ignored-prune"
    """The same, but even the member that carried it out has kept the entry."""
    LIVE_PRUNE = "live-prune"
    """It was pruned while it was running or paused, or it started before the prune was done."""
    RESTART = "restart"
    """It has started again after a crash."""
    REJOIN = "rejoin"
    """It has started again after a leave, a force-leave or a prune."""
    MOVE = "move"
    """It has started at another address, or has got a clone there."""


_LASTING_WHILE_DOWN: Final = (PriorEvent.IGNORED_PRUNE, PriorEvent.PRUNE, PriorEvent.MISSED_PRUNE)
"""A member that is down stays pruned, so these outweigh all that follows them, and each outweighs the next."""
_LASTING_WHILE_UP: Final = (PriorEvent.LIVE_PRUNE, PriorEvent.MOVE)
"""The same for a member that is up, which may never recover from these."""
_ONCE_RECOVERED: Final = {PriorEvent.LIVE_PRUNE: PriorEvent.REJOIN, PriorEvent.MOVE: PriorEvent.RESTART}
"""If it does recover, these are no more special than any other return."""


class _Event(NamedTuple):
    at: float
    prior_event: PriorEvent


def prior_event_of(world: World, epochs: Epochs, member: str, at: float) -> PriorEvent | None:
    """A member's latest fate before a time, or None if it has none. Some fates outlast later ones."""
    events = sorted(event for event in _events(world, epochs, member) if event.at < at)
    processes = [process for process in world.by_member.get(member, ()) if process.began < at]
    stopped_at = max((process.stopped_at for process in processes), default=inf)
    if stopped_at < at:
        return _decisive([event.prior_event for event in events if event.at >= stopped_at], _LASTING_WHILE_DOWN)
    prior_events = [
        _ONCE_RECOVERED[prior_event]
        if prior_event in _ONCE_RECOVERED and _has_recovered(world, epochs, member, Span(since, at))
        else prior_event
        for since, prior_event in events
    ]
    return _decisive(prior_events, _LASTING_WHILE_UP)


def _decisive(prior_events: Sequence[PriorEvent], lasting: Sequence[PriorEvent]) -> PriorEvent | None:
    return next(
        (prior_event for prior_event in lasting if prior_event in prior_events),
        prior_events[-1] if prior_events else None,
    )


def _has_recovered(world: World, epochs: Epochs, member: str, span: Span) -> bool:
    """Whether all views were right about a running member at some time well inside an interval."""
    inside = Span(span.began + world.aftermath, span.ended - world.aftermath)
    for epoch in epochs.during(inside) if inside.seconds > 0 else ():
        at = min(epoch.ended - RESOLUTION, inside.ended)
        processes = epoch.processes_of(member)
        if len(processes) == 1 and world.is_back(member, epoch.pool_of(processes[0].agent), at):
            return True
    return False


def latest_prior_event(world: World, epochs: Epochs, at: float) -> PriorEvent | None:
    """The latest fate of any member before a time."""
    events = (event for member in world.by_member for event in _events(world, epochs, member) if event.at < at)
    latest = max(events, default=None)
    return None if latest is None else latest.prior_event


def _events(world: World, epochs: Epochs, member: str) -> Iterator[_Event]:
    processes = world.by_member.get(member, [])
    for process in processes:
        yield from (_Event(pause.began, PriorEvent.PAUSE) for pause in process.pauses)
        if process.exit is not None or process.leaves:
            is_leave = process.stopped_at < process.ended or process.has_left
            yield _Event(process.stopped_at, PriorEvent.LEAVE if is_leave else PriorEvent.CRASH)
    for before, process in pairwise(processes):
        yield _Event(process.began, _return(world, before, process))
    for earlier, epoch in zip([None, *epochs], epochs, strict=False):
        if _cut_off_from(epoch, member) - _cut_off_from(earlier, member):
            yield _Event(epoch.began, PriorEvent.CUT)
    yield from (
        _Event(each.at, _prior_event_after(world, epochs, each)) for each in world.removals if each.member == member
    )


def _cut_off_from(epoch: Epoch | None, member: str) -> frozenset[str]:
    return frozenset() if epoch is None or member not in epoch.up else epoch.links.cuts(member).either_way


def _return(world: World, before: Process, process: Process) -> PriorEvent:
    if process.address != before.address:
        return PriorEvent.MOVE
    down = Span(before.ended, process.began)
    was_removed = any(each.member == process.member and down.covers(each.at) for each in world.removals)
    return PriorEvent.REJOIN if before.has_left or was_removed else PriorEvent.RESTART


def _prior_event_after(world: World, epochs: Epochs, removal: Removal) -> PriorEvent:
    """A removal that gets lost in a fault has other causes than one that fails on a healthy network."""
    spreading = epochs.during(Span(removal.at, removal.at + SPREAD_TIME * world.time_factor))
    processes = world.by_member.get(removal.member, ())
    running = [each for each in processes if each.began <= removal.done_at and removal.at < each.stopped_at]
    if not removal.is_prune:
        is_missed = any(
            _may_not_hear(world, spreading, process, removal)
            or any(_is_cut_off(epoch, process, MessageKind.JOIN_INTENT) for epoch in spreading)
            for process in running
        )
        return PriorEvent.MISSED_FORCE_LEAVE if is_missed else PriorEvent.FORCE_LEAVE
    if running:
        return PriorEvent.LIVE_PRUNE
    keepers = [process for process in spreading[0].up.values() if _has_kept(world, process, removal)]
    if any(process.agent == removal.sender for process in keepers):
        return PriorEvent.IGNORED_PRUNE
    is_missed = bool(keepers) and all(_may_not_hear(world, spreading, process, removal) for process in keepers)
    return PriorEvent.MISSED_PRUNE if is_missed else PriorEvent.PRUNE


def _has_kept(world: World, observer: Process, prune: Removal) -> bool:
    if observer.member == prune.member:
        return False
    afterwards = Span(prune.at, observer.ended)
    return (
        world.claims.first_time(observer.agent, prune.member, observer.start.capabilities.unlisted, afterwards) == inf
    )


def _may_not_hear(world: World, spreading: Sequence[Epoch], listener: Process, removal: Removal) -> bool:
    if not world.is_in_touch(removal.sender, listener.member, removal.at - 2 * RESOLUTION):
        return True  # members can be out of touch until long after a partition
    return any(
        epoch.noise
        or not epoch.awake >= {listener.agent, removal.sender}
        or _is_cut_off(epoch, listener, MessageKind.LEAVE_INTENT)
        for epoch in spreading
    )


def _is_cut_off(epoch: Epoch, process: Process, kind: MessageKind) -> bool:
    """Whether a kind of message is blocked on any link between a process and another one."""
    return not epoch.links_for(kind).cuts(process.agent).either_way.isdisjoint(epoch.up)
