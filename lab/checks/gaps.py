"""The limits of the lab: times at which it could not observe a running member, or failed itself.

A checker that missed something does not hold, and a violation that the lab may have caused is not one.
"""

from collections.abc import Iterator, Sequence
from math import inf
from typing import Final, NamedTuple

from moot.gossip.text import count
from moot.lab.checks.timeline import Lifetime, Span, Timeline
from moot.lab.checks.verdicts import Evidence, Outcome, Verdict, too_early, took, unknown
from moot.lab.model.history.records import Listing, Overload, Value

BRIEF_GAP: Final = 3.0
"""For how many seconds, plus the polling interval, a list or value may be unreadable. One slow poll takes less."""
AFTERMATH: Final = 30.0
"""For how many seconds a failure of the lab can explain a violation, at the pace 1."""
START_ALLOWANCE: Final = 30.0
"""How many seconds a new process gets to report a value for the first time."""


class _Reading(NamedTuple):
    at: float
    is_readable: bool


def doubted(verdict: Verdict, doubt: Verdict | None) -> Verdict:
    """Let a doubt replace a verdict that holds, and add it to the summary of any other."""
    if doubt is None:
        return verdict
    if verdict.outcome is Outcome.HOLDS:
        return doubt.noting(f"apart from that, {verdict.summary}")
    return verdict.noting(doubt.summary)


def explained(violation: Verdict, cause: str, decided_at: float | None = None) -> Verdict:
    """The unknown verdict for a violation that the lab may have caused."""
    return too_early(f"{cause}, which may explain this: {violation.summary}", decided_at, **violation.figures)


def describe_overloads(overloads: Sequence[Overload]) -> str:
    """A sentence about the worst of the lab's failures, or an empty string if there are none."""
    if not overloads:
        return ""
    worst = max(overloads, key=lambda overload: (overload.seconds + abs(overload.clock_jump), overload.dropped))
    return str(worst) if len(overloads) == 1 else f"{worst}, the worst of {len(overloads)} overloads"


def list_gaps(run: Timeline) -> dict[str, list[Span]]:
    """The intervals in which each observer's member list was unreadable for more than a moment."""
    gaps: dict[str, list[Span]] = {}
    for agent, gap in _list_gaps(run):
        if gap.seconds > BRIEF_GAP + run.polling:
            gaps.setdefault(agent, []).append(gap)
    return gaps


def all_in_gaps(run: Timeline, evidence: Sequence[Evidence]) -> bool:
    """Whether the observer of each piece of evidence can have had an outdated list or value at that time."""
    gaps = [*_list_gaps(run), *(gap for name in run.value_names for gap in _value_gaps(run, name))]

    def is_in_gap(piece: Evidence) -> bool:
        observer = piece.symptom.observer if piece.symptom else ""
        # a gap is recorded only once its first poll has timed out
        return any(agent == observer and gap.overlaps(piece.at, piece.at + BRIEF_GAP) for agent, gap in gaps)

    return all(map(is_in_gap, evidence))


def describe_outsiders(run: Timeline) -> str:
    """A remark about the real members that the lab cannot observe, or an empty string if there are none."""
    if not run.outsiders:
        return ""
    return f"not judged: {count(len(run.outsiders), 'member')} that the cluster did not start"


def describe_brief_gaps(run: Timeline) -> str:
    """A remark about the brief gaps in member lists, or an empty string if there are none."""
    gaps = [gap.seconds for _, gap in _list_gaps(run) if gap.seconds <= BRIEF_GAP + run.polling]
    return f"a member list was unreadable {count(len(gaps), 'time')}, for {took(sum(gaps))} in all" if gaps else ""


def _list_gaps(run: Timeline) -> Iterator[tuple[str, Span]]:
    listings = run.history.of(Listing)
    for agent in dict.fromkeys(listing.agent for listing in listings if listing.agent in run.observers):
        readings = [_Reading(listing.at, listing.is_readable) for listing in listings if listing.agent == agent]
        for life in run.lives[agent]:
            yield from ((agent, gap) for gap in _gaps(run, life, readings))


def unreadable_list(run: Timeline) -> Verdict | None:
    """An unknown verdict if an observer's member list was unreadable for more than a moment, and otherwise None."""
    for agent, gaps in list_gaps(run).items():
        return _unknown(f"the member list of {agent}", gaps[0])
    return None


def reporters(run: Timeline, name: str) -> list[str]:
    """The observers whose programs have a value with this name."""
    agents = {value.agent for value in run.history.of(Value) if value.name == name and value.agent in run.coverage}
    programs = {run.coverage[agent].program for agent in agents}
    return [agent for agent in run.observers if run.coverage[agent].program in programs]


def value_gaps(run: Timeline, name: str, longer_than: float = BRIEF_GAP) -> list[tuple[str, Span]]:
    """The intervals in which a value that an agent had reported before was unreadable for too long."""
    return [(agent, gap) for agent, gap in _value_gaps(run, name) if gap.seconds > longer_than + run.polling]


def _value_gaps(run: Timeline, name: str) -> Iterator[tuple[str, Span]]:
    for life, readings in _value_readings(run, name):
        yield from ((life.agent, gap) for gap in _gaps(run, life, readings))


def _value_readings(run: Timeline, name: str) -> Iterator[tuple[Lifetime, list[_Reading]]]:
    """Yield each process that should report a value, and its readings from the first successful one on."""
    values = [value for value in run.history.of(Value) if value.name == name]
    for agent in reporters(run, name):
        readings = [_Reading(value.at, value.value is not None) for value in values if value.agent == agent]
        for life in run.lives[agent]:
            first = next((at for at, is_readable in readings if is_readable and life.covers(at)), inf)
            yield life, [reading for reading in readings if reading.at >= first]


def unreadable_value(run: Timeline, name: str, longer_than: float = BRIEF_GAP) -> Verdict | None:
    """An unknown verdict if a problem of `longer_than` seconds could hide in a gap of a value, and otherwise None."""
    for agent, gap in value_gaps(run, name, longer_than):
        return _unknown(f"`{name}` of {agent}", gap)
    undecided = None
    for life, readings in _value_readings(run, name):
        subject = f"`{name}` of {life.agent}"
        for start in while_running(run, life, Span(life.began, readings[0].at if readings else inf)):
            if start.seconds > max(START_ALLOWANCE, longer_than + run.polling):
                return _unknown(subject, start)
            if not readings and start.ended == run.end:
                undecided = too_early(f"{subject} has not been readable since its start", run.end + START_ALLOWANCE)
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
    return unknown(f"{subject} could not be read for {took(gap.seconds)}, from {gap.began:.1f}s")


def _gaps(run: Timeline, life: Lifetime, readings: Sequence[_Reading]) -> Iterator[Span]:
    """Yield the intervals from a failed reading to the next successful one, in which the process was running."""
    began = inf
    for at, is_readable in readings:
        if not life.covers(at):
            continue
        if is_readable:
            yield from while_running(run, life, Span(began, at))
            began = inf
        else:
            began = min(began, at)
    yield from while_running(run, life, Span(began, inf))


def while_running(run: Timeline, life: Lifetime, span: Span) -> Iterator[Span]:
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
