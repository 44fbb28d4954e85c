"""`moot lab`: run scenarios on real agents or simulated ones, judge the runs, and search for failing ones."""

import os
import shlex
import sys
from collections.abc import Sequence
from math import inf
from pathlib import Path
from typing import Any, NoReturn

import click
import msgspec
from msgspec.structs import replace

from moot.agent.cluster.model import AGENTS_MAX
from moot.agent.commands import lab_search
from moot.agent.commands.console import json_option, print_json, print_table
from moot.agent.commands.lab_options import scenario_argument, scenarios_argument, scenarios_of, seed_option
from moot.agent.lab import library
from moot.agent.lab.processes import Ran, Task, run_on_agents, simulate
from moot.agent.lab.simulation import Result
from moot.agent.lab.verdicts import Outcome
from moot.agent.page.report import write_report
from moot.agent.scenario import Expect, Scenario, load
from moot.gossip import text
from moot.gossip.errors import ConfigError

EVIDENCE_SHOWN = 5
COLOURS = {Outcome.HOLDS: "green", Outcome.VIOLATED: "red", Outcome.UNKNOWN: "yellow"}
report_option = click.option(
    "--report", type=click.Path(file_okay=False, path_type=Path), metavar="DIR", help="Write a report to this folder."
)


@click.group("lab")
def command() -> None:
    """Run scenarios: a pool, what is done to it, and what must hold. `moot lab list` shows the library.

    Exit codes: 0 when every run came out as its scenario expects, 1 when one did not, 2 when it is unknown.
    """


for searching in (lab_search.explore, lab_search.shrink, lab_search.sweep, lab_search.trace):
    command.add_command(searching)


@command.command("run")
@scenarios_argument
@seed_option
@click.option("--repeat", type=click.IntRange(min=1), default=1, metavar="N", help="Run each N times, with N seeds.")
@click.option("--sim", "simulated", is_flag=True, help="Simulate the agents, in virtual time.")
@click.option(
    "--serf", type=click.IntRange(0, AGENTS_MAX), metavar="K", help="Let K of the agents be real serf agents."
)
@click.option("--quick", is_flag=True, help="Random faults for at most 24 s, and at most 5 s after the last step.")
@click.option(
    "--jobs",
    type=click.IntRange(1, 256),
    metavar="N",
    help="Runs side by side.  [default: four for each core, one with --sim]",
)
@report_option
@click.option("--keep", is_flag=True, help="Leave the agents running: `moot cluster status` lists them.")
@click.option(
    "--timeout", type=click.FloatRange(min=1.0), default=600.0, show_default=True, metavar="SECONDS",
    help="Give up a run on real agents after this time.",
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
) -> None:
    """Run scenarios, and judge what happened. Progress goes to stderr, verdicts to stdout.

    Each run has agents and addresses of its own, which end with it, also after Ctrl-C (exit code 130).
    """
    scenarios = scenarios_of(names, everything)
    if simulated and (serf or keep):
        raise click.UsageError("--serf and --keep need real agents; leave out --sim")
    if keep and len(scenarios) * repeat > 1:
        raise click.UsageError("only a single run can be kept")
    driver = "simulator" if simulated else "processes"
    tasks = []
    for name, scenario in scenarios.items():
        for number in range(seed, seed + repeat):
            words = ["moot", "lab", "run", name, "--sim", "--seed", str(number), *(["--quick"] if quick else [])]
            replay = shlex.join(words) if simulated else ""
            tasks.append(Task(_changed(scenario, serf, quick=quick), number, driver, replay))

    def tell(task: Task, words: str) -> None:
        click.echo(f"{task}: {words}" if len(tasks) > 1 else words, err=True)

    cores = len(os.sched_getaffinity(0))
    if simulated:
        runs = simulate(tasks, jobs or cores)
    else:
        logs = report and report / "logs"
        runs = run_on_agents(tasks, jobs or 4 * cores, tell, keep=keep, logs=logs, timeout=timeout)
    found = []
    for ran in runs:
        found.append(ran)
        if not as_json:
            _show(ran)
    _conclude(found, report, as_json=as_json)


