"""The commands that search for failures, and shrink them: `moot lab explore` and `shrink`."""

import itertools
import os
import threading
from collections.abc import Callable, Iterable, Sequence
from contextlib import AbstractContextManager
from functools import partial
from math import inf
from pathlib import Path
from typing import Final, NamedTuple

import click

from moot.cli.arguments import DURATION, inconclusive_errors, json_option, usage_errors
from moot.cli.console import echo, print_json
from moot.cli.interruptions import exit_on_signal, outliving_readers
from moot.cli.lab.findings import FindingFiles, earlier_result, finding_json, follow, print_finding, save
from moot.cli.lab.options import binary_option, program_option, speed_option
from moot.cli.lab.run_options import (
    CORES,
    all_option,
    dask_option,
    print_executables,
    runnable_scenario,
    scenario_argument,
    scenarios_argument,
    scenarios_of,
    seed_option,
)
from moot.common import text
from moot.common.errors import ConfigError
from moot.common.files import read_text
from moot.lab.checks.results import Trial
from moot.lab.history.symptoms import TEMPORARILY
from moot.lab.language.program_kinds import kind_of_program
from moot.lab.language.scenario import Scenario
from moot.lab.language.spec import is_recipe_file
from moot.lab.programs.catalog import look_up
from moot.lab.programs.known_findings import KnownFindings, parse_known_findings
from moot.lab.runs import library
from moot.lab.runs.nemesis import expand_random_steps
from moot.lab.runs.real import check_speed, executables_of
from moot.lab.runs.workers import workers
from moot.lab.search import cases, runners
from moot.lab.search.categories import Category, format_categories
from moot.lab.search.findings import Finding
from moot.lab.search.search import Search, Source
from moot.lab.search.variations import randomize

SIMULATED_SEEDS: Final = 1000
REAL_SECONDS: Final = 600.0
"""The limits of a search that has neither --seeds nor --for."""
FIRST_ATTEMPTS: Final = 12
"""How often `shrink` runs a scenario on real agents until it fails for the first time."""
FEW_CASES: Final = 10
"""A search that runs out of time with fewer cases prints a warning."""
KNOWN_FILE: Final = "known.txt"

jobs_option = click.option(
    "--jobs",
    type=click.IntRange(1, 256),
    metavar="N",
    help="Parallel runs.  [default: one per core, or as many real clusters as the machine has room for]",
)


class _Setting(NamedTuple):
    """Where and how the runs of a search are made. `programs` is empty for the simulator."""

    programs: Sequence[str]
    speed: float
    jobs: int | None
    dask: str | None

    @property
    def has_own_recipe(self) -> bool:
        return any(map(is_recipe_file, self.programs))

    def runner(self) -> AbstractContextManager[runners.Runner]:
        if self.programs:
            return runners.real_agents(self.jobs, self.dask, self.speed)
        return runners.simulator(self.jobs or CORES, self.dask)

    def check(self, scenarios: Sequence[Scenario]) -> str:
        """Print the executables. Returns a text like `nomad 1.11.3, at 10 times its speed`. Raises UsageError."""
        if self.dask and self.jobs:
            raise click.UsageError("with --dask, each thread of a worker takes one run at a time; leave out --jobs")
        if not self.programs:
            if self.speed != 1:
                raise click.UsageError("--speed needs a real program; add --program")
            return "moot, simulated"
        with usage_errors(), workers(1, self.dask) as executor:  # only the workers need to have the program
            list(executor.map(partial(check_speed, speed=self.speed), scenarios))
            executables = executor.submit(executables_of, scenarios).result()
        print_executables(executables)
        names = " and ".join(executable.title for executable in executables)
        return names if self.speed == 1 else f"{names}, at {self.speed:g} times its speed"


def _adapted(scenarios: dict[str, Scenario], program: str | None, binary: str | None) -> list[Scenario]:
    with usage_errors():
        adapted = [
            library.for_program(scenario, program, built_in=library.is_built_in(name)) if program else scenario
            for name, scenario in scenarios.items()
        ]
        return [library.with_binary(scenario, binary) for scenario in adapted] if binary else adapted


def _real_programs(scenarios: Sequence[Scenario], program: str | None) -> list[str]:
    """The programs to run. The list is empty if no program was asked for, and the simulator can do the job."""
    if program:
        return [program]
    if all(scenario.cluster.is_native and not library.needs_processes(scenario) for scenario in scenarios):
        return []
    return list(dict.fromkeys(name for scenario in scenarios for name in scenario.cluster.programs))


