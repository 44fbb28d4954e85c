"""`moot lab trace`: draws the messages and events of a simulated or captured run as a sequence diagram."""

import os
import re
import shutil
import sys
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence
from math import inf
from pathlib import Path
from typing import Final

import click
from msgspec import Struct

from moot.cli.arguments import DURATION, usage_errors
from moot.cli.console import echo
from moot.cli.lab.run_options import scenario_argument, scenario_of, seed_option
from moot.common.durations import format_duration
from moot.common.errors import ConfigError
from moot.common.text import count, has_suffix
from moot.gossip.sim.trace import Sent
from moot.lab.capture.capture import Capture, Captured, OtherTraffic
from moot.lab.checks.verdicts import describe
from moot.lab.history.records import (
    FaultBegan,
    FaultEnded,
    Introduced,
    Life,
    Overload,
    Record,
    Refuted,
    Seen,
    Value,
    Waited,
)
from moot.lab.history.values import abbreviated
from moot.lab.language.goals import format_goal
from moot.lab.language.selectors import parse_selector, select
from moot.lab.language.syntax import format_operation
from moot.lab.page.recorded import find_histories
from moot.lab.runs import library
from moot.lab.runs.simulated import run_on
from moot.lab.session.simulated import SimulatedSession
from moot.lab.world.world import World

ROWS_MAX: Final = 400
WIDTH_IN_PIPES: Final = 160
TIME_WIDTH: Final = 11
TEXT_WIDTH: Final = 48
"""Width reserved for the message text, in characters."""
LANE_MIN: Final = 3
LANE_MAX: Final = 16
STRANGERS: Final = "?"
"""The lane that all unknown addresses share."""
KINDS_MAX: Final = 5
"""How many kinds of other traffic to list."""


class Event(Struct, frozen=True):
    """A row that is not a message. `member` is empty if the event concerns all members."""

    at: float
    member: str
    text: str


class Arrow(Struct, frozen=True):
    """A row for a message."""

    at: float
    source: str
    to: str
    text: str
    arrives: bool


type Row = Arrow | Event


class _Selection:
    """Collects the rows from `first` to `last` seconds. Messages must be added in chronological order."""

    def __init__(self, first: float, last: float, selector: str | None) -> None:
        self.total = 0
        """The number of selected rows, including those beyond ROWS_MAX."""
        self.other_traffic: Counter[str] = Counter()
        self._first = first
        self._last = last
        self._selector = selector
        self._members: set[str] = set()
        self._messages: list[Sent | Captured] = []
        self._events: list[Event] = []

    def choose_members(self, names: Sequence[str]) -> None:
        """Raises ConfigError if the selector does not match these names."""
        if self._selector:
            self._members = set(select(parse_selector(self._selector), names))

    def add_message(self, message: Sent | Captured | OtherTraffic) -> None:
        if not self._is_selected(message.at, [message.source, message.to]):
            return
        if isinstance(message, OtherTraffic):
            self.other_traffic[message.kind] += 1
            return
        self.total += 1
        if len(self._messages) < ROWS_MAX:
            self._messages.append(message)

    def add_records(self, records: Iterable[Record]) -> None:
        events = [event for event in _merged(_events(records)) if self._is_selected(event.at, _involved(event))]
        self.total += len(events)
        self._events += events

    def rows(self) -> list[Row]:
        """The first ROWS_MAX rows."""
        rows: list[Row] = [*map(_arrow, self._messages), *self._events]
        return sorted(rows, key=lambda row: row.at)[:ROWS_MAX]

    def _is_selected(self, at: float, involved: Sequence[str]) -> bool:
        concerns_members = not self._members or not involved or not self._members.isdisjoint(involved)
        return self._first <= at <= self._last and concerns_members


