"""Simulated runs: `moot lab explore`, `shrink` and `sweep` for many, and `trace` for the messages of one."""

import shlex
import shutil
import sys
from collections.abc import Iterator, Sequence
from functools import partial
from itertools import chain, product
from math import inf
from pathlib import Path
from typing import Any, Final

import click
from msgspec.structs import replace

from moot.agent.commands.console import json_option, print_json, print_table
from moot.agent.commands.lab_options import (
    scenario_argument,
    scenario_of,
    scenarios_argument,
    scenarios_of,
    seed_option,
    workers_options,
)
from moot.agent.history import FaultBegan, FaultEnded, Life, Record, Refuted, Seen, Waited
from moot.agent.lab import library
from moot.agent.lab.draws import DRAWS
from moot.agent.lab.finding import Finding, findings
from moot.agent.lab.search import axis, measure, results_of, summarize, with_settings, workers
from moot.agent.lab.shrink import Trial, smaller_trials
from moot.agent.lab.simulation import Simulation
from moot.agent.lab.variations import drawn, varied
from moot.agent.scenario import Scenario, Setting, Step, dump
from moot.gossip import text
from moot.gossip.errors import ConfigError
from moot.gossip.faults.amounts import seconds, seconds_text
from moot.gossip.faults.selectors import select
from moot.gossip.record import frozen
from moot.gossip.sim.trace import Sent, words

ROWS_MAX: Final = 400
WIDTH_IN_PIPES: Final = 160
TIME_WIDTH: Final = 11
TEXT_WIDTH: Final = 48
"""Columns that the members leave for the messages."""
LANE_MIN, LANE_MAX = 3, 16


def _faults(_ctx: click.Context, _param: click.Parameter, value: str) -> tuple[str, ...]:
    found = tuple(filter(None, value.split(",")))
    if unknown := set(found) - set(DRAWS):
        raise click.BadParameter(f"{unknown.pop()} cannot be drawn; there are {', '.join(DRAWS)}")
    return found


@click.command("explore")
@scenarios_argument
@click.option("--seeds", type=click.IntRange(min=1), default=1000, show_default=True, help="Number of seeds to try.")
@click.option("--from", "first", type=int, default=1, show_default=True, metavar="SEED", help="The first seed.")
@click.option("--faults", default="", callback=_faults, metavar="KIND,KIND", help="Begin with random faults.")
@click.option("--keep-going", is_flag=True, help="Try all seeds, even after a violation.")
@click.option(
    "--out",
    type=click.Path(file_okay=False, path_type=Path),
    default=".",
    metavar="DIR",
    help="Folder for failing runs.  [default: the current one]",
)
@workers_options
@json_option
def explore(
    names: tuple[str, ...],
    everything: bool,
    seeds: int,
    first: int,
    faults: tuple[str, ...],
    keep_going: bool,
    out: Path,
    jobs: int,
    dask: str | None,
    as_json: bool,
) -> None:
    """Simulate scenarios with many seeds, and find failing runs.

    Each seed gives the members other roles, moves the steps a little, and draws random faults. For each checker, the
    first run that fails is written to a scenario file, which `moot lab run --sim`, `shrink` and `trace` can play.
    Exit code 1 if there is one.
    """
    scenarios = scenarios_of(names, everything)
    out.mkdir(parents=True, exist_ok=True)
    tried = range(first, first + seeds)
    found = []
    with workers(jobs, dask) as executor:
        for name, scenario in scenarios.items():
            runs = 0
            violations: dict[str, list[tuple[int, Finding]]] = {}
            results = results_of(executor, partial(_explore, scenario, faults), tried, text.printable(name))
            for seed, wrong in zip(tried, results, strict=True):
                runs += 1
                for finding in wrong:
                    violations.setdefault(finding.check, []).append((seed, finding))
                if wrong and not keep_going:
                    break
            failing = [_write(scenario, seen, faults, out) for seen in violations.values()]
            found.append({"scenario": name, "runs": runs, "violations": failing})
            if not as_json:
                _show(name, runs, failing)
            if failing and not keep_going:
                break
    if as_json:
        print_json(found)
    if any(scenario["violations"] for scenario in found):
        raise click.exceptions.Exit(1)