@click.command("explore")
@scenarios_argument
@all_option
@program_option
@binary_option
@speed_option
@click.option(
    "--for", "seconds", type=DURATION, metavar="TIME", help="Stop after this time.  [default: 10m on real members]"
)
@click.option(
    "--seeds",
    type=click.IntRange(min=1),
    metavar="N",
    help=f"Stop after this many seeds.  [default: {SIMULATED_SEEDS} in the simulator]",
)
@click.option("--faults", metavar="KIND,...", help="Draw only these kinds of operations, such as `kill,partition`.")
@click.option("--from", "first", type=int, default=1, show_default=True, metavar="SEED", help="The first seed.")
@click.option(
    "--out",
    type=click.Path(file_okay=False, path_type=Path),
    default="findings",
    show_default=True,
    metavar="DIR",
    help="Where to save each finding's scenario and report.",
)
@click.option(
    "--known",
    type=click.Path(exists=True, dir_okay=False, path_type=Path),
    metavar="FILE",
    help=f"A file with the name of one known finding per line.  [default: DIR/{KNOWN_FILE}, if it exists]",
)
@jobs_option
@dask_option
@json_option
@inconclusive_errors()
@outliving_readers()
def explore(
    names: tuple[str, ...],
    everything: bool,
    program: str | None,
    binary: str | None,
    speed: float,
    seconds: float | None,
    seeds: int | None,
    faults: str | None,
    first: int,
    out: Path,
    known: Path | None,
    jobs: int | None,
    dask: str | None,
    as_json: bool,
) -> int:
    """Search for membership bugs with random faults.

    \b
    moot lab explore --program consul --speed 5 --for 10m

    Without a scenario, each seed draws a few faults, and operations that suit each member's state. With scenarios, it
    shifts their steps, and shuffles interchangeable members. Without --program, moot's own agents run in the
    simulator.

    Failures form one finding if they have the same symptom after the same kind of event, such as a pause. Each
    finding is shrunk. Ctrl-C keeps the findings so far.

    The exit code is 1 if there is a new finding. It is 2 after an error, if a kind of request always failed, or if
    half of the runs were inconclusive or invalid. If you simulate scenarios that you have named, one such run is
    enough.
    """
    scenarios = _adapted(scenarios_of(names, everything, program), program, binary) if names or everything else []
    setting = _Setting(_real_programs(scenarios, program), speed, jobs, dask)
    known_findings = dict(_read_known(known or out / KNOWN_FILE))
    if seconds is None and seeds is None:
        seconds, seeds = (REAL_SECONDS, None) if setting.programs else (None, SIMULATED_SEEDS)
    numbers = itertools.count(first) if seeds is None else range(first, first + seeds)
    if scenarios and faults is not None:
        raise click.UsageError("--faults limits generated cases; leave out the scenario or the option")
    if binary and not setting.programs:
        raise click.UsageError("--binary needs a real program; add --program")
    if scenarios:
        samples = scenarios
        subject = setting.check(samples)
        source = _variations(scenarios, numbers)
    else:
        target = _examine(program, binary, dask) if program else cases.Target()
        if faults is not None:
            target = target.limited_to([kind.strip() for kind in faults.split(",")])
        known_findings |= look_up(target.program).known_findings
        samples = [cases.generate(target, first)]
        subject = setting.check(samples)
        source = _generated(target, numbers)
        echo(f"drawing from {', '.join(target.kinds)}", err=True)
    warnings = []
    if unchecked := sorted({name for scenario in samples for name in library.unchecked_values(scenario)}):
        warnings.append(_unchecked_values_warning(unchecked))
        echo(f"warning: {warnings[-1]}", err=True)
    try:
        out.mkdir(parents=True, exist_ok=True)
    except OSError as error:
        raise click.UsageError(f"cannot create {out}: {error.strerror}") from None
    files = FindingFiles()

    def is_new(name: str) -> bool:
        return name not in known_findings

    def file_of(finding: Finding) -> Path | None:
        wanted = out / f"{library.file_name(finding.name)}{library.SUFFIX}"
        return files.reserve(wanted) if is_new(finding.name) else None

    stop = threading.Event()
    with exit_on_signal("the findings so far are saved", stop), setting.runner() as runner:
        search = Search(runner, source, shrinks=is_new, stop=stop)
        try:
            follow(search, inf if seconds is None else seconds, file_of, has_own_recipe=setting.has_own_recipe)
        finally:
            warnings += search.recipe_warnings
            if warning := _few_cases_warning(search, setting, wanted=(seeds or inf) * max(1, len(scenarios))):
                warnings.append(warning)
            _conclude(search, subject, file_of, known_findings, warnings, as_json=as_json)
    if any(is_new(finding.name) for finding in search.findings):
        return 1
    if search.broken_requests:
        return 2
    undecided = search.categories[Category.INCONCLUSIVE] + search.categories[Category.INVALID]
    # some generated cases leave a check with nothing to test, and some real runs are disturbed
    is_strict = bool(scenarios) and not setting.programs
    return 2 if 2 * undecided >= search.categories.total() or (is_strict and undecided) else 0