@click.command("trace")
@scenario_argument
@seed_option
@click.option("--from", "since", type=DURATION, metavar="TIME", help="[default: the beginning]")
@click.option("--to", "until", type=DURATION, metavar="TIME", help="[default: the end]")
@click.option("--member", "selector", metavar="MEMBERS", help="Trace only these members, such as 3 or 1-2.")
@click.option(
    "--capture",
    type=click.Path(exists=True, dir_okay=False, path_type=Path),
    metavar="FILE",
    help="The packets of the run in RUN.jsonl.  [default: RUN.pcap]",
)
def trace(
    name: str, seed: int, since: float | None, until: float | None, selector: str | None, capture: Path | None
) -> None:
    """Show the messages of a simulated or captured run.

    A scenario is simulated. For real programs, name a history (RUN.jsonl) that `moot lab run --capture --report DIR`
    has written, its folder, or only a capture (RUN.pcap).

    Each column is a member, and time runs downwards. The text on the right shows each message and whether it
    arrived. As in verdicts, times are seconds since the run began, such as 12.5s.
    """
    first = since or 0.0
    last = inf if until is None else until
    if last <= first:
        raise click.BadParameter("must be later than --from", param_hint="'--to'")
    file = Path(name)
    if os.path.isdir(name) and not library.is_built_in(name):
        file = _history_in(file)
    if capture is not None and not has_suffix(file, ".jsonl"):
        raise click.UsageError("--capture needs the history of the run: moot lab trace RUN.jsonl --capture FILE")
    selection = _Selection(first, last, selector)
    with usage_errors():
        if has_suffix(file, ".jsonl"):
            agents = _read_run(file, capture or file.with_suffix(".pcap"), selection)
        elif has_suffix(file, ".pcap"):
            agents = _read_capture(file, selection)
        else:
            agents = _simulate(name, seed, selection)
    _print(selection, agents)


def _history_in(folder: Path) -> Path:
    """The only history in a report's folder. Raises UsageError."""
    with usage_errors():
        histories = find_histories(folder)
    if len(histories) > 1:
        raise click.UsageError(f"{folder} has {len(histories)} histories; name one, such as {histories[0]}")
    return histories[0]


def _simulate(name: str, seed: int, selection: _Selection) -> list[str]:
    """Add the rows of a simulated run to `selection`, and return the names of its agents."""
    scenario = scenario_of(name)
    selection.choose_members(scenario.cluster.names)
    session = SimulatedSession(scenario.cluster, seed)
    session.simulator.cluster.network.trace = selection.add_message
    selection.add_records(run_on(session, scenario, trusted=False).history.records)
    return list(session.simulator.cluster.addresses)


def _read_run(file: Path, packets: Path, selection: _Selection) -> list[str]:
    """Like `_simulate`, for a history and its capture."""
    history = library.history_of(file)
    if history.backend == "simulator":
        raise ConfigError(f"{file} is a simulated run; trace its scenario instead, with --seed {history.seed}")
    if not packets.is_file():
        raise ConfigError(f"there is no capture {packets}; record one with `moot lab run --capture --report DIR`")
    capture = Capture.of_run(packets, history, file)
    agents = list(dict.fromkeys([*history.names, *capture.agents]))
    selection.choose_members(agents)
    for message in capture.read():
        selection.add_message(message)
    selection.add_records(history.records)
    return agents


def _read_capture(file: Path, selection: _Selection) -> list[str]:
    """Like `_simulate`, for a capture without a history."""
    capture = Capture.alone(file)
    if not capture.agents:
        raise ConfigError(f"{file} has no datagrams of memberlist's protocol; name the run's history instead")
    selection.choose_members(capture.agents)
    for message in capture.read():
        selection.add_message(message)
    return capture.agents


def _print(selection: _Selection, agents: Sequence[str]) -> None:
    if selection.total:
        for line in _diagram(selection.rows(), agents):
            echo(line)
    else:
        echo("no gossip in that period" if selection.other_traffic else "nothing happened in that period", err=True)
    if selection.total > ROWS_MAX:
        echo(f"{selection.total - ROWS_MAX} more lines; narrow the trace with --from, --to or --member", err=True)
    if other := selection.other_traffic:
        kinds = [f"{kind}: {number}" for kind, number in other.most_common(KINDS_MAX)]
        if len(other) > KINDS_MAX:
            kinds.append("…")
        echo(f"not drawn: {count(other.total(), 'other packet')} ({', '.join(kinds)})", err=True)


def _arrow(message: Sent | Captured) -> Arrow:
    if isinstance(message, Sent):
        return Arrow(message.at, message.source, message.to, str(message), arrives=bool(message.delays))
    text, arrives = message.details()
    return Arrow(message.at, message.source, message.to, text, arrives)


def _involved(row: Row) -> list[str]:
    """The agents that a row is about. The list is empty for an event that concerns all of them."""
    if isinstance(row, Arrow):
        return [row.source, row.to]
    return [row.member] if row.member else []


