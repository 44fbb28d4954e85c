"""The verdicts that checkers return."""

import enum
from collections.abc import Sequence
from math import isfinite

from msgspec import Struct

from moot.gossip.durations import format_duration
from moot.lab.model.history.records import Record, Seen
from moot.lab.model.views import Status

EVIDENCE_MAX = 20


class Outcome(enum.StrEnum):
    """Whether a property holds; UNKNOWN if the history has too little data to judge."""

    HOLDS = "holds"
    VIOLATED = "violated"
    UNKNOWN = "unknown"


class Evidence(Struct, frozen=True):
    """An observation that supports a verdict. `record` is the part of the history that it is about."""

    at: float
    text: str
    record: Record | None = None


class Verdict(Struct, frozen=True):
    """A checker's result: a summary, the earliest evidence, and named measurements in seconds or counts."""

    outcome: Outcome
    summary: str
    evidence: tuple[Evidence, ...] = ()
    figures: dict[str, float] = {}
    evidence_count: int = 0
    """The total number of observations, including those omitted from `evidence`."""


def holds(summary: str, **figures: float) -> Verdict:
    return Verdict(Outcome.HOLDS, summary, figures=figures)


def unknown(summary: str, **figures: float) -> Verdict:
    """The verdict for a run that has nothing to judge, or that ended too early."""
    return Verdict(Outcome.UNKNOWN, summary, figures=figures)


def violated(summary: str, evidence: Sequence[Evidence], **figures: float) -> Verdict:
    """Build a VIOLATED verdict that keeps the earliest `EVIDENCE_MAX` pieces of evidence."""
    first = tuple(sorted(evidence, key=lambda piece: piece.at)[:EVIDENCE_MAX])
    return Verdict(Outcome.VIOLATED, summary, first, figures, len(evidence))


def took(seconds: float) -> str:
    """A duration as text, rounded to a millisecond."""
    return format_duration(round(seconds, 3)) if isfinite(seconds) else "forever"


def describe(seen: Seen) -> str:
    """A member's status in a view as one word, which is `suspect` for an alive member under suspicion."""
    return "suspect" if seen.suspected and seen.status is Status.ALIVE else seen.status.value
