"""`moot lab`: run scenarios on real or simulated agents, judge the runs, and trace their messages."""

import shutil
import sys
from collections.abc import Iterable, Iterator, Sequence
from functools import partial
from math import inf
from pathlib import Path
from typing import Any, Final

import click
import msgspec
from msgspec import Struct
from msgspec.structs import replace

from moot.cli.console import DURATION, echo, json_option, print_json, print_table, usage_errors
from moot.cli.lab.search import (
    CORES,
    all_option,
    explore,
    scenario_argument,
    scenario_of,
    scenarios_argument,
    scenarios_of,
    seed_option,
    shrink,
    size_of,
    sweep,
)
from moot.gossip import text
from moot.gossip.durations import format_duration
from moot.gossip.errors import ConfigError
from moot.gossip.sim.trace import Sent
from moot.lab.checks.verdicts import Outcome
from moot.lab.cluster.model import AGENTS_MAX
from moot.lab.model.history import FaultBegan, FaultEnded, Life, Record, Refuted, Seen, Waited
from moot.lab.model.scenario import Expect, Scenario
from moot.lab.model.selectors import select
from moot.lab.page.report import write_report
from moot.lab.runs import library
from moot.lab.runs.processes import run_on_agents
from moot.lab.runs.results import Result, Trial
from moot.lab.runs.search import workers
from moot.lab.runs.simulation import Simulation, run_trial

EVIDENCE_MAX = 5
COLOURS = {Outcome.HOLDS: "green", Outcome.VIOLATED: "red", Outcome.UNKNOWN: "yellow"}
ROWS_MAX: Final = 400
WIDTH_IN_PIPES: Final = 160
TIME_WIDTH: Final = 11
TEXT_WIDTH: Final = 48
"""Width reserved for the message text in a trace, in characters."""
LANE_MIN, LANE_MAX = 3, 16
report_option = click.option(
    "--report", type=click.Path(file_okay=False, path_type=Path), metavar="DIR", help="Write a report to this folder."
)


@click.group(commands=[explore, shrink, sweep])
def lab() -> None:
    """Run scenarios. Each defines a pool, faults and expected results. `moot lab list` shows the built-in ones.

    Exit codes: 0 if every run met its scenario's expectations, 1 if any did not, 2 if the outcome is unknown.
    """


@lab.command("run")
@scenarios_argument
@all_option
@seed_option
@click.option("--repeat", type=click.IntRange(min=1), default=1, metavar="N", help="Run each scenario with N seeds.")
@click.option("--sim", "simulated", is_flag=True, help="Simulate the agents, in virtual time.")
@click.option("--serf", type=click.IntRange(0, AGENTS_MAX), metavar="K", help="Replace K agents with real serf ones.")
@click.option("--quick", is_flag=True, help="Limit random faults to 24 s and the final wait to 5 s.")
@click.option(
    "--jobs",
    type=click.IntRange(1, 256),
    metavar="N",
    help="Parallel runs.  [default: 4 per core, 1 per core with --sim]",
)
@report_option
@click.option("--keep", is_flag=True, help="Leave the agents running after the scenario.")
@click.option(
    "--timeout", type=click.FloatRange(min=1.0), default=600.0, show_default=True, metavar="SECONDS",
    help="Abort a run on real agents after this time.",
)  # fmt: skip
@json_option
def run(
    names: tuple[str, ...],
    everything: bool,
    seed: int,
    repeat: int,
    simulated: bool,
    serf: int | None,
    quick: bool,
    jobs: int | None,
    report: Path | None,
    keep: bool,
    timeout: float,
    as_json: bool,
) -> int:
    """Run scenarios, and judge what happened. Progress goes to stderr, verdicts to stdout.

    Each run has its own agents and addresses. The agents exit when the run ends, even after Ctrl-C (exit code 130).
    """
    scenarios = scenarios_of(names, everything)
    if simulated and (serf or keep):
        raise click.UsageError("--serf and --keep need real agents; leave out --sim")
    if keep and len(scenarios) * repeat > 1:
        raise click.UsageError("--keep works only with a single run")
    seeds = range(seed, seed + repeat)
    trials = [Trial(_adapt(scenario, serf, quick=quick), seed) for scenario in scenarios.values() for seed in seeds]
    if simulated:
        with workers(min(jobs or CORES, len(trials))) as executor:
            return _report(executor.map(run_trial, trials), report, as_json=as_json)
    progress, logs = partial(echo, err=True), report and report / "logs"
    results = run_on_agents(trials, jobs or 4 * CORES, progress, keep=keep, logs=logs, timeout=timeout)
    return _report(results, report, as_json=as_json)


