"""The members' logs on the clock of a history, and the lines that concern a finding."""

import datetime
import json
import os
import re
import string
from bisect import bisect
from collections import deque
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from itertools import islice
from math import inf
from pathlib import Path
from typing import Final, NamedTuple

import click

from moot.common.text import count, natural, printable
from moot.lab.checks.verdicts import Evidence
from moot.lab.history.history import History
from moot.lab.history.records import EXITS, Command, Life, Seen, Value
from moot.lab.processes.logs import LOG_MAX, read_newest, read_oldest
from moot.lab.world.processes import Span
from moot.lab.world.values import ID

LINES_MAX: Final = 20_000
"""How many lines a page has. Each log gets an equal share, and keeps its end."""
LINE_LENGTH_MAX: Final = 400
MENTIONS_MAX: Final = 16
KINDS_MAX: Final = 2000
"""How many different lines of each log are candidates for these."""
NAMES_MAX: Final = 3
SAME_TIME: Final = 1.0
"""Equal lines of several agents are shown as one if they are at most this many seconds apart."""
NEARBY: Final = 3.0
"""Lines within this many seconds belong to a moment. Views are polled, and some logs have only whole seconds."""
NEARBY_MAX: Final = 10
"""How many lines are quoted on each side of a moment."""
STAMP_WITHIN: Final = 80
"""A time that comes after this many characters is part of the message."""
ZONE_STEP: Final = 15 * 60
ZONES_APART_MAX: Final = 26 * 3600
"""Two time zones differ by a multiple of `ZONE_STEP` seconds, and by at most this many."""
ZONE_SLACK: Final = 15.0
"""By how many seconds a stamp may miss the start or the end of its member."""
ZONE_LINES_MAX: Final = 200
"""How many lines of a log are searched for a stamp that reveals its time zone."""
CUT: Final = " ..."
"""Marks the end of a text that was shortened."""
_WORD_CHARACTERS: Final = f"{string.ascii_letters}{string.digits}+/=_.-"
_ISO_STAMP: Final = re.compile(r"\d{4}([-/])\d\d\1\d\d[T ]\d\d:\d\d:\d\d(?:[.,]\d+)?(?:Z|[+-]\d\d:?\d\d)?")
_REDIS_STAMP: Final = re.compile(r"\d\d [A-Z][a-z]{2} \d{4} \d\d:\d\d:\d\d\.\d+")


class LogLine(NamedTuple):
    """`at` is in seconds since the run began. `text` lacks a leading time stamp. `agent` can be a list of names."""

    at: float
    agent: str
    text: str
    has_stamp: bool = True
    """If not, `at` is that of the line before it, which may be much older, and serves only to order the lines."""


class _Stamp(NamedTuple):
    text: str
    time: float
    """A Unix time. A stamp without a zone is read as local time."""
    has_zone: bool


class _CutLog(NamedTuple):
    """The page lacks the start of a log. Its file in `folder` has so many more `lines`, but may have overflowed."""

    agent: str
    lines: int
    folder: str
    is_whole: bool


