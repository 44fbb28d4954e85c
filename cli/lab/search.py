"""Commands that simulate many runs (`moot lab explore` and `shrink`), and options shared by lab commands."""

import os
import shlex
from collections.abc import Sequence
from functools import partial
from glob import escape, glob
from itertools import chain
from pathlib import Path
from typing import Final

import click
from msgspec.structs import replace

from moot.cli.console import echo, usage_errors
from moot.gossip import text
from moot.gossip.system import usable_cores
from moot.lab.model.scenario import Scenario, Step
from moot.lab.model.spec import program_name
from moot.lab.runs import library
from moot.lab.runs.results import Trial
from moot.lab.runs.scenario_file import dump
from moot.lab.runs.search import map_with_progress, workers
from moot.lab.runs.shrink import Finding, findings, smaller_trials
from moot.lab.runs.variations import expand_random_steps, randomize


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
    The exit code is 1 if any run fails.
    """
    scenarios = scenarios_of(names, everything)
    for scenario in scenarios.values():
        check_simulated(scenario)
    out.mkdir(parents=True, exist_ok=True)
    tried = range(first, first + seeds)
    exit_code = 0
    with workers(jobs, dask) as executor:
        for name, scenario in scenarios.items():
            runs = 0
            violations: dict[str, list[tuple[int, Finding]]] = {}
            results = map_with_progress(executor, partial(_explore, scenario), tried, text.printable(name))
            for seed, failures in zip(tried, results, strict=True):
                runs += 1
                for finding in failures:
                    violations.setdefault(finding.check, []).append((seed, finding))
                if failures and not keep_going:
                    break
            echo(f"{name}: {text.count(runs, 'run')}, {'violations' if violations else 'no violation'}")
            for failing in violations.values():
                _report_violation(scenario, failing, out)
                exit_code = 1
            if violations and not keep_going:
                break
    return exit_code


def _explore(scenario: Scenario, seed: int) -> tuple[Finding, ...]:
    return findings(randomize(scenario, seed), seed)


def _report_violation(scenario: Scenario, failures: Sequence[tuple[int, Finding]], folder: Path) -> None:
    """Write a scenario file for the first run in which a checker failed, and print how to reproduce that run."""
    seed, finding = failures[0]
    others = len(failures) - 1
    file = folder / f"{library.file_name(scenario.name)}-{seed}.toml"
    file.write_text(dump(randomize(scenario, seed)), encoding="utf-8")
    more = f" and {text.count(others, 'other')}" if others else ""
    echo(f"   violated  {finding.check}: {finding.summary} (seed {seed}{more})")
    echo(f"             {finding.evidence}")
    echo(f"  reproduce  {_command('run', '--sim', str(file), seed=seed)}")
    echo(f"     shrink  {_command('shrink', str(file), '--check', finding.check, seed=seed)}")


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
    found = findings(scenario, seed)
    finding = next((candidate for candidate in found if check in (None, candidate.check)), None)
    if finding is None:
        violated = ", ".join(candidate.check for candidate in found)
        outcome = f"violates {violated}, but not {check}" if found else "meets all expectations"
        raise click.ClickException(f"{name} with seed {seed} {outcome}")
    story = f"The smallest run of {scenario.name} that violates {finding.check}: {finding.summary}."
    expects = (finding.expect,) if finding.expect else ()
    start = Trial(replace(scenario, story=story, expects=expects), seed)
    file = out or Path(f"{library.file_name(scenario.name)}-small.toml")
    with workers(jobs, dask) as executor:

        def first_failing(trials: Sequence[Trial]) -> Trial | None:
            title = f"smaller than {size_of(smallest.scenario)}"
            fails = map_with_progress(executor, partial(_fails_the_same_way, finding), trials, title)
            return next((trial for trial, failed in zip(trials, fails, strict=True) if failed), None)

        for smallest in chain([start], smaller_trials(start, first_failing)):
            file.write_text(dump(smallest.scenario), encoding="utf-8")
    echo(f"{file}: {size_of(smallest.scenario)}")
    echo(f"reproduce  {_command('run', '--sim', str(file), seed=smallest.seed)}")


def _fails_the_same_way(finding: Finding, trial: Trial) -> bool:
    return any(finding.is_like(other) for other in findings(trial.scenario, trial.seed))


def size_of(scenario: Scenario) -> str:
    """Describe a scenario's size, such as `3 members, 2 steps, 2 operations`."""
    operations = sum(len(step.do) for step in scenario.steps if isinstance(step, Step))
    parts = [(scenario.cluster.size, "member"), (len(scenario.steps), "step"), (operations, "operation")]
    return ", ".join(text.count(number, noun) for number, noun in parts)
