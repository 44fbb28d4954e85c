"""Compares the tags and versions in an entry with those that the member lists for itself.

There is one rule: an entry that is alive must match the member's own. If either is unknown, nothing is judged.

For example, moot-3 sets a tag at 10 s, and its own list shows that at once. moot-1 hears of it at 11 s, so its entry
for moot-3 is stale for one second.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Iterator, Sequence
from math import inf
from operator import attrgetter
from typing import NamedTuple

from moot.lab.history.records import RESOLUTION, Command, Seen
from moot.lab.history.symptoms import Claim
from moot.lab.language import operations as op
from moot.lab.language.views import Status
from moot.lab.world.epochs import is_disturbing
from moot.lab.world.metadata import FREQUENT_CHANGES
from moot.lab.world.processes import Span
from moot.lab.world.world import World


class StaleEntries(NamedTuple):
    """These observers list a member as alive, but with other tags or versions than the member itself does."""

    member: str
    claim: Claim
    observers: list[str]


class Difference(NamedTuple):
    """An entry was stale during `span`. `seen` and `own` are that entry and the member's own at the beginning."""

    span: Span
    claim: Claim
    seen: Seen
    own: Seen


def stale_claim(seen: Seen, own: Seen | None) -> Claim | None:
    """STALE_TAGS or STALE_VERSIONS if an entry breaks the rule, and otherwise None."""
    if own is None or own.metadata is None or seen.metadata is None or seen.status is not Status.ALIVE:
        return None
    if seen.metadata.tags_digest != own.metadata.tags_digest:
        return Claim.STALE_TAGS
    are_known = seen.metadata.versions and own.metadata.versions
    return Claim.STALE_VERSIONS if are_known and seen.metadata.versions != own.metadata.versions else None


def own_entries(world: World, member: str, at: float) -> Sequence[Seen]:
    """How the process that a member had at a time has listed itself. With a clone, no list is the member's own."""
    processes = world.processes_of(member, at)
    return world.metadata.own_entries(processes[0]) if len(processes) == 1 else ()


def own_entry(world: World, member: str, at: float) -> Seen | None:
    """The one of the `own_entries` that was current at a time, or None if it is unknown."""
    return _latest(own_entries(world, member, at), at)


def _latest(entries: Sequence[Seen], at: float) -> Seen | None:
    earlier = bisect_right(entries, at, key=attrgetter("at"))
    return entries[earlier - 1] if earlier else None


def differences(world: World, observer: str, member: str, span: Span) -> Iterator[Difference]:
    """Yield the differences during an interval in which the member keeps its process. The last can end at `inf`.

    A difference ends when the two entries match, or when both have changed. So an entry may keep lagging behind a
    tag that keeps changing, but must not stand still.
    """
    entries = own_entries(world, member, span.began)
    first, last = (bisect_left(entries, at, key=attrgetter("at")) for at in span)
    changes = (*world.claims.states(observer, member, span), *entries[first:last])
    current: Difference | None = None
    for at in sorted({span.began, *(seen.at for seen in changes if span.covers(seen.at))}):
        seen, own = world.claims.at(observer, member, at), _latest(entries, at)
        claim = stale_claim(seen, own)
        if current and (claim is None or (seen.metadata != current.seen.metadata and own is not current.own)):
            yield current._replace(span=Span(current.span.began, at))
            current = None
        if claim and own and not current:
            current = Difference(Span(at, inf), claim, seen, own)
    if current:
        yield current


def is_keeping_up(world: World, observer: str, member: str, now: float) -> bool:
    """Whether a member keeps changing its tags by itself, and an observer's entry keeps changing too.

    The two may never match, as with a tag that has the member's load, so nothing must wait for that. The entry must
    have changed since the last operation, which may have cut the observer off. A workload's requests do not count.
    """
    recently = now - world.aftermath
    changes = own_entries(world, member, now)[-FREQUENT_CHANGES - 1 :][1:]
    if len(changes) < FREQUENT_CHANGES or changes[0].at <= max(recently, tags_polled_at(world)):
        return False
    operations = (command.at for command in reversed(world.commands) if not _may_be_workload(world, command))
    last_operation = next(operations, world.ready_at)
    return world.metadata.updated_at(observer, member) > max(recently, last_operation)


# requests


def may_change_tags(operation: op.Operation) -> bool:
    """The lab does not know what a recipe's own operation does."""
    return isinstance(operation, op.Tag | op.Custom)


def _may_be_workload(world: World, command: Command) -> bool:
    """Whether a test may keep repeating a request while it waits for a goal or a verdict."""
    if isinstance(command.operation, op.Custom):
        return not is_disturbing(world, command)
    return isinstance(command.operation, op.SendEvent | op.SendQuery)


def tags_polled_at(world: World) -> float:
    """The time by which all lists have been read since the last `tag`. `-inf` if there was none."""
    requests = (command for command in reversed(world.commands) if isinstance(command.operation, op.Tag))
    last = next(requests, None)
    return -inf if last is None else last.at + polling_delay(world)


def request_behind(world: World, own: Seen) -> Command | None:
    """The `tag` or `call` during which a member's entry for itself has changed, if there is one."""
    delay = polling_delay(world)
    found = [
        command
        for command in world.commands_during(own.at - delay - RESOLUTION, own.at + RESOLUTION)
        if may_change_tags(command.operation)
        and (isinstance(command.operation, op.Custom) or own.observer in op.names_in(command.operation))
    ]
    unfinished = [command for command in found if own.at <= command.at + RESOLUTION]
    if not unfinished:  # a poll has shown the change late
        return found[-1] if found else None
    # Requests to one member run in order, so it was the next to end. Of those that end together, the last prevails.
    return min(reversed(unfinished), key=attrgetter("at"))


def polling_delay(world: World) -> float:
    """In how many seconds all lists are read again. The second interval is for the poll itself."""
    return 2 * max((each.interval for each in world.capabilities.values() if each.has_list), default=0.0)
