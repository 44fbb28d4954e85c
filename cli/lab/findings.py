"""Follows a search for `moot lab explore` and `shrink`: shows its progress, and saves and prints its findings."""

import itertools
import os
import shlex
import shutil
import sys
import time
from collections.abc import Callable
from math import ceil, inf
from pathlib import Path
from typing import Final

import click
from msgspec.structs import replace

from moot.cli.console import echo
from moot.common import text
from moot.common.durations import go_duration
from moot.common.errors import ConfigError
from moot.gossip.net.disk.files import write_text
from moot.lab.checks.results import Result
from moot.lab.language.keys import without_keys
from moot.lab.language.scenario import Scenario
from moot.lab.report.report import write_report
from moot.lab.runs import library
from moot.lab.runs.scenario_file import dump
from moot.lab.runs.workers import PROGRESS_INTERVAL
from moot.lab.search.categories import Category
from moot.lab.search.findings import Example, Finding
from moot.lab.search.search import Search
from moot.lab.search.shrink import Size
from moot.lab.search.timeline import timeline_of, title_of
from moot.lab.session.session import LongWait

SUGGESTED_REPEATS: Final = 10
ERASE_LINE: Final = "\r\x1b[K"


class FindingFiles:
    """Gives each finding of one search a file that no earlier result has: `NAME.toml`, `NAME-2.toml` and so on."""

    def __init__(self) -> None:
        self._chosen: dict[Path, Path] = {}

    def reserve(self, wanted: Path) -> Path:
        """The file to use in place of `wanted`. Later calls return the same one. Raises ConfigError."""
        if wanted not in self._chosen:
            numbered = (wanted.with_stem(f"{wanted.stem}-{number}") for number in itertools.count(2))
            self._chosen[wanted] = next(file for file in itertools.chain([wanted], numbered) if _create(file))
        return self._chosen[wanted]


def earlier_result(file: Path) -> Path | None:
    """The existing file or folder that saving a finding in `file` would change, if there is one."""
    return next(filter(os.path.lexists, (file, _report_folder(file))), None)


def _report_folder(file: Path) -> Path:
    return file.with_name(f"{file.stem}-report")


def _create(file: Path) -> bool:
    """Create an empty file for a finding, unless the name is taken. Raises ConfigError."""
    if earlier_result(file):
        return False
    try:
        file.parent.mkdir(parents=True, exist_ok=True)
        file.touch(exist_ok=False)
    except OSError as error:
        if os.path.lexists(file):  # another search has just taken it
            return False
        raise ConfigError(f"cannot write {file}: {error.strerror}") from None
    return True


def follow(
    search: Search, seconds: float, file_of: Callable[[Finding], Path | None], *, has_own_recipe: bool
) -> None:
    """Run a search with progress on stderr. The file of a finding, if it has one, is kept up to date.

    `has_own_recipe` says whether the user can change the program's recipe.
    """
    progress = _Progress(seconds)
    saved: dict[str, Example] = {}
    has_warned = has_explained_wait = False
    try:
        for _ in search.run(seconds):
            for finding in search.findings:
                file = file_of(finding)
                if file is not None and saved.get(finding.name) is not finding.example:
                    _write(file, _renamed(finding).scenario)
                    if finding.name not in saved:
                        progress.announce(
                            f"found {finding.name}: {describe_size(Size.of(finding.reported.scenario))}"
                        )
                    saved[finding.name] = finding.example
            if not has_warned and Category.INVALID in search.reasons:
                has_warned = True
                progress.announce(f"a run was invalid: {search.reasons[Category.INVALID]}")
            if not has_explained_wait and (wait := search.first_long_wait):
                has_explained_wait = True
                progress.announce(_describe_wait(wait, has_own_recipe=has_own_recipe))
            progress.show(search)
    finally:
        progress.erase()


def _describe_wait(wait: LongWait, *, has_own_recipe: bool) -> str:
    advice = " If your program recovers much sooner, a `time_factor` such as 0.2 in its recipe shortens this wait."
    return (
        f"a run has waited for {go_duration(round(wait.waited))}, because {wait.problem.text}. "
        f"That becomes a failure in {go_duration(ceil(wait.remaining))}.{advice if has_own_recipe else ''}"
    )


