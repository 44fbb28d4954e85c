"""Commands that simulate many runs (`moot lab explore` and `shrink`), and options shared by lab commands."""

import os
import shlex
from collections.abc import Sequence
from functools import partial
from glob import escape, glob
from itertools import chain
from pathlib import Path
from typing import Final, NamedTuple

import click
from msgspec.structs import replace

from moot.cli.console import echo, usage_errors
from moot.gossip import text
from moot.gossip.system import usable_cores
from moot.lab.model.scenario import Scenario, Step
from moot.lab.model.spec import program_name
from moot.lab.runs import library
from moot.lab.runs.headlines import headline_of
from moot.lab.runs.nemesis import expand_random_steps
from moot.lab.runs.results import Trial
from moot.lab.runs.scenario_file import dump
from moot.lab.runs.simulated import run_trial
from moot.lab.runs.workers import with_progress, workers
from moot.lab.search.categories import Category, category_of, format_categories
from moot.lab.search.shrink import Finding, findings, smaller_trials
from moot.lab.search.variations import randomize


def _complete(_ctx: click.Context, _param: click.Parameter, incomplete: str) -> list[str]:
    files = sorted(glob(f"{escape(incomplete)}*{library.SUFFIX}"))
    return [*files, *(name for name in library.names() if name.startswith(incomplete))]


CORES: Final = usable_cores()
scenario_argument = click.argument("name", metavar="NAME|FILE", shell_complete=_complete)
scenarios_argument = click.argument("names", nargs=-1, metavar="NAME|FILE...", shell_complete=_complete)
all_option = click.option("--all", "everything", is_flag=True, help="Use all built-in scenarios.")
seed_option = click.option("--seed", type=int, default=1, show_default=True, help="Seed for all random choices.")
jobs_option = click.option(
    "--jobs",
    type=click.IntRange(1, 256),
    default=min(CORES, 256),
    metavar="N",
    help="Number of worker processes.  [default: one per core]",
)
dask_option = click.option("--dask", metavar="ADDRESS", help="Run on this Dask scheduler's workers, not locally.")


def scenarios_of(names: tuple[str, ...], everything: bool) -> dict[str, Scenario]:
    """Load the named scenarios, or the whole library. Raises UsageError."""
    if everything == bool(names):
        raise click.UsageError("give a scenario's name or file, or --all; `moot lab list` shows the names")
    if everything:
        with usage_errors():
            return {name: library.scenario(name) for name in library.names()}
    return {name: runnable_scenario(name) for name in names}


def runnable_scenario(name: str) -> Scenario:
    """Load a scenario, and import its own checkers, so that mistakes show before a run. Raises UsageError."""
    note_hidden_file(name)
    with usage_errors():
        scenario = library.scenario(name, import_checkers=True)
    for warning in scenario.cluster.warnings():
        echo(f"warning: {warning}", err=True)
    return scenario


def check_simulated(scenario: Scenario) -> Scenario:
    """Return the scenario. Raises UsageError if it needs real agents."""
    if recipes := library.recipes_of(scenario):
        obstacle = f"run {program_name(recipes[0])}"
    elif scenario.cluster.clients:
        obstacle = "run client agents"
    elif any(group.config for group in scenario.cluster.groups):
        obstacle = "read configuration files"
    else:
        return scenario
    raise click.UsageError(
        f"{scenario.name}: this command uses the simulator, which cannot {obstacle}; "
        "`moot lab run --repeat N` tries several seeds on real agents"
    )


def scenario_of(name: str) -> Scenario:
    """Load a scenario from the library or a file, without running any of its code. Raises UsageError."""
    note_hidden_file(name)
    with usage_errors():
        return library.scenario(name)


def note_hidden_file(name: str) -> None:
    """Print a note if a built-in scenario takes precedence over the file `NAME.toml`."""
    file = f"{name}{library.SUFFIX}"
    # the file is empty during `moot lab show NAME > NAME.toml`
    if library.is_built_in(name) and os.path.isfile(file) and os.path.getsize(file):
        echo(f"note: {name} is the built-in scenario; to use your file, write {file}", err=True)


@click.command("explore")
@scenarios_argument
@all_option
@click.option("--seeds", type=click.IntRange(min=1), default=1000, show_default=True, help="Number of seeds to try.")
@click.option("--from", "first", type=int, default=1, show_default=True, metavar="SEED", help="The first seed.")
@click.option("--keep-going", is_flag=True, help="Try all seeds, even after a violation.")
@click.option(
    "--out",
    type=click.Path(file_okay=False, path_type=Path),
    default=".",
    metavar="DIR",
    help="Where to save failing runs.  [default: the current directory]",
)
@jobs_option
@dask_option
def explore(
    names: tuple[str, ...],
    everything: bool,
    seeds: int,
    first: int,
    keep_going: bool,
    out: Path,
    jobs: int,
    dask: str | None,
) -> int:
    """Simulate scenarios with many seeds, and find failing runs.

    Each seed shuffles the members' roles, shifts the steps slightly, and draws random faults. For each checker, the
    first run that fails is written to a scenario file, which `moot lab run --sim`, `shrink` and `trace` accept.
    The exit code is 1 if a run is violated, and otherwise 2 if a run is undecided or invalid.
    """
    scenarios = scenarios_of(names, everything)
    for scenario in scenarios.values():
        check_simulated(scenario)
    out.mkdir(parents=True, exist_ok=True)
    tried = range(first, first + seeds)
    categories: set[Category] = set()
    with workers(jobs, dask) as executor:
        for name, scenario in scenarios.items():
            runs = []
            for run in with_progress(executor.map(partial(_explore, scenario), tried), seeds, text.printable(name)):
                runs.append(run)
                categories.add(run.category)
                if run.category is Category.VIOLATED and not keep_going:
                    break
            echo(f"{name}: {text.count(len(runs), 'run')}: {format_categories(run.category for run in runs)}")
            _report_problems(scenario, runs, out)
            if Category.VIOLATED in categories and not keep_going:
                break
    if Category.VIOLATED in categories:
        return 1
    return 0 if categories == {Category.HELD} else 2