def _examine(program: str, binary: str | None, dask: str | None) -> cases.Target:
    with usage_errors(), workers(1, dask) as executor:
        return executor.submit(cases.examine, program, binary).result()


def _read_known(file: Path) -> KnownFindings:
    """A missing file has no entries. Raises UsageError."""
    with usage_errors():
        return parse_known_findings(read_text(file)) if os.path.exists(file) else {}


def _variations(scenarios: Sequence[Scenario], seeds: Iterable[int]) -> Source:
    trials = (Trial(randomize(scenario, seed), seed) for seed in seeds for scenario in scenarios)
    return lambda findings: next(trials, None)


def _generated(target: cases.Target, seeds: Iterable[int]) -> Source:
    trials = (Trial(cases.generate(target, seed), seed) for seed in seeds)
    return lambda findings: next(trials, None)


def _unchecked_values_warning(values: Sequence[str]) -> str:
    names = ", ".join(f"`{name}`" for name in values)
    return (
        f"no check reads the recipe's [values] ({names}), so a search cannot find a bug that shows only there; "
        'add an [[expect]] table with check = "at-most" or "FILE.py:FUNCTION" to the recipe'
    )


def _few_cases_warning(search: Search, setting: _Setting, *, wanted: float) -> str:
    """Why a search has finished few cases in its time, and what would help. Empty if it has finished enough."""
    if not search.is_out_of_time or search.categories.total() >= min(wanted, FEW_CASES):
        return ""
    reason, remedies = "the time ran out", ["a longer --for"]
    if setting.programs:
        at_once = f"{text.count(search.most_running, 'run')} at a time"
        if not search.categories:
            reason = "a run on real members can take several minutes"
        elif setting.jobs or setting.dask:
            reason += f" with at most {at_once}"
            remedies.append("more workers" if setting.dask else "more --jobs")
        else:
            reason += f", and this machine had room for at most {at_once}"
            remedies.append(f"--jobs {2 * search.most_running}")
        if setting.speed == 1 and not any(kind_of_program(program).is_native for program in setting.programs):
            remedies.insert(0, "--speed 5")
        if setting.has_own_recipe:
            remedies.insert(0, "a `time_factor` of 0.2 or less in the recipe")
    return f"too few cases to rely on: {reason}; try {' or '.join(remedies)}"


def _conclude(
    search: Search,
    subject: str,
    file_of: Callable[[Finding], Path | None],
    reasons: KnownFindings,
    warnings: Sequence[str],
    *,
    as_json: bool,
) -> None:
    """Save the findings that have a file, and print all."""
    new = [(finding, file, save(finding, file)) for finding in search.findings if (file := file_of(finding))]
    known = {finding.name: finding.hits for finding in search.findings if file_of(finding) is None}
    runs = text.count(search.categories.total(), "run")
    if as_json:
        counts = {category.value: search.categories[category] for category in Category}
        findings = [
            finding_json(finding, file, report)
            | {"other_symptoms": {other.name: other.description for other in search.seen_with(finding)}}
            for finding, file, report in new
        ]
        print_json(
            {
                "subject": subject,
                "runs": counts,
                "findings": findings,
                "known": known,
                "reasons": search.reasons,
                "warning": "\n".join(warnings),
                "failed_requests": [failed._asdict() for failed in search.broken_requests],
            }
        )
        return
    categories = f" ({format_categories(search.categories.elements())})" if search.categories else ""
    echo(f"{subject}: {runs}{categories}, {text.count(len(new), 'new finding' if known else 'finding')}")
    for warning in warnings:
        echo(f"  {warning}")
    for category, reason in search.reasons.items():
        echo(f"  first {category} run: {reason}")
    for failed in search.broken_requests:
        echo(f"  {failed}")
    for name, hits in known.items():
        echo(
            f"  known: {name}, in {hits} of {runs}" + (f"; {text.printable(reasons[name])}" if reasons[name] else "")
        )
    for family in dict.fromkeys(finding.family for finding, _, _ in new):
        for index, (finding, file, report) in enumerate(each for each in new if each[0].family == family):
            print_finding(finding, file, report, [f"{finding.hits} of {runs}"], is_variant=index > 0)
            for other in search.seen_with(finding):
                echo(f"  seen with {other.name}: {other.description}")