def _events(records: Iterable[Record]) -> Iterator[Event]:
    world = World(keeps_past=False)
    for record in records:
        match record:
            case Life(at, agent, what):
                yield Event(at, agent, what.value)
            case Refuted(at, agent, incarnation):
                yield Event(at, agent, f"refuted, incarnation {incarnation}")
            case Introduced(at, members):
                yield Event(at, "", f"{count(len(members), 'member')} got a list of each other")
            case Seen(at, observer, subject):
                before = describe(world.claims.at(observer, subject, inf))
                if describe(record) != before:
                    yield Event(at, observer, f"{subject} {before} → {describe(record)}")
            case Value(at, agent, name, text=value) if not world.is_derived(record):
                yield Event(
                    at, agent, f"{name} cannot be read" if value is None else f'{name} = "{abbreviated(value)}"'
                )
            case FaultBegan(at, fault):
                yield Event(at, "", f"fault begins: {format_operation(fault)}")
            case FaultEnded(at, fault):
                yield Event(at, "", f"fault ends: {format_operation(fault)}")
            case Overload(at):
                yield Event(at, "", str(record))
            case Waited():
                goal = "ready" if record.is_startup else format_goal(record.goal)
                result = "" if record.reached else "timed out after "
                yield Event(record.at, "", f"waited for {goal}, {result}{format_duration(record.seconds)}")
        world.apply(record)


def _merged(events: Iterable[Event]) -> list[Event]:
    """Merge the simultaneous events of each member into one."""
    texts: dict[tuple[float, str], list[str]] = {}
    for event in events:
        texts.setdefault((event.at, event.member), []).append(event.text)
    return [Event(at, member, "; ".join(parts)) for (at, member), parts in texts.items()]


def _diagram(rows: Sequence[Row], agents: Sequence[str]) -> Iterator[str]:
    """Yield a header of member names, then a line per row. On a terminal, long lines are truncated."""
    involved = {name for row in rows for name in _involved(row)}
    names = [name for name in agents if name in involved]
    if involved.difference(agents):
        names.append(STRANGERS)
    is_terminal = sys.stdout.isatty()
    width = shutil.get_terminal_size().columns if is_terminal else WIDTH_IN_PIPES
    lanes = _Lanes(names, width - TIME_WIDTH - TEXT_WIDTH)
    yield " " * TIME_WIDTH + lanes.header()
    for row in rows:
        if isinstance(row, Arrow):
            drawing = f"{lanes.arrow(row)}  {row.text}"
        elif row.member:
            drawing = f"{lanes.diamonds([row.member])}  {row.member}: {row.text}"
        else:
            drawing = f"{lanes.diamonds(names)}  {row.text}"
        line = f"{row.at:9.4f}s {drawing}".rstrip()
        yield f"{line[: width - 1]}…" if is_terminal and len(line) > width else line


class _Lanes:
    """One vertical line for each name. The lanes fit into `room` characters if they can."""

    def __init__(self, names: Sequence[str], room: int) -> None:
        wanted = max((len(name) for name in names), default=0) + 2
        available = room // max(1, len(names))
        self._width = max(LANE_MIN, min(LANE_MAX, wanted, available))
        self._columns = {name: index * self._width + self._width // 2 for index, name in enumerate(names)}

    def header(self) -> str:
        return "".join(self._title(name).center(self._width) for name in self._columns).rstrip()

    def diamonds(self, names: Iterable[str]) -> str:
        cells = self._empty_row()
        for name in names:
            cells[self._column(name)] = "◆"
        return "".join(cells)

    def arrow(self, message: Arrow) -> str:
        cells = self._empty_row()
        start = self._column(message.source)
        end = self._column(message.to)
        for column in range(min(start, end), max(start, end)):
            cells[column] = "─"
        if message.arrives:
            cells[end] = "▶" if end > start else "◀"
        else:
            cells[end] = "✗"
        cells[start] = "●"
        return "".join(cells)

    def _title(self, name: str) -> str:
        """In a narrow lane, `moot-12` and `10.0.0.12` are shortened to `12`."""
        return name if len(name) < self._width else re.split("[-.]", name)[-1][: self._width - 1]

    def _column(self, name: str) -> int:
        return self._columns[name if name in self._columns else STRANGERS]

    def _empty_row(self) -> list[str]:
        cells = [" "] * (self._width * len(self._columns))
        for column in self._columns.values():
            cells[column] = "│"
        return cells