class _Progress:
    """A line that changes on a terminal, and otherwise is repeated now and then."""

    def __init__(self, seconds: float) -> None:
        self._shown_at = time.monotonic()
        self._deadline = self._shown_at + seconds
        self._is_terminal = sys.stderr.isatty()

    def show(self, search: Search) -> None:
        now = time.monotonic()
        parts = [text.count(search.categories.total(), "run"), text.count(len(search.findings), "finding")]
        if invalid := search.categories[Category.INVALID]:
            parts[0] += f" ({invalid} invalid)"
        if search.shrinking_runs:
            parts.append(f"{text.count(search.shrinking_runs, 'run')} for shrinking")
        parts.append(f"{search.running} running")
        if self._deadline < inf:
            parts.append(f"{go_duration(max(0, ceil(self._deadline - now)))} left")
        if self._is_terminal:
            click.echo(ERASE_LINE + ", ".join(parts), err=True, nl=False)
        elif now - self._shown_at >= PROGRESS_INTERVAL:
            self._shown_at = now
            click.echo(", ".join(parts), err=True)

    def announce(self, line: str) -> None:
        self.erase()
        echo(line, err=True)

    def erase(self) -> None:
        if self._is_terminal:
            click.echo(ERASE_LINE, err=True, nl=False)


def describe_size(size: Size) -> str:
    """A text such as `3 members, 2 steps, 2 operations`."""
    parts = [(size.members, "member"), (size.steps, "step"), (size.operations, "operation")]
    return ", ".join(text.count(number, noun) for number, noun in parts)


def _renamed(finding: Finding) -> Result:
    """The finding's example, as a run of a scenario that is named after the finding."""
    result = finding.example.result
    speed = result.history.speed
    description = f"{title_of(finding.example)}." + (
        f" Found at {speed:g} times the normal speed." if speed != 1 else ""
    )
    scenario = replace(result.scenario, name=finding.name, description=description)
    return replace(result, scenario=scenario, history=replace(result.history, scenario=finding.name))


def _write(file: Path, scenario: Scenario) -> None:
    try:
        write_text(file, dump(without_keys(scenario), file.parent))
    except OSError as error:
        raise ConfigError(f"cannot write {file}: {error.strerror}") from None


def save(finding: Finding, file: Path) -> Path:
    """Write a finding into a reserved file, and a report beside it. Returns the report's page. Raises ConfigError."""
    result = _renamed(finding)
    _write(file, result.scenario)
    folder = _report_folder(file)
    (name,) = library.run_names([(finding.name, result.history.backend, result.history.seed)])
    logs = folder / "logs" / name
    try:
        if result.logs:
            logs.mkdir(parents=True)
        copies = {agent: Path(shutil.copy(log, logs)) for agent, log in result.logs.items()}
    except OSError as error:
        raise ConfigError(f"cannot write the report: {logs}: {error.strerror}") from None
    return write_report([replace(result, logs=copies)], folder)


def command_for(finding: Finding, file: Path) -> str:
    """The command that repeats a finding."""
    history = finding.example.result.history
    words = ["moot", "lab", "run", str(file)]
    if finding.is_simulated:
        words += ["--sim", "--seed", str(history.seed)]
    else:
        words += ["--speed", f"{history.speed:g}"] if history.speed != 1 else []
        words += ["--repeat", str(SUGGESTED_REPEATS)]
    return shlex.join(words)


def print_finding(
    finding: Finding, file: Path, report: Path, remarks: list[str], *, is_variant: bool = False
) -> None:
    """Print a finding's title, how often it failed, its timeline, and how to repeat it.

    A variant goes under the heading of the finding before it, without a timeline.
    """
    case = finding.reported
    rate = (
        f"this case in {case.failed_repeats} of {case.repeats} repeats"
        if case.repeats
        else "this case was not run again"
    )
    if is_variant:
        echo(f"  also as {finding.name}    {'; '.join([*remarks, rate])}")
        echo(f"    {command_for(finding, file)}")
        echo(f"    report: {report}")
        return
    title = click.style(text.printable(title_of(finding.example)), bold=True)
    click.echo(f"\n{title}    {'; '.join([*remarks, rate])}")
    timeline = timeline_of(finding.example)
    width = max((len(line.operation) for line in timeline), default=0)
    for line in timeline:
        echo(f"  {line.at:4.0f} s  {line.operation:{width}}    {line.effect}".rstrip())
    echo(f"  {command_for(finding, file)}")
    echo(f"  report: {report}")


def finding_json(finding: Finding, file: Path, report: Path) -> dict[str, object]:
    case = finding.reported
    return {
        "name": finding.name,
        "family": finding.family,
        "title": title_of(finding.example),
        "runs": finding.hits,
        "repeats": case.repeats,
        "failed_repeats": case.failed_repeats,
        "size": Size.of(case.scenario)._asdict(),
        "speed": finding.example.result.history.speed,
        "timeline": [line._asdict() for line in timeline_of(finding.example)],
        "scenario": str(file),
        "report": str(report),
        "command": command_for(finding, file),
    }