def log_records(history: History, logs: Mapping[str, Path], report: Path) -> list[str]:
    """The ends of the logs as JSON lines for a page in the folder `report`, and a note on each that is cut."""
    lines: list[LogLine] = []
    notes = []
    for agent, path in logs.items():
        numbered = deque(enumerate(_read(agent, path, history)), LINES_MAX // len(logs))
        lines += (line for _, line in numbered)
        omitted = numbered[0][0] if numbered else 0
        is_whole = not read_oldest(path, after=0, limit=0).skipped
        if omitted or not is_whole:
            cut = _CutLog(agent, omitted, os.path.relpath(path.parent, report), is_whole)
            notes.append({"t": "cut-log", **cut._asdict()})
    lines.sort(key=lambda line: line.at)
    return [*(json.dumps({"t": "log", **line._asdict()}) for line in lines), *map(json.dumps, notes)]


def mentions(history: History, logs: Mapping[str, Path], evidence: Evidence | None) -> list[LogLine]:
    """A few lines that name the member that some evidence is about, from the first operation until the evidence.

    Of lines that differ only in numbers, the first after each operation appears. If there are too many, those
    nearest to a change of the member's status remain.
    """
    if evidence is None or evidence.symptom is None:
        return []
    subject = evidence.symptom.subject
    names = _names_of(history, subject)
    if not names:
        return []
    naming = re.compile(rf"(?<![\w.-])(?:{'|'.join(map(re.escape, names))})(?![\w-])")
    operations = sorted(command.began for command in history.of(Command))
    since = operations[0] if operations else -inf
    alike: dict[tuple[int, str], list[LogLine]] = {}
    for agent, path in logs.items():
        firsts: dict[tuple[int, str], LogLine] = {}
        for line in _read(agent, path, history):
            is_in_period = line.has_stamp and since <= line.at <= evidence.at
            if is_in_period and len(firsts) < KINDS_MAX and naming.search(line.text):
                firsts.setdefault((bisect(operations, line.at), re.sub(r"\d+", "", line.text)), line)
        for kind, line in firsts.items():
            alike.setdefault(kind, []).append(line)
    changes = _changes_of(history, subject)
    nearest = sorted(alike.values(), key=lambda lines: _distance(min(lines).at, changes))[:MENTIONS_MAX]
    return sorted(map(_merged, nearest))


def lines_around(moment: float, agent: str, path: Path, history: History) -> list[LogLine]:
    """The lines that an agent wrote just before and after a moment, whichever members they name."""
    lines = [line for line in _read(agent, path, history) if line.has_stamp and abs(line.at - moment) <= NEARBY]
    middle = bisect(lines, moment, key=lambda line: line.at)
    return lines[max(0, middle - NEARBY_MAX) : middle + NEARBY_MAX]


def _read(agent: str, path: Path, history: History) -> Iterator[LogLine]:
    log = read_newest(path, 0, LOG_MAX)
    lines = log.data.splitlines()
    start, end = _lifetime(history, agent)
    # A program logs its start. One that has overflowed its log writes so often that its last line is recent.
    known, nearest = (end, reversed(lines)) if log.skipped else (start, iter(lines))
    zone_shift = _zone_shift(nearest, history.began + known, Span(history.began + start, history.began + end))
    at = 0.0
    for text in map(_text_of, lines):
        if stamp := _stamp_of(text):
            text = text.removeprefix(stamp.text).lstrip()
            stamped = stamp.time - history.began - (0 if stamp.has_zone else zone_shift)
            if not at - 1 < stamped < at:  # some lines of a log may have only whole seconds
                at = stamped
        if text:
            yield LogLine(
                round(at, 3), agent, shortened(printable(text), LINE_LENGTH_MAX), has_stamp=stamp is not None
            )


def _text_of(line: bytes) -> str:
    # Escaped colours and tabs would stick to the next word, which the filter for secrets then misses.
    text = click.unstyle(shortened(line[: 4 * LINE_LENGTH_MAX].decode(errors="replace"), LINE_LENGTH_MAX))
    return text.replace("\t", " ").strip()


def _lifetime(history: History, agent: str) -> tuple[float, float]:
    """When an agent first started, and when it last ran."""
    lives = [life for life in history.of(Life) if life.agent == agent]
    last = lives if lives and lives[-1].what in EXITS else history.records
    return lives[0].at if lives else 0.0, last[-1].at if last else 0.0


def _zone_shift(lines: Iterable[bytes], written: float, lifetime: Span) -> int:
    """How many seconds a log's zone is ahead of the local one. Serf and Valkey name no zone in their stamps.

    The zone must put most stamps into the member's `lifetime`. If several do, the first line was probably `written`
    near that Unix time.
    """
    stamps = map(_stamp_of, map(_text_of, islice(lines, ZONE_LINES_MAX)))
    times = [stamp.time for stamp in stamps if stamp and not stamp.has_zone]
    first = times[:2]  # one may be another date, such as that of the build
    steps = {round((time - written) / ZONE_STEP) + error for time in first for error in (-1, 0, 1)}
    shifts = sorted(step * ZONE_STEP for step in steps if abs(step * ZONE_STEP) <= ZONES_APART_MAX)

    def fit(shift: int) -> tuple[int, bool]:
        inside = sum(lifetime.overlaps(time - shift - ZONE_SLACK, time - shift + ZONE_SLACK) for time in times)
        return inside, any(abs(time - shift - written) <= ZONE_SLACK for time in first)

    return max([0, *reversed(shifts)], key=fit)


def shortened(text: str, limit: int) -> str:
    """Cut a text between two words if possible, because no filter would recognise the first half of a secret."""
    if len(text) <= limit:
        return text
    room = limit - len(CUT)
    return (text[: room + 1].rstrip(_WORD_CHARACTERS)[:-1] or text[:room]) + CUT


def _stamp_of(line: str) -> _Stamp | None:
    with suppress(ValueError, OverflowError):  # an impossible date counts as no date
        if found := _ISO_STAMP.search(line, endpos=STAMP_WITHIN):
            time = datetime.datetime.fromisoformat(found[0].replace("/", "-"))
            return _Stamp(found[0], time.timestamp(), has_zone=time.tzinfo is not None)
        if found := _REDIS_STAMP.search(line, endpos=STAMP_WITHIN):
            time = datetime.datetime.strptime(found[0], "%d %b %Y %H:%M:%S.%f")
            return _Stamp(found[0], time.timestamp(), has_zone=False)
    return None


def _names_of(history: History, member: str) -> set[str]:
    """The words by which a log can name a member. There are none if the cluster has no such member."""
    starts = [life for life in history.of(Life) if life.agent == member]
    names = {name for life in starts for name in (life.agent, life.pool_name)}
    ids = {value.text for value in history.of(Value) if (value.agent, value.name) == (member, ID)}
    return {name for name in names | ids if name}


def _changes_of(history: History, member: str) -> list[float]:
    """The times at which a member's process changed, or its status in a view."""
    views = [seen.at for seen in history.of(Seen) if seen.subject == member]
    return sorted([*views, *(life.at for life in history.of(Life) if life.agent == member)])


def _distance(at: float, times: list[float]) -> float:
    """The seconds to the nearest of some sorted times."""
    index = bisect(times, at)
    return min((abs(at - time) for time in times[max(0, index - 1) : index + 1]), default=inf)


def _merged(lines: list[LogLine]) -> LogLine:
    """The first of some lines that are alike, with all agents that wrote the same then."""
    first = min(lines)
    same = [line for line in lines if line.text == first.text and line.at - first.at <= SAME_TIME]
    agents = ", ".join(sorted((line.agent for line in same), key=natural))
    if len(same) > NAMES_MAX:
        agents = f"{first.agent} and {count(len(same) - 1, 'other')}"
    return LogLine(first.at, agents, first.text)