def _explore(scenario: Scenario, faults: tuple[str, ...], seed: int) -> tuple[Finding, ...]:
    return findings(varied(scenario, seed, faults), seed)


def _write(
    scenario: Scenario, seen: Sequence[tuple[int, Finding]], faults: tuple[str, ...], folder: Path
) -> dict[str, Any]:
    """Write the first run in which a checker failed to a scenario file, and describe it."""
    seed, finding = seen[0]
    file = folder / f"{library.file_name(scenario.name)}-{seed}.toml"
    file.write_text(dump(varied(scenario, seed, faults)), encoding="utf-8")
    words = {"check": finding.check, "summary": finding.summary, "evidence": finding.evidence}
    return {**words, "seeds": [seed for seed, _ in seen], "file": str(file)}


def _show(name: str, runs: int, failing: Sequence[dict[str, Any]]) -> None:
    click.echo(f"{text.printable(name)}: {text.count(runs, 'run')}, {'violations' if failing else 'no violation'}")
    for kind in failing:
        seed, *others = kind["seeds"]
        more = f" and {text.count(len(others), 'other')}" if others else ""
        click.echo(f"   violated  {kind['check']}: {text.printable(kind['summary'])} (seed {seed}{more})")
        click.echo(f"             {text.printable(kind['evidence'])}")
        click.echo(f"  reproduce  {_command('run', '--sim', kind['file'], seed=seed)}")
        click.echo(f"     shrink  {_command('shrink', kind['file'], '--check', kind['check'], seed=seed)}")


def _command(*words: str, seed: int) -> str:
    return shlex.join(["moot", "lab", *words, "--seed", str(seed)])


@click.command("shrink")
@scenario_argument
@seed_option
@click.option("--check", metavar="CHECKER", help="The violation to keep.  [default: the first one]")
@click.option(
    "--out", type=click.Path(dir_okay=False, path_type=Path), metavar="FILE", help="[default: NAME-small.toml]"
)
@workers_options
@json_option
def shrink(
    name: str, seed: int, check: str | None, out: Path | None, jobs: int, dask: str | None, as_json: bool
) -> None:
    """Make a failing simulated run as small as possible.

    Leaves out steps, members, operations, settings and time, as long as the same expectation is violated in the same
    way. Each smaller run is written to the file at once, so that Ctrl-C keeps the smallest one so far.
    """
    scenario = drawn(scenario_of(name), seed)
    finding = next((each for each in findings(scenario, seed) if check in (None, each.check)), None)
    if finding is None:
        raise click.ClickException(f"{name} with seed {seed} does not violate {check or 'any expectation'}")
    story = f"The smallest run of {scenario.name} that violates {finding.check}: {finding.summary}."
    expects = (finding.expect,) if finding.expect else ()
    start = Trial(replace(scenario, story=story, expects=expects), seed)
    file = out or Path(f"{library.file_name(scenario.name)}-small.toml")
    with workers(jobs, dask) as executor:

        def first_failing(trials: Sequence[Trial]) -> Trial | None:
            title = f"smaller than {size_of(smallest.scenario)}"
            fails = results_of(executor, partial(_fails_alike, finding), trials, title)
            return next((trial for trial, failed in zip(trials, fails, strict=True) if failed), None)

        for smallest in chain([start], smaller_trials(start, first_failing)):
            file.write_text(dump(smallest.scenario), encoding="utf-8")
    if as_json:
        words = {"check": finding.check, "summary": finding.summary}
        print_json({**words, "file": str(file), "seed": smallest.seed})
    else:
        click.echo(f"{file}: {size_of(smallest.scenario)}")
        click.echo(f"reproduce  {_command('run', '--sim', str(file), seed=smallest.seed)}")


def _fails_alike(finding: Finding, trial: Trial) -> bool:
    return any(finding.is_like(other) for other in findings(trial.scenario, trial.seed))


def size_of(scenario: Scenario) -> str:
    """`3 members, 2 steps, 2 operations`."""
    operations = sum(len(step.do) for step in scenario.steps if isinstance(step, Step))
    parts = [(scenario.cluster.size, "member"), (len(scenario.steps), "step"), (operations, "operation")]
    return ", ".join(text.count(number, noun) for number, noun in parts)


