"""The place of a run's violation in its report: when it happened, and between which members."""

from collections.abc import Iterator
from itertools import pairwise
from math import inf
from typing import Final, NamedTuple

from moot.lab.checks.verdicts import Evidence
from moot.lab.history.history import History
from moot.lab.history.records import Command, Life, Seen
from moot.lab.history.symptoms import STALE_CLAIMS, Claim, Symptom, Truth
from moot.lab.language.operations import Prune
from moot.lab.language.views import Status
from moot.lab.report.wrong_view import ADDRESS_CLAIMS, LIST_CLAIMS
from moot.lab.world.epochs import Epoch, Epochs
from moot.lab.world.processes import Span
from moot.lab.world.stale_entries import differences
from moot.lab.world.world import World

_WRONG_ON_ANY_NETWORK: Final = frozenset({Claim.of(Status.LEAVING), Claim.WRONG_ADDRESS})
"""No fault makes these claims right, so the end of a fault is not when they went wrong."""


class Violation(NamedTuple):
    """The check found the violation at time `at`. `members` are the names in its symptom, with the observer first.

    If an entry is wrong, it went wrong at `since`. From then to `until`, nothing changed in the wrong part of
    that entry, in the two members' processes, or in the links on which it depends. For other violations, both times
    equal `at`.

    For example, c crashes at 10 s, but b lists it as alive until 50 s. With a limit of 30 s, `since` is 10, `at` is
    40, and `until` is 50.
    """

    at: float
    since: float
    until: float
    members: tuple[str, ...] = ()
    is_view: bool = False
    stale: str = ""
    """`tags` or `versions` if only those are wrong in the entry."""


def locate(evidence: Evidence, history: History) -> Violation:
    at, symptom = round(evidence.at, 6), evidence.symptom  # times are rounded as in the history's file
    if symptom is None:
        return Violation(at, at, at)
    members = (symptom.observer, symptom.subject)
    if not symptom.observer or symptom.claim not in LIST_CLAIMS:
        return Violation(at, at, at, members)
    changes = [round(time, 6) for time in _changes(history, symptom, evidence.at)]
    since = max((time for time in changes if time <= at), default=0.0)
    until = min((time for time in changes if time > at), default=max(at, history.records[-1].at))
    stale = symptom.claim.removeprefix("stale-") if symptom.claim in STALE_CLAIMS else ""
    return Violation(at, since, until, members, is_view=True, stale=stale)


def _changes(history: History, symptom: Symptom, at: float) -> list[float]:
    world = World.of(history)
    members = (symptom.observer, symptom.subject)
    is_stale = symptom.claim in STALE_CLAIMS
    times = list(_bounds_of_differences(world, symptom, at)) if is_stale else []
    last_view = None
    for record in history.records:
        match record:
            case Seen() if (record.observer, record.subject) == members and not is_stale:
                view = _disputed_part(record, symptom.claim)
                if view != last_view:
                    times.append(record.at)
                last_view = view
            case Life() if record.agent in members:
                times.append(record.at)
            case Command(operation=Prune(member), error="") if (
                symptom.truth is Truth.PRUNED and symptom.subject in member
            ):
                times.append(record.began)
    if symptom.claim not in _WRONG_ON_ANY_NETWORK:
        for before, after in pairwise(Epochs(world)):
            if _is_reachable(before, symptom) != _is_reachable(after, symptom):
                times.append(after.began)
    return times


def _disputed_part(seen: Seen, claim: Claim) -> tuple[object, ...]:
    """The fields of an entry that a claim is about. A suspected member, for example, is still listed as alive."""
    if claim is Claim.SUSPECT:
        return seen.status, seen.suspected
    return (seen.status, seen.address) if claim in ADDRESS_CLAIMS else (seen.status,)


def _bounds_of_differences(world: World, symptom: Symptom, at: float) -> Iterator[float]:
    """When the entry began or ceased to be stale, since the member's processes last changed before `at`."""
    lives = (time for each in world.by_member[symptom.subject] for time in (each.began, each.ended))
    span = Span(max(time for time in lives if time <= at), inf)
    for difference in differences(world, symptom.observer, symptom.subject, span):
        yield from (time for time in difference.span if time < inf)


def _is_reachable(epoch: Epoch, symptom: Symptom) -> bool:
    observer = symptom.observer
    if observer not in epoch.awake:
        return False
    return symptom.subject in epoch.links.connected_to([observer], epoch.awake & epoch.pool_of(observer))
