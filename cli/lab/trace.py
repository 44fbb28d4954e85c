"""`moot lab trace`: draws the messages and events of a simulated run as a sequence diagram."""

import shutil
import sys
from collections.abc import Iterable, Iterator, Sequence
from math import inf
from typing import Final, TypeAlias

import click
from msgspec import Struct

from moot.cli.console import DURATION, echo, usage_errors
from moot.cli.lab.search import scenario_argument, scenario_of, seed_option
from moot.gossip.durations import format_duration
from moot.gossip.sim.trace import Sent
from moot.lab.checks.verdicts import describe
from moot.lab.model.goals import format_goal
from moot.lab.model.history.records import FaultBegan, FaultEnded, Life, LifeEvent, Record, Refuted, Seen, Waited
from moot.lab.model.operations.syntax import format_operation
from moot.lab.model.selectors import parse_selector, select
from moot.lab.model.views import Status
from moot.lab.runs.simulation import Simulation

ROWS_MAX: Final = 400
WIDTH_IN_PIPES: Final = 160
TIME_WIDTH: Final = 11
TEXT_WIDTH: Final = 48
"""Width reserved for the message text, in characters."""
LANE_MIN: Final = 3
LANE_MAX: Final = 16
STRANGERS: Final = "?"
"""The lane that all unknown addresses share."""


class Event(Struct, frozen=True):
    """A row that is not a message. `member` is empty if the event concerns all members."""

    at: float
    member: str
    text: str


Row: TypeAlias = Sent | Event


@click.command("trace")
@scenario_argument
@seed_option
@click.option("--from", "since", type=DURATION, metavar="TIME", help="[default: the beginning]")
@click.option("--to", "until", type=DURATION, metavar="TIME", help="[default: the end]")
@click.option("--member", "selector", metavar="MEMBERS", help="Trace only these members, such as 3 or 1-2.")
def trace(name: str, seed: int, since: float | None, until: float | None, selector: str | None) -> None:
    """Show the messages of a simulated run.

    Each column is a member, and time runs downwards. The text on the right shows each message and whether it
    arrived. As in verdicts, times are seconds since the run began, such as 12.5s.
    """
    scenario = scenario_of(name)
    with usage_errors():
        members = set(select(parse_selector(selector), scenario.cluster.names) if selector else ())
    first = since or 0.0
    last = inf if until is None else until
    if last <= first:
        raise click.BadParameter("must be later than --from", param_hint="'--to'")
    rows: list[Row] = []

    def keep(row: Row) -> None:
        involved = _involved(row)
        concerns_members = not members or not involved or not members.isdisjoint(involved)
        if first <= row.at <= last and concerns_members:
            rows.append(row)

    simulation = Simulation(scenario, seed)
    simulation.cluster.network.trace = keep
    for event in _merged(_events(simulation.play().records)):
        keep(event)
    if not rows:
        click.echo("nothing happened in that period", err=True)
        return
    rows.sort(key=lambda row: row.at)
    for line in _diagram(rows[:ROWS_MAX], list(simulation.cluster.addresses)):
        echo(line)
    if len(rows) > ROWS_MAX:
        click.echo(f"{len(rows) - ROWS_MAX} more lines; narrow the trace with --from, --to or --member", err=True)


def _involved(row: Row) -> list[str]:
    """The agents that a row is about. The list is empty for an event that concerns all of them."""
    if isinstance(row, Sent):
        return [row.source, row.to]
    return [row.member] if row.member else []


def _events(records: Iterable[Record]) -> Iterator[Event]:
    views: dict[str, dict[str, str]] = {}
    for record in records:
        match record:
            case Life(at, agent, what):
                if what is LifeEvent.STARTED:
                    views.pop(agent, None)
                yield Event(at, agent, what.value)
            case Refuted(at, agent, incarnation):
                yield Event(at, agent, f"refuted, incarnation {incarnation}")
            case Seen(at, observer, subject):
                view = views.setdefault(observer, {})
                before = view.get(subject, Status.NONE.value)
                view[subject] = describe(record)
                if view[subject] != before:
                    yield Event(at, observer, f"{subject} {before} → {view[subject]}")
            case FaultBegan(at, fault):
                yield Event(at, "", f"fault begins: {format_operation(fault)}")
            case FaultEnded(at, fault):
                yield Event(at, "", f"fault ends: {format_operation(fault)}")
            case Waited():
                goal = "ready" if record.is_startup else format_goal(record.goal)
                result = "" if record.reached else "timed out after "
                yield Event(record.at, "", f"waited for {goal}, {result}{format_duration(record.seconds)}")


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
        if isinstance(row, Sent):
            drawing = f"{lanes.arrow(row)}  {row}"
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

    def arrow(self, message: Sent) -> str:
        cells = self._empty_row()
        start = self._column(message.source)
        end = self._column(message.to)
        for column in range(min(start, end), max(start, end)):
            cells[column] = "─"
        if message.delays:
            cells[end] = "▶" if end > start else "◀"
        else:
            cells[end] = "✗"
        cells[start] = "●"
        return "".join(cells)

    def _title(self, name: str) -> str:
        """In a narrow lane, `moot-12` is shortened to `12`."""
        return name if len(name) < self._width else name.rpartition("-")[2][: self._width - 1]

    def _column(self, name: str) -> int:
        return self._columns[name if name in self._columns else STRANGERS]

    def _empty_row(self) -> list[str]:
        cells = [" "] * (self._width * len(self._columns))
        for column in self._columns.values():
            cells[column] = "│"
        return cells
