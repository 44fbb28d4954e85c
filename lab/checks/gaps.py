"""Finds the times at which the lab could not observe a running member. A checker that missed them does not hold."""

from collections.abc import Iterator, Sequence
from math import inf
from typing import Final, NamedTuple

from moot.lab.checks.timeline import Lifetime, Span, Timeline
from moot.lab.checks.verdicts import Verdict, too_early, took, unknown
from moot.lab.model.history.records import Listing, Value

BRIEF_GAP: Final = 3.0
"""For how many seconds, plus the polling interval, a member list may be unreadable. One slow poll takes less."""
START_ALLOWANCE: Final = 30.0
"""How many seconds a new process gets to report a value for the first time."""


class _Reading(NamedTuple):
    at: float
    is_readable: bool


def unreadable_list(run: Timeline) -> Verdict | None:
    """An unknown verdict if an observer's member list was unreadable for more than a moment, and otherwise None."""
    listings = run.history.of(Listing)
    for agent in dict.fromkeys(listing.agent for listing in listings if listing.agent in run.observers):
        readings = [_Reading(listing.at, listing.is_readable) for listing in listings if listing.agent == agent]
        for life in run.lives[agent]:
            for gap in _gaps(run, life, readings):
                if gap.ended - gap.began > BRIEF_GAP + run.polling:
                    return _unknown(f"the member list of {agent}", gap)
    return None


def unreadable_value(run: Timeline, name: str, longer_than: float) -> Verdict | None:
    """An unknown verdict if a problem of `longer_than` seconds could hide in a gap of a value, and otherwise None."""
    values = [value for value in run.history.of(Value) if value.name == name]
    programs = {run.coverage[value.agent].program for value in values if value.agent in run.coverage}
    undecided = None
    for life in run.lifetimes:
        if life.agent not in run.observers or run.coverage[life.agent].program not in programs:
            continue
        subject = f"`{name}` of {life.agent}"
        readings = [_Reading(value.at, value.value is not None) for value in values if value.agent == life.agent]
        first = next((at for at, is_readable in readings if is_readable and life.covers(at)), inf)
        for start in _while_running(run, life, Span(life.began, first)):
            if start.ended - start.began > max(START_ALLOWANCE, longer_than + run.polling):
                return _unknown(subject, start)
            if first == inf and start.ended == run.end:
                undecided = too_early(f"{subject} has not been readable since its start", run.end + START_ALLOWANCE)
        for gap in _gaps(run, life, [reading for reading in readings if reading.at >= first]):
            if gap.ended - gap.began > longer_than + run.polling:
                return _unknown(subject, gap)
    return undecided


def only_default(run: Timeline, name: str) -> Verdict | None:
    """An unknown verdict if a value was never anything but its recipe's `default`, and otherwise None."""
    values = [value for value in run.history.of(Value) if value.name == name and value.value is not None]
    if not values or not all(value.is_default for value in values):
        return None
    return unknown(
        f"`{name}` was never found on any member, so it always had its default; "
        f"check the request, `path` and `pattern` of values.{name} in the recipe"
    )


def _unknown(subject: str, gap: Span) -> Verdict:
    return unknown(f"{subject} could not be read for {took(gap.ended - gap.began)}, from {gap.began:.1f}s")


def _gaps(run: Timeline, life: Lifetime, readings: Sequence[_Reading]) -> Iterator[Span]:
    """Yield the intervals from a failed reading to the next successful one, in which the process was running."""
    began = inf
    for at, is_readable in readings:
        if not life.covers(at):
            continue
        if is_readable:
            yield from _while_running(run, life, Span(began, at))
            began = inf
        else:
            began = min(began, at)
    yield from _while_running(run, life, Span(began, inf))


def _while_running(run: Timeline, life: Lifetime, span: Span) -> Iterator[Span]:
    """Yield the parts of an interval in which a process was neither paused, nor leaving, nor gone."""
    began = span.began
    ended = min(span.ended, life.leaving_at, life.ended, run.end)
    for pause in run.pauses[life.agent]:
        if began < pause.began < ended:
            yield Span(began, pause.began)
        if pause.began < ended:
            began = max(began, pause.ended + run.polling)  # it is polled again only after an interval
    if began < ended:
        yield Span(began, ended)