def _adapt(scenario: Scenario, serf: int | None, *, quick: bool) -> Scenario:
    """Apply `--quick` and `--serf` to a scenario.

    If most agents are real serf agents, only the scenario's expectations for serf apply.
    """
    if quick:
        scenario = library.quick(scenario)
    if serf is None:
        return scenario
    cluster = replace(scenario.cluster, serf=min(serf, scenario.cluster.size))
    expects = scenario.expects
    if cluster.mostly_serf:
        expects = tuple(expect if expect.serf else replace(expect, verdict="any") for expect in expects)
        if all(expect.check != "reached" for expect in expects):
            expects += (Expect(check="reached", bounds={}, verdict="any"),)
    return replace(scenario, cluster=cluster, expects=expects)


def _print_result(result: Result) -> None:
    """Print a line for each verdict, and the evidence for unexpected verdicts."""
    if result.error:
        label, severity = ("crash", Outcome.VIOLATED) if result.crashed else ("could not be run", Outcome.UNKNOWN)
        _print_line(label, severity, f"{result}: {result.error.splitlines()[0]}")
        return
    as_expected = "as expected" if result.as_expected else f"not as expected ({result.outcome.value})"
    outcome = as_expected if result.verdicts else "no expectations"
    echo(f"{result}, {result.history.source}: {outcome}")
    for expect, verdict in result.verdicts:
        expected, actual = result.expected(expect), verdict.outcome.value
        if not expected:
            note = "" if actual == "holds" else " (nothing is expected)"
        elif expected != actual:
            note = f" (expected: {expected})"
        else:
            note = " (as expected)" if actual == "violated" else ""
        _print_line(f"{actual}{note}", verdict.outcome, f"{expect.check}: {verdict.summary}")
        if actual != expected:
            for evidence in verdict.evidence[:EVIDENCE_MAX]:
                echo(f"             at {evidence.at:.1f}s: {evidence.text}")
            if verdict.evidence_count > EVIDENCE_MAX:
                click.echo(f"             and {verdict.evidence_count - EVIDENCE_MAX} more")
    if digest := result.digest:
        click.echo(f"     digest  {digest}")


def _print_line(label: str, outcome: Outcome, detail: str) -> None:
    click.echo(f"  {click.style(f'{label:>9}', fg=COLOURS[outcome])}  {text.printable(detail)}")


def _report(results: Iterable[Result], folder: Path | None, *, as_json: bool) -> int:
    """Print results as they arrive, write a report if a folder is given, and return the exit code."""
    finished = []
    for result in results:
        finished.append(result)
        if not as_json:
            _print_result(result)
    codes = [result.exit_code for result in finished]
    if as_json:
        print_json({"as_expected": not any(codes), "runs": [_run_json(result) for result in finished]})
    elif len(codes) > 1:
        click.echo(f"{codes.count(0)} of {len(codes)} runs as expected")
    if folder is not None:
        echo(f"report: {write_report(finished, folder)}", err=True)
    return 1 if 1 in codes else max(codes)


def _run_json(result: Result) -> dict[str, Any]:
    head = {"scenario": result.scenario.name, "seed": result.history.seed}
    if result.error:
        return head | {"error": result.error}
    return head | {
        "driver": result.history.source,
        "digest": result.digest,
        "outcome": result.outcome.value,
        "as_expected": result.as_expected,
        "seconds": round(max((record.at for record in result.history.records), default=0.0), 3),
        "properties": [
            {
                "check": expect.check,
                "bounds": expect.bounds,
                "expected": result.expected(expect),
                "outcome": verdict.outcome.value,
                "summary": verdict.summary,
                "figures": {key: value if value < inf else None for key, value in verdict.figures.items()},
                "evidence": msgspec.to_builtins(verdict.evidence),
            }
            for expect, verdict in result.verdicts
        ],
    }


@lab.command("judge")
@click.argument("files", nargs=-1, required=True, type=click.Path(path_type=Path), metavar="HISTORY...")
@click.option("--scenario", metavar="NAME|FILE", help="The expectations to check.  [default: the history's scenario]")
@report_option
@json_option
def judge(files: tuple[Path, ...], scenario: str | None, report: Path | None, as_json: bool) -> int:
    """Judge saved histories, such as those in a report. Exit codes are the same as for `moot lab run`."""
    with usage_errors():
        results = [library.judge_file(file, scenario) for file in files]
    return _report(results, report, as_json=as_json)


@lab.command("list")
@json_option
def list_(as_json: bool) -> None:
    """List the built-in scenarios. Some have different outcomes with real serf agents."""
    rows = []
    for scenario in map(library.scenario, library.names()):
        first_sentence = " ".join(scenario.story.split()).partition(". ")[0].rstrip(".")
        differs = any(expect.serf not in ("", expect.verdict) for expect in scenario.expects)
        rows.append((scenario.name, scenario.cluster.size, differs, first_sentence))
    if as_json:
        print_json([dict(zip(("name", "members", "serf_differs", "line"), row, strict=True)) for row in rows])
    else:
        cells = [[name, str(size), "yes" if differs else "", story] for name, size, differs, story in rows]
        print_table(["Name", "Members", "Serf differs", "Story"], cells)


@lab.command("show")
@scenario_argument
def show(name: str) -> None:
    """Show a scenario file: its description, references and steps."""
    click.echo(text.printable_lines(library.text(name).removesuffix("\n")))


