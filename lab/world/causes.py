"""Finds the operation, fault or exit that triggered a change in a view.

The trigger is not always the latest operation. Suppose that moot-3 is paused at 10 s, and moot-5 is killed at 12 s.
If moot-1 lists moot-3 as failed at 16 s, the trigger is the pause. If it lists moot-3 as alive again after `resume
3`, the trigger is the end of that pause.

In general, an accusation is traced to the cause of its excuse (see `excuses`), and a return to the end of that cause.
A missing majority can be an excuse, but is never a trigger. New tags or versions are traced to the request or the
start that gave them to the member, however late they arrive.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import cache, cached_property
from math import inf
from operator import attrgetter
from typing import Final, NamedTuple

from msgspec.structs import replace

from moot.gossip.faults.model import FORGED_NAMES
from moot.lab.history.records import RESOLUTION, EventDelivered, Refuted, Seen
from moot.lab.language import operations as op
from moot.lab.language.selectors import original_of
from moot.lab.language.views import Status
from moot.lab.world.epochs import Epochs
from moot.lab.world.excuses import ALWAYS_EXCUSING, Cause, Excuse, ExcuseKind, Excuses
from moot.lab.world.stale_entries import request_behind
from moot.lab.world.world import World

SPREADING: Final = 4.0
"""How many seconds gossip may take to reach all members."""
_EXPLAINING: Final = ALWAYS_EXCUSING | {ExcuseKind.DEGRADED_MEMBER, ExcuseKind.NOISE}
_TIME: Final = attrgetter("at")
_BEGAN: Final = attrgetter("began")


class Trigger(NamedTuple):
    """At time `at`, a request was sent, a fault began or ended, or the process of an agent changed."""

    at: float
    about: op.Operation | str
    """The request, the fault, or the agent."""


class _Separation(NamedTuple):
    """The cause of an excuse, which has kept a member's messages from some observers, ended at time `at`."""

    at: float
    about: op.Operation | str
    excuse: Excuse

    def has_separated(self, seen: Seen) -> bool:
        return seen.observer in self.excuse.origin and self.excuse.span.began <= seen.at + RESOLUTION