def _changed(scenario: Scenario, serf: int | None, *, quick: bool) -> Scenario:
    """The scenario as `--quick` and `--serf` ask for it.

    If most agents are real serf agents, only what the scenario says about serf is expected.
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


def _show(ran: Ran) -> None:
    if ran.result is None:
        word, outcome = ("crash", Outcome.VIOLATED) if ran.crashed else ("could not be run", Outcome.UNKNOWN)
        _show_line(word, outcome, f"{ran.task}: {ran.error.splitlines()[-1]}")
    else:
        _show_verdicts(str(ran.task), ran.result)
        if ran.result.digest:
            click.echo(f"     digest  {ran.result.digest}")
    if ran.exit_code and ran.task.replay:
        click.echo(f"     replay  {text.printable(ran.task.replay)}")
    sys.stdout.flush()


def _show_verdicts(title: str, result: Result) -> None:
    """Print a line for each verdict, and evidence for those that are not as expected."""
    as_expected = "as expected" if result.as_expected else f"not as expected ({result.outcome.value})"
    outcome = as_expected if result.verdicts else "nothing was asked"
    click.echo(f"{text.printable(title)}, {result.history.source}: {outcome}")
    for expect, verdict in result.verdicts:
        expected, found = result.expected(expect), verdict.outcome.value
        if not expected:
            note = "" if found == "holds" else " (nothing is expected)"
        elif expected != found:
            note = f" (expected: {expected})"
        else:
            note = " (as expected)" if found == "violated" else ""
        _show_line(f"{found}{note}", verdict.outcome, f"{expect.check}: {verdict.summary}")
        if found != expected:
            for each in verdict.evidence[:EVIDENCE_SHOWN]:
                click.echo(f"             at {each.at:.1f}s: {text.printable(each.text)}")
            if verdict.evidence_count > EVIDENCE_SHOWN:
                click.echo(f"             and {verdict.evidence_count - EVIDENCE_SHOWN} more")


def _show_line(word: str, outcome: Outcome, words: str) -> None:
    click.echo(f"  {click.style(f'{word:>9}', fg=COLOURS[outcome])}  {text.printable(words)}")


def _conclude(found: Sequence[Ran], report: Path | None, *, as_json: bool) -> NoReturn:
    """Print the JSON or the sum, write the report, and end with the exit code."""
    good = sum(ran.exit_code == 0 for ran in found)
    if as_json:
        print_json({"as_expected": good == len(found), "runs": [_as_json(ran) for ran in found]})
    elif len(found) > 1:
        click.echo(f"{good} of {text.count(len(found), 'run')} as expected")
    if report is not None:
        click.echo(f"report: {write_report(found, report)}", err=True)
    raise click.exceptions.Exit(max((ran.exit_code for ran in found), key=(0, 2, 1).index))


def _as_json(ran: Ran) -> dict[str, Any]:
    head = {"scenario": ran.task.scenario.name, "seed": ran.task.seed}
    result = ran.result
    if result is None:
        return head | {"error": ran.error}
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


@command.command("judge")
@click.argument(
    "files",
    nargs=-1,
    required=True,
    type=click.Path(exists=True, dir_okay=False, path_type=Path),
    metavar="HISTORY...",
)
@click.option("--scenario", metavar="NAME|FILE", help="Judge by this one.  [default: the one that a history names]")
@report_option
@json_option
def judge(files: tuple[Path, ...], scenario: str | None, report: Path | None, as_json: bool) -> None:
    """Judge the saved histories of runs; a report contains them. Exit codes are those of `moot lab run`."""
    found = []
    for file in files:
        try:
            result = library.judged(file, scenario)
        except ConfigError as error:
            raise click.UsageError(str(error)) from None
        history = result.history
        found.append(Ran(Task(result.scenario, history.seed, history.source), result, logs=library.logs_beside(file)))
        if not as_json:
            _show(found[-1])
    _conclude(found, report, as_json=as_json)


@command.command("list")
@json_option
def list_(as_json: bool) -> None:
    """List the scenarios of the library. Some come out differently with real serf agents."""
    found = [_described(library.scenario(name)) for name in library.names()]
    if as_json:
        print_json(found)
    else:
        rows = [
            [each["name"], str(each["members"]), "yes" if each["serf_differs"] else "", each["line"]]
            for each in found
        ]
        print_table(["Name", "Members", "Serf differs", "Story"], rows)


def _described(scenario: Scenario) -> dict[str, Any]:
    first, _, _ = " ".join(scenario.story.split()).partition(". ")
    return {
        "name": scenario.name,
        "line": first.rstrip("."),
        "members": scenario.cluster.size,
        "serf": scenario.cluster.serf,
        "serf_differs": any(expect.serf not in ("", expect.verdict) for expect in scenario.expects),
        "source": list(scenario.source),
    }


@command.command("show")
@scenario_argument
@json_option
def show(name: str, as_json: bool) -> None:
    """Show the file of a scenario: its story, its source and its steps."""
    found = library.text(name)
    if as_json:
        scenario = load(found, name)
        print_json(_described(scenario) | {"story": scenario.story, "text": found})
    else:
        click.echo(found, nl=not found.endswith("\n"))


@command.command("check")
@click.argument("files", nargs=-1, required=True, metavar="FILE...")
@json_option
def check(files: tuple[str, ...], as_json: bool) -> None:
    """Check scenario files. Errors name the line and the key; exit code 1 if there are any."""
    found = []
    for name in files:
        error = ""
        try:
            scenario = library.scenario(name)
        except ConfigError as wrong:
            error = str(wrong)
            for line in error.splitlines():
                click.echo(f"moot: {text.printable(line)}", err=True)
        else:
            if not as_json:
                expects = text.count(len(scenario.expects), "expectation")
                click.echo(text.printable(f"{name}: {scenario.name}, {lab_search.size_of(scenario)}, {expects}"))
        found.append({"file": name, "error": error})
    if as_json:
        print_json(found)
    if any(each["error"] for each in found):
        raise click.exceptions.Exit(1)
