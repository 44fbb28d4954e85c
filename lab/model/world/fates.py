"""A member's fate is what last happened to it.

A search draws the operations that suit a member's fate, and tells failures with the same symptom apart by it.
"""

import enum
from collections.abc import Iterator
from itertools import pairwise
from math import inf
from typing import Final, NamedTuple

from moot.gossip.faults.model import MessageKind
from moot.lab.model.coverage import Observable
from moot.lab.model.views import Status
from moot.lab.model.world import Removal, World
from moot.lab.model.world.epochs import Epoch, Epochs
from moot.lab.model.world.processes import Process, Span

SPREAD_TIME: Final = 10.0
"""For how many seconds gossip spreads a prune, at the pace 1."""


class Fate(enum.StrEnum):
    """The values can follow the word "after" in a name, as in `running-as-leaving-after-pause`."""

    PAUSE = "pause"
    CUT = "cut"
    """A fault has cut its link to another member."""
    CRASH = "crash"
    LEAVE = "leave"
    FORCE_LEAVE = "force-leave"
    PRUNE = "prune"
    """It was pruned while it was down or leaving."""
    MISSED_PRUNE = "missed-prune"
    """The same, while a fault, a pause or a wrong view may have kept the news from a member."""
    LIVE_PRUNE = "live-prune"
    """It was pruned while it was running or paused, or it started before the prune was done."""
    RESTART = "restart"
    """It has started again after a crash."""
    REJOIN = "rejoin"
    """It has started again after a leave, a force-leave or a prune."""
    MOVE = "move"
    """It has started at another address, or has got a clone there."""


_LASTING_WHILE_UP: Final = (Fate.LIVE_PRUNE, Fate.MOVE)
_LASTING_WHILE_DOWN: Final = (Fate.PRUNE, Fate.MISSED_PRUNE)
"""These outweigh all that follows them, and the first outweighs the second."""


class _Event(NamedTuple):
    at: float
    fate: Fate


def fate_of(world: World, epochs: Epochs, member: str, at: float) -> Fate | None:
    """What had last happened to a member before a time, or None if nothing had.

    A member that is down stays pruned. One that is up may never recover from a prune of its running process, or from
    having had two addresses.
    """
    processes = [process for process in world.by_member.get(member, ()) if process.began < at]
    stopped_at = max((process.stopped_at for process in processes), default=inf)
    since, lasting = (stopped_at, _LASTING_WHILE_DOWN) if stopped_at < at else (-inf, _LASTING_WHILE_UP)
    events = sorted(event for event in _events(world, epochs, member) if event.at < at)
    recent = {event.fate for event in events if event.at >= since}
    return next((fate for fate in lasting if fate in recent), events[-1].fate if events else None)


def latest_fate(world: World, epochs: Epochs, at: float) -> Fate | None:
    """What had last happened to any member before a time."""
    events = (event for member in world.by_member for event in _events(world, epochs, member) if event.at < at)
    latest = max(events, default=None)
    return None if latest is None else latest.fate


def _events(world: World, epochs: Epochs, member: str) -> Iterator[_Event]:
    processes = world.by_member.get(member, [])
    for process in processes:
        yield from (_Event(pause.began, Fate.PAUSE) for pause in process.pauses)
        if process.exit is not None or process.leaves:
            is_leave = process.stopped_at < process.ended or process.has_left
            yield _Event(process.stopped_at, Fate.LEAVE if is_leave else Fate.CRASH)
    for before, process in pairwise(processes):
        yield _Event(process.began, _return(world, before, process))
    for earlier, epoch in zip([None, *epochs], epochs, strict=False):
        if _cut_off_from(epoch, member) - _cut_off_from(earlier, member):
            yield _Event(epoch.began, Fate.CUT)
    yield from _removals(world, epochs, member)


def _cut_off_from(epoch: Epoch | None, member: str) -> frozenset[str]:
    return frozenset() if epoch is None or member not in epoch.up else epoch.links.cuts(member).either_way


def _return(world: World, before: Process, process: Process) -> Fate:
    if process.address != before.address:
        return Fate.MOVE
    down = Span(before.ended, process.began)
    was_removed = any(each.member == process.member and down.covers(each.at) for each in world.removals)
    return Fate.REJOIN if before.has_left or was_removed else Fate.RESTART


def _removals(world: World, epochs: Epochs, member: str) -> Iterator[_Event]:
    processes = world.by_member.get(member, ())
    for removal in (each for each in world.removals if each.member == member):
        if not removal.is_prune:
            yield _Event(removal.at, Fate.FORCE_LEAVE)
        elif any(process.began <= removal.done_at and removal.at < process.stopped_at for process in processes):
            yield _Event(removal.at, Fate.LIVE_PRUNE)
        else:
            yield _Event(removal.at, Fate.MISSED_PRUNE if _may_be_missed(world, epochs, removal) else Fate.PRUNE)


def _may_be_missed(world: World, epochs: Epochs, prune: Removal) -> bool:
    spreading = epochs.during(Span(prune.at, prune.at + SPREAD_TIME * world.pace))
    return not all(map(_carries_prunes, spreading)) or _is_out_of_touch(world, spreading[0], prune)


def _is_out_of_touch(world: World, epoch: Epoch, prune: Removal) -> bool:
    """Whether a prune's sender still has a wrong entry for a running member, as it may long after a partition."""
    if prune.sender not in epoch.up or Observable.MEMBERS not in world.coverage[prune.sender].observables:
        return False
    peers = {epoch.up[agent].member for agent in epoch.peers_of(prune.sender)} - {prune.member}
    return any(world.view(prune.sender, peer, prune.at).status is not Status.ALIVE for peer in peers)


def _carries_prunes(epoch: Epoch) -> bool:
    """Whether gossip reliably gets to every process. No push/pull carries a prune."""
    links = epoch.links_for(MessageKind.LEAVE_INTENT)
    is_cut = any(not links.cuts(agent).either_way.isdisjoint(epoch.up) for agent in epoch.up)
    return not is_cut and not epoch.noise and epoch.awake == epoch.up.keys()