def _axes(_ctx: click.Context, _param: click.Parameter, values: Sequence[str]) -> dict[str, list[Setting]]:
    try:
        return dict(map(axis, values))
    except ConfigError as error:
        raise click.BadParameter(str(error)) from None


@click.command("sweep")
@scenario_argument
@click.option(
    "--vary",
    "axes",
    multiple=True,
    required=True,
    callback=_axes,
    metavar="SETTING=VALUES",
    help="`size`, `loss` or a setting of the engine, with values such as 2..8 or 0%,10%; repeatable.",
)
@click.option("--seeds", type=click.IntRange(min=1), default=20, show_default=True, help="Runs for each combination.")
@click.option("--figures", metavar="NAME,NAME", help="The columns, such as detection.last.  [default: all]")
@workers_options
@json_option
def sweep(
    name: str,
    axes: dict[str, list[Setting]],
    seeds: int,
    figures: str | None,
    jobs: int,
    dask: str | None,
    as_json: bool,
) -> None:
    """Simulate a scenario with several settings, and compare.

    The table has what its checkers measure with each combination of settings, as medians over all seeds. `--json`
    adds the least and the greatest values.

    \b
    moot lab sweep dark-host --vary suspicion_mult=2..6 --vary loss=0%,10%
    """
    scenario = scenario_of(name)
    points = [dict(zip(axes, values, strict=True)) for values in product(*axes.values())]
    try:
        scenarios = [with_settings(scenario, point) for point in points]
    except ConfigError as error:
        raise click.UsageError(str(error)) from None
    tasks = [(changed, seed) for changed in scenarios for seed in range(1, seeds + 1)]
    with workers(jobs, dask) as executor:
        runs = list(results_of(executor, measure, tasks, text.printable(name)))
    found: list[dict[str, Any]] = []
    for number, point in enumerate(points):
        of_point = runs[number * seeds : (number + 1) * seeds]
        expected = sum(run.as_expected for run in of_point)
        found.append({"settings": point, "as_expected": expected, "figures": summarize(of_point)})
    if as_json:
        print_json({"seeds": seeds, "points": found})
        return
    columns = figures.split(",") if figures else list(dict.fromkeys(name for run in runs for name in run.figures))
    table = [[*axes, "as expected", *columns]]
    table += [
        [
            *map(str, point["settings"].values()),
            f"{point['as_expected']}/{seeds}",
            *(_median(point["figures"].get(column)) for column in columns),
        ]
        for point in found
    ]
    if len(table) < len(table[0]):  # more figures than combinations: one column for each combination
        table = list(map(list, zip(*table, strict=True)))
    print_table(table[0], table[1:])


def _median(figure: dict[str, float | None] | None) -> str:
    if figure is None:
        return "-"
    return "never" if figure["median"] is None else f"{figure['median']:.3g}"


@frozen
class Event:
    """Something other than a message. `member` is empty if it was about all."""

    at: float
    member: str
    text: str


def _seconds(_ctx: click.Context, _param: click.Parameter, value: str | None) -> float | None:
    try:
        return None if value is None else seconds(value)
    except ConfigError as error:
        raise click.BadParameter(str(error)) from None


@click.command("trace")
@scenario_argument
@seed_option
@click.option("--from", "since", callback=_seconds, metavar="TIME", help="[default: the beginning]")
@click.option("--to", "until", callback=_seconds, metavar="TIME", help="[default: the end]")
@click.option("--member", "selector", metavar="MEMBERS", help="Only messages from or to these, such as 3 or 1-2.")
@json_option
def trace(
    name: str, seed: int, since: float | None, until: float | None, selector: str | None, as_json: bool
) -> None:
    """Show the messages of a simulated run.

    Members stand side by side, and time runs downwards. The text at the right has the contents and the fate of each
    message. Times are those of verdicts: seconds since the run began, such as 12.5s.
    """
    scenario = scenario_of(name)
    try:
        members = frozenset(select(selector, scenario.cluster.names)) if selector else frozenset[str]()
    except ConfigError as error:
        raise click.BadParameter(str(error), param_hint="'--member'") from None
    first, last = since or 0.0, inf if until is None else until
    if last <= first:
        raise click.BadParameter("it must be later than --from", param_hint="'--to'")
    simulation, sent = Simulation(scenario, seed), list[Sent]()

    def keep(message: Sent) -> None:
        if first <= message.at <= last and (not members or members & {message.source, message.to}):
            sent.append(message)

    simulation.cluster.network.trace = keep
    records = [record for record in simulation.play().records if first <= record.at <= last]
    events = [event for event in _events(records) if not members or event.member in {"", *members}]
    if as_json:
        print_json(_as_json(sent, events))
        return
    rows: list[Sent | Event] = sorted([*sent, *events], key=lambda row: row.at)
    if not rows:
        click.echo("nothing happened then", err=True)
        return
    for line in _diagram(rows[:ROWS_MAX], list(simulation.cluster.addresses)):
        click.echo(text.printable(line))
    if len(rows) > ROWS_MAX:
        click.echo(f"{len(rows) - ROWS_MAX} more lines; narrow it with --from, --to or --member", err=True)


