"""The part of `detection` that requires a crash to be told from a leave."""

from collections.abc import Iterator

from moot.lab.checks.context import CheckContext
from moot.lab.checks.returns import Absence
from moot.lab.checks.verdicts import Evidence, wrong_view
from moot.lab.history.history import History
from moot.lab.history.records import Command, Life, LifeEvent, RemovalBegan, Seen
from moot.lab.history.symptoms import Truth
from moot.lab.language import operations as op
from moot.lab.language.selectors import original_of
from moot.lab.language.views import Status


def crashes_listed_as_left(context: CheckContext) -> Iterator[Evidence]:
    """Yield evidence for each view that lists a crashed member as left, although nothing has asked for that."""
    world = context.world
    crashed = [process for process in world.processes if process.exit and not process.has_left]
    if not crashed or not _knows_all_requests(context):
        return
    exempt = set(_left_or_removed(context.history))
    for process in (each for each in crashed if each.member not in exempt):
        down = Absence.after(world, process).span
        for observer in context.observers:
            at = world.claims.first_time(observer, process.member, [Status.LEFT], down)
            if at < down.ended:
                contrast = f"although {process.member} had crashed, and no member had forced it to leave"
                seen = world.claims.at(observer, process.member, at)
                yield wrong_view(seen, Truth.DEAD, contrast=contrast).evidence(at)


def _knows_all_requests(context: CheckContext) -> bool:
    """A program with a recipe can force a member out by itself, and a flood sends fake leaves.

    Serf does that only on request. The lab does not see direct requests to it, but a scenario sends none.
    """
    world, is_scenario = context.world, bool(context.history.scenario)
    are_known = all(
        each.is_observed_in_process or (is_scenario and each.is_exact) for each in world.capabilities.values()
    )
    return are_known and not (world.has_flood or world.outsiders)


def _left_or_removed(history: History) -> Iterator[str]:
    """Yield the members that have begun a leave, or that a removal has named, even if that has failed."""
    for record in history.records:
        match record:
            case Seen(status=Status.LEAVING | Status.LEFT) if original_of(record.observer) == record.subject:
                yield record.subject  # the leave after a signal may have no other record
            case Life(what=LifeEvent.LEAVING):
                yield original_of(record.agent)
            case Command(operation=op.ForceLeave(members) | op.Prune(members)):
                yield from map(original_of, members)
            case RemovalBegan():
                yield record.member