class Causes:
    """Finds the request, fault or change of a process that most likely led to a record.

    Each method returns None if there is none. Make a new instance when the world's facts change.
    """

    def __init__(self, world: World) -> None:
        self._world = world
        self._excuses = Excuses(world, Epochs(world, shortest=0.0))
        self._accusations: dict[int, Cause | None] = {}
        """The causes found so far, by the `id` of a record that the world keeps. A return needs them again."""
        self._separations: Callable[[str], list[_Separation]] = cache(self._find_separations)

    def of_view(self, seen: Seen) -> Trigger | None:
        """The trigger of a change in a member list. The world must have `keeps_past` set."""
        if seen.observer not in self._world.by_agent:
            return None
        if seen.subject in FORGED_NAMES:
            return self._of_forgery(seen.at)
        before = self._states_before(seen)
        if before and _is_update(before[0], seen):
            return self._of_update(before[0], seen)
        if _is_accusation(seen):
            cause = self._accusations[id(seen)] = self._cause_of_accusation([seen, *before])
            return _start_of(cause)
        return self._of_return(seen, before) if before else self._of_discovery(seen)

    def of_refutation(self, refuted: Refuted) -> Trigger | None:
        member, at = original_of(refuted.agent), refuted.at
        excuses = self._excuses.during(member, at - self._world.aftermath, at)
        cause = _likeliest(excuses, at, {member, refuted.accuser})
        return _end_of(cause, at) or _start_of(cause)

    def of_event(self, event: EventDelivered) -> Trigger | None:
        sent = _newest_first(self._events.get((event.name, event.payload), []), event.at + 2 * RESOLUTION)
        return next(sent, None) or self._of_forgery(event.at)

    def of_value(self, at: float) -> Trigger | None:
        """The latest trigger that could have changed a value. The lab does not know what a program's values mean."""
        earlier = bisect_right(self._disturbing, at + RESOLUTION, key=_TIME)
        return _latest(self._disturbing[max(0, earlier - 1) : earlier], at - 2 * self._world.aftermath, at)

    def _of_forgery(self, at: float) -> Trigger | None:
        floods = (Trigger(span.began, fault) for span, fault in self._world.faults if isinstance(fault, op.Flood))
        return _latest(floods, -inf, at)

    def _of_update(self, before: Seen, seen: Seen) -> Trigger | None:
        """Why an entry has new tags or versions: a `tag`, a `call`, or a start of the member."""
        world = self._world
        # look for the latest time at which the member has listed itself with the new or the old metadata
        for process in _newest_first(world.by_member.get(seen.subject, []), seen.at, _BEGAN):
            entries = world.metadata.own_entries(process)
            if not entries or entries[0].at > seen.at:  # it has only just started
                return Trigger(process.began, process.agent)
            for own in _newest_first(entries, seen.at):
                if own.metadata == seen.metadata:
                    return Trigger(process.began, process.agent) if own is entries[0] else self._of_own_change(own)
                if own.metadata == before.metadata:  # its own list is about to be polled
                    return self._of_own_change(replace(seen, observer=seen.subject))
        return None

    def _of_own_change(self, own: Seen) -> Trigger | None:
        request = request_behind(self._world, own)
        return None if request is None else Trigger(request.began, request.operation)

    # accusations

    def _states_before(self, seen: Seen) -> list[Seen]:
        """The earlier states of an entry, newest first, back to the last one that was alive and not suspected.

        States from before the observer's last start are left out, because a new process begins with an empty list.
        """
        process = self._world.process_at(seen.observer, seen.at)
        since = -inf if process is None else process.began
        newest_first = _newest_first(self._world.claims.changes(seen.observer, seen.subject), seen.at)
        for state in newest_first:
            if state is seen:
                break
        states = []
        for state in newest_first:
            if state.at < since or (state.at == since and state.status is Status.NONE):
                break
            states.append(state)
            if not _is_accusation(state):
                break
        return states

    def _cause_of_accusation(self, states: list[Seen]) -> Cause | None:
        """The cause of the newest accusation that has one. `states` are those of one entry, newest first."""
        alive_at = -inf if _is_accusation(states[-1]) else states[-1].at
        for seen in filter(_is_accusation, states):
            excuses = list(self._excuses.explaining(seen, _EXPLAINING, self._world.aftermath))
            is_departure = seen.status in (Status.LEAVING, Status.LEFT, Status.NONE)
            cause = self._cause_of_departure(seen, excuses, alive_at) if is_departure else None
            others = (excuse for excuse in excuses if excuse.kind is not ExcuseKind.REMOVAL or not is_departure)
            if cause := cause or _likeliest(others, seen.at, {seen.accuser or seen.observer, seen.subject}):
                return cause
        return None

    def _cause_of_departure(self, seen: Seen, excuses: list[Excuse], alive_at: float) -> Cause | None:
        """Why a member is listed as leaving or left, or is unlisted: its latest `SILENCE` or `REMOVAL`.

        A silence counts while it lasts. A removal counts until the observer has listed the member as alive again, but
        for at least `SPREADING` seconds.
        """
        silences = (each for each in excuses if each.kind is ExcuseKind.SILENCE and each.span.ended >= seen.at)
        since = min(alive_at, seen.at - SPREADING)
        removals = (
            each
            for each in self._excuses.during(seen.subject, since, seen.at)
            if each.kind is ExcuseKind.REMOVAL and each.cause.span.ended >= since
        )
        causes = [excuse.cause for excuse in (*removals, *silences)]
        return max(causes, key=lambda cause: cause.span.began, default=None)

    # returns

    def _of_return(self, seen: Seen, before: list[Seen]) -> Trigger | None:
        """Why a member is listed as alive again: a start, a join, or the end of a fault.

        If none of these has happened, the member has refuted the accusation, so both have the same trigger.
        """
        cause = self._accusations.pop(id(before[0]), None) or self._cause_of_accusation(before)
        since = max(before[0].at - SPREADING, cause.span.began + 2 * RESOLUTION if cause else -inf)
        repair = self._last_repair(seen, since, with_joins=before[0].status is not Status.ALIVE)
        return repair or _end_of(cause, seen.at) or _start_of(cause)

    def _of_discovery(self, seen: Seen) -> Trigger | None:
        since = seen.at - 2 * self._world.aftermath
        triggers = [self._last_repair(seen, since, with_joins=True)]
        if sender := self._world.process_at(seen.sender, seen.at):  # a new agent can connect two pools
            triggers.append(Trigger(sender.began, sender.agent))
        return _latest(filter(None, triggers), since, seen.at)

    def _last_repair(self, seen: Seen, since: float, *, with_joins: bool) -> Trigger | None:
        """The latest trigger since a time that can have brought an observer and a member together."""
        world, until = self._world, seen.at + 2 * RESOLUTION
        found = [
            Trigger(process.began, process.agent)
            for processes in (world.by_member.get(seen.subject, []), world.by_agent[seen.observer])
            for process in _between(processes, since, until, _BEGAN)
        ]
        separations = _between(self._separations(seen.subject), since, seen.at + RESOLUTION)
        found += [Trigger(each.at, each.about) for each in separations if each.has_separated(seen)]
        return _latest([*found, *_between(self._joins, since, until)] if with_joins else found, since, seen.at)

    def _find_separations(self, member: str) -> list[_Separation]:
        excuses = self._excuses.during(member, -inf, inf)
        found = (
            _Separation(end.at, end.about, excuse)
            for excuse in excuses
            if excuse.kind in (ExcuseKind.SILENCE, ExcuseKind.MISSED_MESSAGES) and (end := _end_of(excuse.cause, inf))
        )
        return sorted(found, key=_TIME)

    @cached_property
    def _events(self) -> dict[tuple[str, str], list[Trigger]]:
        """The requests that have sent an event, by its name and payload."""
        sent: dict[tuple[str, str], list[Trigger]] = {}
        for trigger in self._triggers:
            if isinstance(trigger.about, op.SendEvent):
                sent.setdefault((trigger.about.name, trigger.about.payload), []).append(trigger)
        return sent

    @cached_property
    def _joins(self) -> list[Trigger]:
        return [trigger for trigger in self._triggers if isinstance(trigger.about, op.Join)]

    @cached_property
    def _disturbing(self) -> list[Trigger]:
        """The triggers that can change a value. An event, a tag or a duplicated message cannot."""
        return [each for each in self._triggers if not isinstance(each.about, op.SendEvent | op.Tag | op.Duplicate)]

    @cached_property
    def _triggers(self) -> list[Trigger]:
        """All triggers in order, without the requests that have failed."""
        world = self._world
        requests = (command for command in world.commands if isinstance(command.operation, op.Request))
        found = [Trigger(request.began, request.operation) for request in requests if not request.error]
        found += [Trigger(at, fault) for span, fault in world.faults for at in span]
        for process in world.processes:
            spans = ((process.began, process.ended), *process.pauses, *process.leaves)
            found += [Trigger(at, process.agent) for span in spans for at in span]
        return sorted((trigger for trigger in found if trigger.at < inf), key=_TIME)