@click.command("shrink")
@scenario_argument
@program_option
@binary_option
@speed_option
@seed_option
@click.option(
    "--symptom",
    metavar="NAME",
    help="The finding to keep, as `explore` names it, or its beginning.  [default: the first]",
)
@click.option("--for", "seconds", type=DURATION, metavar="TIME", help="Stop after this time.")
@click.option(
    "--out",
    type=click.Path(dir_okay=False, path_type=Path),
    metavar="FILE",
    help="A new file for the result.  [default: NAME-small.toml, or NAME-small-2.toml and so on]",
)
@jobs_option
@dask_option
@json_option
@outliving_readers()
def shrink(
    name: str,
    program: str | None,
    binary: str | None,
    speed: float,
    seed: int,
    symptom: str | None,
    seconds: float | None,
    out: Path | None,
    jobs: int | None,
    dask: str | None,
    as_json: bool,
) -> None:
    """Make a failing scenario as small as possible.

    Removes steps, operations and members, as long as the same symptom shows, and measures how often the result fails.
    A smaller scenario is saved once it has failed again, so that Ctrl-C loses little. A scenario for moot's own
    agents runs in the simulator, unless you give --program.
    """
    if out and (taken := earlier_result(out)):
        raise click.UsageError(f"{taken} already exists; remove it, or choose another --out")
    (scenario,) = _adapted({name: runnable_scenario(name, program)}, program, binary)
    setting = _Setting(_real_programs([scenario], program), speed, jobs, dask)
    subject = setting.check([scenario])
    file = out or Path(f"{library.file_name(scenario.name)}-small{library.SUFFIX}")
    reserve = partial(FindingFiles().reserve, file)
    seeds = range(seed, seed + (FIRST_ATTEMPTS if setting.programs else 1))
    trials = (Trial(expand_random_steps(scenario, number), number) for number in seeds)

    def matches(found: str) -> bool:
        return symptom is None or (found.startswith(symptom) and found != symptom + TEMPORARILY)

    def wanted() -> Finding | None:
        return next((finding for finding in search.findings if matches(finding.name)), None)

    stop = threading.Event()
    with exit_on_signal("the smallest scenario so far, if any, is saved", stop), setting.runner() as runner:
        search = Search(
            runner,
            lambda findings: None if wanted() else next(trials, None),
            shrinks=lambda found: wanted() is None and matches(found),
            stop=stop,
        )
        try:
            follow(
                search,
                inf if seconds is None else seconds,
                lambda each: reserve() if each is wanted() else None,
                has_own_recipe=setting.has_own_recipe,
            )
        finally:
            if (finding := wanted()) is not None and as_json:
                print_json({"subject": subject, **finding_json(finding, reserve(), save(finding, reserve()))})
            elif finding is not None:
                echo(f"{subject}: {text.count(search.shrinking_runs, 'run')} for shrinking")
                print_finding(finding, reserve(), save(finding, reserve()), [])
    if wanted() is None:
        raise ConfigError(f"{name} {_why_nothing(search, symptom)}")


def _why_nothing(search: Search, symptom: str | None) -> str:
    if search.findings:
        return f"shows {', '.join(finding.name for finding in search.findings)}, but not {symptom}"
    outcomes = format_categories(search.categories.elements()) or "no run has finished"
    return f"has no failure to shrink ({'; '.join([outcomes, *search.reasons.values()])})"
