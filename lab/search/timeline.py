"""Puts a finding into words: a title, and what each operation of its example did to the views."""

from collections.abc import Iterator
from itertools import pairwise
from math import inf
from typing import Final, NamedTuple

from moot.common.text import count, natural
from moot.lab.history.history import History
from moot.lab.history.records import Command, Life, Seen
from moot.lab.history.symptoms import Claim, Truth
from moot.lab.language.operations import map_selectors
from moot.lab.language.selectors import selector_for
from moot.lab.language.spec import ClusterSpec
from moot.lab.language.syntax import format_operation
from moot.lab.language.views import Status
from moot.lab.search.findings import Example
from moot.lab.world.processes import Span
from moot.lab.world.world import World

CHANGES_MAX: Final = 3
NAMES_MAX: Final = 3
_SUBJECTS: Final = {
    Truth.LEFT: "A member that has left",
    Truth.UNREACHABLE: "An unreachable member",
    Truth.NONEXISTENT: "A member that never existed",
}
_CLAIMS: Final = {
    Claim.UNLISTED: "unlisted",
    Claim.OLD_ADDRESS: "at an old address",
    Claim.WRONG_ADDRESS: "at a wrong address",
    Claim.STALE_TAGS: "listed with stale tags",
    Claim.STALE_VERSIONS: "listed with stale versions",
}


class Line(NamedTuple):
    """An operation, the seconds since the first one, and what followed until the next one."""

    at: float
    operation: str
    effect: str


def title_of(example: Example) -> str:
    """A sentence such as "A running member stays `leaving` in 1 view"."""
    failure = example.failure
    symptom = failure.symptom
    if symptom is not None and symptom.claim is Claim.EXITED:
        record = failure.evidence[0].record
        return "A member crashes" if isinstance(record, Life) and record.is_crash else "A member exits by itself"
    if symptom is None or symptom.claim is Claim.OLDER or not isinstance(failure.evidence[0].record, Seen):
        return failure.summary
    subject = _SUBJECTS.get(symptom.truth, f"A {symptom.truth} member")
    verb = "is temporarily" if failure.is_temporary else "stays"
    views = count(len({piece.symptom.observer for piece in failure.evidence if piece.symptom}), "view")
    return f"{subject} {verb} {_CLAIMS.get(symptom.claim, f'`{symptom.claim}`')} in {views}"


def timeline_of(example: Example) -> list[Line]:
    """A line for each operation, with the changes of the views about the subject, and one for the evidence."""
    history = example.result.history
    failure = example.failure
    subject = failure.symptom.subject if failure.symptom else ""
    commands = sorted(history.of(Command), key=lambda command: command.began)
    zero = commands[0].began if commands else World.of(history).ready_at
    cluster = example.result.scenario.cluster
    lines = []
    for command, (began, ended) in zip(commands, pairwise([*(each.began for each in commands), inf]), strict=True):
        effects = list(_changes(history, subject, Span(began, ended), zero))
        if len(effects) > CHANGES_MAX:
            effects[1:-1] = ["..."]
        if command.error:
            effects.insert(0, f"failed: {command.error.splitlines()[0]}")
        lines.append(Line(began - zero, _text_of(command, cluster), "; ".join(effects)))
    lines += [Line(piece.at - zero, "", piece.text) for piece in failure.evidence[:1]]
    return sorted(lines, key=lambda line: line.at)


def _changes(history: History, subject: str, span: Span, zero: float) -> Iterator[str]:
    """Yield a sentence for each new status with which observers listed the subject, earliest first."""
    by_status: dict[Status, list[Seen]] = {}
    latest: dict[str, Seen] = {}
    for seen in history.of(Seen):
        if seen.subject != subject or seen.observer == subject:
            continue
        before = latest.get(seen.observer)
        latest[seen.observer] = seen
        if span.covers(seen.at) and (before is None or before.status is not seen.status):
            by_status.setdefault(seen.status, []).append(seen)
    for status, changes in by_status.items():
        observers = sorted({seen.observer for seen in changes}, key=natural)
        named = ", ".join(observers) if len(observers) <= NAMES_MAX else count(len(observers), "member")
        yield f"{Claim.of(status).sentence(named, subject, plural=len(observers) > 1)} ({changes[0].at - zero:.0f} s)"


def _text_of(command: Command, cluster: ClusterSpec) -> str:
    order = cluster.names if len(cluster.groups) == 1 else ()
    return format_operation(map_selectors(command.operation, lambda members: selector_for(members, order)))
