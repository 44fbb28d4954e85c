"""Finds the splits of a pool that no program could repair, because operations have removed every way back.

A member can contact only those whose current addresses it has learned, and it has no reason to contact one that has
left. So a pool stays split if, for example, both sides of a partition force each other out.
"""

from collections.abc import Sequence

from moot.lab.checks.timeline import Lifetime, Timeline
from moot.lab.model.history.records import Command
from moot.lab.model.operations import ForceLeave, Leave, Prune, StartOperation
from moot.lab.model.pools import Pools
from moot.lab.model.selectors import Selector
from moot.lab.model.views import Status


def sides_of(run: Timeline, pool: Sequence[str], since: float, until: float) -> list[Selector]:
    """Divide the agents that run from `since` to `until` into the sets that can still find each other."""
    running = [life for agent in pool if (life := run.life_at(agent, since)) is not None]
    lives = [life for life in running if not _is_turned_away(run, life, until)]
    removed = _removed_members(run, until)
    sides = Pools(())
    for observer in lives:
        is_alone = not _has_joined(run, observer, until)
        for subject in lives:
            is_dismissed = subject.member in removed and _lists_as_left(run, observer, subject, until)
            # a new process has addresses to join, but those in a snapshot can be out of date
            should_join = is_alone and subject.address == run.lives[subject.agent][0].address
            if should_join or (_knows_address(run, observer, subject, until) and not is_dismissed):
                sides.merge(observer.agent, subject.agent)
    return sides.split(pool)


def _is_turned_away(run: Timeline, life: Lifetime, until: float) -> bool:
    """Whether a process is alone because its start has failed, as when the command that adds it is refused."""
    for command in run.history.of(Command):
        match command.operation:
            case StartOperation(members) if command.error and life.member in members:
                if command.began <= life.began <= command.at:
                    return not _has_joined(run, life, until)
    return False


def _removed_members(run: Timeline, until: float) -> set[str]:
    removed: set[str] = set()
    for command in run.history.of(Command):
        match command.operation:
            case Leave(members) | ForceLeave(members) | Prune(members) if command.began < until:
                removed.update(members)
    return removed


def _lists_as_left(run: Timeline, observer: Lifetime, subject: Lifetime, until: float) -> bool:
    _, latest = run.course(observer.agent, subject.member, observer.began, until)[-1]
    return latest.status in run.coverage[observer.agent].equivalents(Status.LEFT) | {Status.NONE}


def _knows_address(run: Timeline, observer: Lifetime, subject: Lifetime, until: float) -> bool:
    """Whether the last address at which a process has listed a member is the current one."""
    course = run.course(observer.agent, subject.member, observer.began, until)
    addresses = [seen.address for _, seen in course if seen.status is not Status.NONE]
    return bool(addresses) and not run.is_old_address(subject.member, addresses[-1], subject.began)


def _has_joined(run: Timeline, observer: Lifetime, until: float) -> bool:
    return any(
        run.first_seen(observer.agent, member, [Status.ALIVE], observer.began, until) < until
        for member in run.lives_by_member
        if member != observer.member
    )