class _Explored(NamedTuple):
    """A run in brief. `reason` says why it did not hold."""

    seed: int
    category: Category
    findings: tuple[Finding, ...]
    reason: str


def _explore(scenario: Scenario, seed: int) -> _Explored:
    result = run_trial(Trial(randomize(scenario, seed), seed))
    return _Explored(seed, category_of(result), findings(result), headline_of(result).reason)


def _report_problems(scenario: Scenario, runs: Sequence[_Explored], folder: Path) -> None:
    """Report the first run in which each checker failed, and the first of each other kind that did not hold."""
    for check in dict.fromkeys(finding.check for run in runs for finding in run.findings):
        failing = [run for run in runs if any(finding.check == check for finding in run.findings)]
        finding = next(finding for finding in failing[0].findings if finding.check == check)
        file = _report_first(scenario, failing, f"{check}: {finding.summary}", folder, finding.evidence)
        echo(f"     shrink  {_command('shrink', str(file), '--check', check, seed=failing[0].seed)}")
    for category in (Category.VIOLATED, Category.UNDECIDED, Category.INVALID):
        if others := [run for run in runs if run.category is category and not run.findings]:
            _report_first(scenario, others, others[0].reason, folder)


def _report_first(
    scenario: Scenario, runs: Sequence[_Explored], summary: str, folder: Path, evidence: str = ""
) -> Path:
    """Write a scenario file for the first of these runs, and print how to reproduce that run. Returns the file."""
    first, *others = runs
    file = folder / f"{library.file_name(scenario.name)}-{first.seed}.toml"
    file.write_text(dump(randomize(scenario, first.seed)), encoding="utf-8")
    more = f" and {text.count(len(others), 'other')}" if others else ""
    echo(f"{first.category:>11}  {summary} (seed {first.seed}{more})")
    if evidence:
        echo(f"             {evidence}")
    echo(f"  reproduce  {_command('run', '--sim', str(file), seed=first.seed)}")
    return file


def _command(*arguments: str, seed: int) -> str:
    return shlex.join(["moot", "lab", *arguments, "--seed", str(seed)])


@click.command("shrink")
@scenario_argument
@seed_option
@click.option("--check", metavar="CHECKER", help="The checker that must keep failing.  [default: the first to fail]")
@click.option(
    "--out", type=click.Path(dir_okay=False, path_type=Path), metavar="FILE", help="[default: NAME-small.toml]"
)
@jobs_option
@dask_option
def shrink(name: str, seed: int, check: str | None, out: Path | None, jobs: int, dask: str | None) -> None:
    """Make a failing simulated run as small as possible.

    Removes steps, members and operations, and shortens durations, as long as the same expectation is violated in the
    same way. Each smaller run is written to the file immediately, so that Ctrl-C keeps the smallest one so far.
    """
    scenario = expand_random_steps(check_simulated(runnable_scenario(name)), seed)
    result = run_trial(Trial(scenario, seed))
    found = findings(result)
    finding = next((candidate for candidate in found if check in (None, candidate.check)), None)
    if finding is None:
        violated = ", ".join(candidate.check for candidate in found)
        outcome = (
            f"violates {violated}, but not {check}"
            if found
            else f"has no violation to shrink ({headline_of(result)})"
        )
        raise click.ClickException(f"{name} with seed {seed} {outcome}")
    story = f"The smallest run of {scenario.name} that violates {finding.check}: {finding.summary}."
    expects = (finding.expect,) if finding.expect else ()
    start = Trial(replace(scenario, story=story, expects=expects), seed)
    file = out or Path(f"{library.file_name(scenario.name)}-small.toml")
    with workers(jobs, dask) as executor:

        def first_failing(trials: Sequence[Trial]) -> Trial | None:
            title = f"smaller than {size_of(smallest.scenario)}"
            fails = with_progress(executor.map(partial(_fails_the_same_way, finding), trials), len(trials), title)
            return next((trial for trial, failed in zip(trials, fails, strict=True) if failed), None)

        for smallest in chain([start], smaller_trials(start, first_failing)):
            file.write_text(dump(smallest.scenario), encoding="utf-8")
    echo(f"{file}: {size_of(smallest.scenario)}")
    echo(f"reproduce  {_command('run', '--sim', str(file), seed=smallest.seed)}")


def _fails_the_same_way(finding: Finding, trial: Trial) -> bool:
    return any(finding.is_like(other) for other in findings(run_trial(trial)))


def size_of(scenario: Scenario) -> str:
    """Describe a scenario's size, such as `3 members, 2 steps, 2 operations`."""
    operations = sum(len(step.do) for step in scenario.steps if isinstance(step, Step))
    parts = [(scenario.cluster.size, "member"), (len(scenario.steps), "step"), (operations, "operation")]
    return ", ".join(text.count(number, noun) for number, noun in parts)
