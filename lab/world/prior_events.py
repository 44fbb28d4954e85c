"""Finds the event, such as a pause or a prune, that preceded a symptom.

A search uses it to tell apart failures with the same symptom. If moot-3 is paused at 10 s, resumes at 20 s, and is
still listed as leaving at 90 s, the failure is called `running-as-leaving-after-pause`. A search also chooses the
next operation on a member by it.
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
"""For how many seconds gossip spreads a removal, before `time_factor` is applied."""


class PriorEvent(enum.StrEnum):
    """An event in a member's life. A value follows "after" in a name, as in `running-as-leaving-after-pause`."""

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
    """Like PRUNE, but a fault, a pause or a wrong view has kept another member from hearing of it."""
    IGNORED_PRUNE = "ignored-prune"
    """Like PRUNE, but even the member that carried it out still lists the pruned one."""
    LIVE_PRUNE = "live-prune"
    """It was pruned while it was running or paused, or it started before the prune was done."""
    RESTART = "restart"
    """It has started again after a crash."""
    REJOIN = "rejoin"
    """It has started again after a leave, a force-leave or a prune."""
    MOVE = "move"
    """It has started at another address, or has got a clone there."""


_LASTING_WHILE_DOWN: Final = (PriorEvent.IGNORED_PRUNE, PriorEvent.PRUNE, PriorEvent.MISSED_PRUNE)
"""A member that is down stays pruned, so these take precedence over later events, in this order."""
_LASTING_WHILE_UP: Final = (PriorEvent.LIVE_PRUNE, PriorEvent.MOVE)
"""For a member that is up, these take precedence over later events, because it may never recover from them."""
_ONCE_RECOVERED: Final = {PriorEvent.LIVE_PRUNE: PriorEvent.REJOIN, PriorEvent.MOVE: PriorEvent.RESTART}
"""Once all views list the member correctly again, these count as ordinary starts."""


class _Event(NamedTuple):
    at: float
    kind: PriorEvent


def prior_event_of(world: World, epochs: Epochs, member: str, at: float) -> PriorEvent | None:
    """The last event of a member before a time, or None if nothing has happened to it.

    Some events take precedence over later ones. After `kill 3`, `prune 3` and `force-leave 3`, the result for moot-3
    is the prune.
    """
    events = sorted(event for event in _events(world, epochs, member) if event.at < at)
    processes = [process for process in world.by_member.get(member, ()) if process.began < at]
    stopped_at = max((process.stopped_at for process in processes), default=inf)
    if stopped_at < at:
        return _decisive([event.kind for event in events if event.at >= stopped_at], _LASTING_WHILE_DOWN)
    kinds = [
        _ONCE_RECOVERED[kind]
        if kind in _ONCE_RECOVERED and _has_recovered(world, epochs, member, Span(since, at))
        else kind
        for since, kind in events
    ]
    return _decisive(kinds, _LASTING_WHILE_UP)


def _decisive(kinds: Sequence[PriorEvent], lasting: Sequence[PriorEvent]) -> PriorEvent | None:
    """The first of the `lasting` kinds that has occurred, or else the latest kind."""
    return next((kind for kind in lasting if kind in kinds), kinds[-1] if kinds else None)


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
    """The last event of any member before a time."""
    events = (event for member in world.by_member for event in _events(world, epochs, member) if event.at < at)
    latest = max(events, default=None)
    return None if latest is None else latest.kind


def _events(world: World, epochs: Epochs, member: str) -> Iterator[_Event]:
    processes = world.by_member.get(member, [])
    for process in processes:
        yield from (_Event(pause.began, PriorEvent.PAUSE) for pause in process.pauses)
        if process.exit is not None or process.leaves:
            is_leave = process.stopped_at < process.ended or process.has_left
            yield _Event(process.stopped_at, PriorEvent.LEAVE if is_leave else PriorEvent.CRASH)
    for before, process in pairwise(processes):
        yield _Event(process.began, _kind_of_start(world, before, process))
    for earlier, epoch in zip([None, *epochs], epochs, strict=False):
        if _cut_off_from(epoch, member) - _cut_off_from(earlier, member):
            yield _Event(epoch.began, PriorEvent.CUT)
    yield from (
        _Event(each.at, _kind_of_removal(world, epochs, each)) for each in world.removals if each.member == member
    )


def _cut_off_from(epoch: Epoch | None, member: str) -> frozenset[str]:
    return frozenset() if epoch is None or member not in epoch.up else epoch.links.cuts(member).either_way


def _kind_of_start(world: World, before: Process, process: Process) -> PriorEvent:
    if process.address != before.address:
        return PriorEvent.MOVE
    down = Span(before.ended, process.began)
    was_removed = any(each.member == process.member and down.covers(each.at) for each in world.removals)
    return PriorEvent.REJOIN if before.has_left or was_removed else PriorEvent.RESTART


def _kind_of_removal(world: World, epochs: Epochs, removal: Removal) -> PriorEvent:
    """A removal that a fault may have hidden gets its own kind, because it shows other bugs."""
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
    keepers = [process for process in spreading[0].up.values() if _never_unlisted(world, process, removal)]
    if any(process.agent == removal.sender for process in keepers):
        return PriorEvent.IGNORED_PRUNE
    is_missed = bool(keepers) and all(_may_not_hear(world, spreading, process, removal) for process in keepers)
    return PriorEvent.MISSED_PRUNE if is_missed else PriorEvent.PRUNE


def _never_unlisted(world: World, observer: Process, prune: Removal) -> bool:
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