def _events(records: Sequence[Record]) -> list[Event]:
    """Records that explain messages; those of one member at one instant become one event."""
    found: dict[tuple[float, str], list[str]] = {}
    for record in records:
        match record:
            case Life(agent=member, what=words):
                pass
            case Refuted(agent=member, incarnation=incarnation):
                words = f"refuted, incarnation {incarnation}"
            case Seen(observer=member, subject=subject, before=before, status=status) if before != status:
                words = f"{subject} {before} → {status}"
            case FaultBegan():
                member, words = "", f"fault begins: {record.words}"
            case FaultEnded():
                member, words = "", f"fault ends: {record.words}"
            case Waited(reached=reached, seconds=waited):
                member, words = (
                    "",
                    f"waited for {record.words}, {'' if reached else 'in vain, '}{seconds_text(waited)}",
                )
            case _:
                continue
        found.setdefault((record.at, member), []).append(words)
    return [Event(at, member, "; ".join(texts)) for (at, member), texts in found.items()]


def _diagram(rows: Sequence[Sent | Event], agents: Sequence[str]) -> Iterator[str]:
    """A line for the names, then one for each message or event. A terminal cuts them off at its width.

    Addresses that no member has share the column `?`.
    """
    ends = {name for row in rows for name in ([row.source, row.to] if isinstance(row, Sent) else [row.member])} - {""}
    lanes = [*(name for name in agents if name in ends), *(["?"] if ends.difference(agents) else [])]
    width = shutil.get_terminal_size().columns if sys.stdout.isatty() else WIDTH_IN_PIPES
    room = (width - TIME_WIDTH - TEXT_WIDTH) // max(1, len(lanes))
    wide = max(LANE_MIN, min(LANE_MAX, room, max(map(len, lanes), default=0) + 2))
    places = {name: number * wide + wide // 2 for number, name in enumerate(lanes)}
    # of `moot-12`, the number says most
    titles = (name if len(name) < wide else name.rpartition("-")[2][: wide - 1] for name in lanes)
    yield " " * TIME_WIDTH + "".join(title.center(wide) for title in titles).rstrip()
    for row in rows:
        cells = ["│" if place in places.values() else " " for place in range(wide * len(lanes))]
        if isinstance(row, Event):
            for name in [row.member] if row.member else lanes:
                cells[places[name]] = "◆"
            words = f"{row.member}: {row.text}" if row.member else row.text
        else:
            start, end = (places.get(name, places.get("?", 0)) for name in (row.source, row.to))
            low, high = min(start, end), max(start, end)
            cells[low : high + 1] = "─" * (high - low + 1)
            cells[end] = "✗" if not row.delays else "▶" if end > start else "◀"
            cells[start] = "●"
            words = str(row)
        line = f"{row.at:9.4f}s {''.join(cells)}  {words}".rstrip()
        yield f"{line[: width - 1]}…" if sys.stdout.isatty() and len(line) > width else line


def _as_json(sent: Sequence[Sent], events: Sequence[Event]) -> dict[str, Any]:
    return {
        "messages": [
            {
                "at": round(each.at, 6),
                "from": each.source,
                "to": each.to,
                "protocol": each.protocol,
                "messages": [words(message) for message in each.messages],
                "delays": [round(delay, 6) for delay in each.delays],
                "fate": each.fate or "arrives",
            }
            for each in sent
        ],
        "events": [{"at": event.at, "member": event.member, "text": event.text} for event in events],
    }