def _is_accusation(seen: Seen) -> bool:
    return seen.status is not Status.ALIVE or seen.suspected


def _is_update(before: Seen, after: Seen) -> bool:
    """Whether an entry has kept its status, but has other tags or versions."""
    has_same_status = (before.status, before.suspected) == (after.status, after.suspected)
    return has_same_status and None not in (before.metadata, after.metadata) and before.metadata != after.metadata


def _likeliest(excuses: Iterable[Excuse], at: float, involved: set[str]) -> Cause | None:
    """The cause that best explains something at time `at`.

    That is a cause which is still in effect, or else the one whose effect ended last. After its end, a cause stays in
    effect for as long as it has lasted, up to `SPREADING` seconds. So a pause from 10 s to 12 s is in effect until
    14 s. In a tie, the most direct kind wins, and noise that touches none of the `involved` agents comes last.
    """

    def distance(excuse: Excuse) -> tuple[float, int, bool, float]:
        about = excuse.cause.about
        named = op.names_in(about) if excuse.kind is ExcuseKind.NOISE and isinstance(about, op.Fault) else []
        is_elsewhere = bool(named) and involved.isdisjoint(named)
        over_at = excuse.span.ended + min(SPREADING, excuse.cause.span.seconds)
        return max(0.0, at - over_at), excuse.kind, is_elsewhere, -excuse.span.ended

    possible = [excuse for excuse in excuses if excuse.cause.about is not None]
    if len(possible) < 2:
        return possible[0].cause if possible else None
    return min(possible, key=distance).cause


def _start_of(cause: Cause | None) -> Trigger | None:
    return None if cause is None or cause.about is None else Trigger(cause.span.began, cause.about)


def _end_of(cause: Cause | None, now: float) -> Trigger | None:
    """The end of a fault or of a state of a process, if that is over. The end of a request triggers nothing."""
    if cause is None or not isinstance(cause.about, op.Fault | str) or cause.span.ended > now + RESOLUTION:
        return None
    return Trigger(cause.span.ended, cause.about)


def _latest(triggers: Iterable[Trigger], since: float, until: float) -> Trigger | None:
    return max((each for each in triggers if since <= each.at <= until + 2 * RESOLUTION), key=_TIME, default=None)


def _between[T](items: Sequence[T], since: float, until: float, time: Callable[[T], float] = _TIME) -> Sequence[T]:
    """The part of a sorted list that lies in an interval."""
    return items[bisect_left(items, since, key=time) : bisect_right(items, until, key=time)]


def _newest_first[T](items: Sequence[T], until: float, time: Callable[[T], float] = _TIME) -> Iterator[T]:
    """Walk backwards through a sorted list from a time on, without copying it."""
    return map(items.__getitem__, reversed(range(bisect_right(items, until, key=time))))