@lab.command("check")
@click.argument("files", nargs=-1, required=True, metavar="FILE...")
def check(files: tuple[str, ...]) -> int:
    """Check scenario files. The exit code is 1 if a file is invalid."""
    exit_code = 0
    for name in files:
        try:
            scenario = library.scenario(name)
        except ConfigError as error:
            echo(f"moot: {error}", err=True)
            exit_code = 1
        else:
            echo(f"{name}: {scenario.name}, {size_of(scenario)}, {text.count(len(scenario.expects), 'expectation')}")
    return exit_code


class TraceEvent(Struct, frozen=True):
    """A row of a trace that is not a message. `member` is empty if the event concerns all members."""

    at: float
    member: str
    text: str


@lab.command("trace")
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
        members = frozenset(select(selector, scenario.cluster.names)) if selector else frozenset[str]()
    first, last = since or 0.0, inf if until is None else until
    if last <= first:
        raise click.BadParameter("must be later than --from", param_hint="'--to'")
    simulation, sent = Simulation(scenario, seed), list[Sent]()

    def keep(message: Sent) -> None:
        if first <= message.at <= last and (not members or members & {message.source, message.to}):
            sent.append(message)

    simulation.cluster.network.trace = keep
    records = [record for record in simulation.play().records if first <= record.at <= last]
    events = [event for event in _events(records) if not members or event.member in {"", *members}]
    rows: list[Sent | TraceEvent] = sorted([*sent, *events], key=lambda row: row.at)
    if not rows:
        click.echo("nothing happened in that period", err=True)
        return
    for line in _diagram(rows[:ROWS_MAX], list(simulation.cluster.addresses)):
        echo(line)
    if len(rows) > ROWS_MAX:
        click.echo(f"{len(rows) - ROWS_MAX} more lines; narrow the trace with --from, --to or --member", err=True)


def _events(records: Sequence[Record]) -> list[TraceEvent]:
    """Turn records into trace events, merging simultaneous records from the same member."""
    details: dict[tuple[float, str], list[str]] = {}
    for record in records:
        match record:
            case Life(agent=member, what=detail):
                pass
            case Refuted(agent=member, incarnation=incarnation):
                detail = f"refuted, incarnation {incarnation}"
            case Seen(observer=member, subject=subject, before=before, status=status) if before != status:
                detail = f"{subject} {before} → {status}"
            case FaultBegan():
                member, detail = "", f"fault begins: {record.operation}"
            case FaultEnded():
                member, detail = "", f"fault ends: {record.operation}"
            case Waited(reached=reached, seconds=waited):
                result = "" if reached else "timed out after "
                member, detail = "", f"waited for {record.goal}, {result}{format_duration(waited)}"
            case _:
                continue
        details.setdefault((record.at, member), []).append(detail)
    return [TraceEvent(at, member, "; ".join(texts)) for (at, member), texts in details.items()]


def _diagram(rows: Sequence[Sent | TraceEvent], agents: Sequence[str]) -> Iterator[str]:
    """Yield a header of member names, then a line per message or event. On a terminal, long lines are truncated.

    Unknown addresses share the column `?`.
    """
    ends = {name for row in rows for name in ([row.source, row.to] if isinstance(row, Sent) else [row.member])} - {""}
    lanes = [*(name for name in agents if name in ends), *(["?"] if ends.difference(agents) else [])]
    width = shutil.get_terminal_size().columns if sys.stdout.isatty() else WIDTH_IN_PIPES
    room = (width - TIME_WIDTH - TEXT_WIDTH) // max(1, len(lanes))
    lane_width = max(LANE_MIN, min(LANE_MAX, room, max(map(len, lanes), default=0) + 2))
    columns = {name: number * lane_width + lane_width // 2 for number, name in enumerate(lanes)}
    # in narrow lanes, `moot-12` is shortened to `12`
    titles = (name if len(name) < lane_width else name.rpartition("-")[2][: lane_width - 1] for name in lanes)
    yield " " * TIME_WIDTH + "".join(title.center(lane_width) for title in titles).rstrip()
    for row in rows:
        cells = ["│" if column in columns.values() else " " for column in range(lane_width * len(lanes))]
        if isinstance(row, TraceEvent):
            for name in [row.member] if row.member else lanes:
                cells[columns[name]] = "◆"
            caption = f"{row.member}: {row.text}" if row.member else row.text
        else:
            start, end = (columns.get(name, columns.get("?", 0)) for name in (row.source, row.to))
            low, high = min(start, end), max(start, end)
            cells[low : high + 1] = "─" * (high - low + 1)
            cells[end] = "✗" if not row.delays else "▶" if end > start else "◀"
            cells[start] = "●"
            caption = str(row)
        line = f"{row.at:9.4f}s {''.join(cells)}  {caption}".rstrip()
        yield f"{line[: width - 1]}…" if sys.stdout.isatty() and len(line) > width else line
