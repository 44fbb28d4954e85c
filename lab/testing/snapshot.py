"""A test's run, saved so that it can become a report after its cluster has ended."""

import os
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Final, NamedTuple

import click
from msgspec.structs import replace

from moot.common.text import printable
from moot.lab.checks.results import Result
from moot.lab.checks.verdicts import Evidence, failed
from moot.lab.history.history import History
from moot.lab.history.records import Command, Ended, Life, LifeEvent
from moot.lab.language.scenario import Expect, Scenario
from moot.lab.language.syntax import format_operation
from moot.lab.world.goals import describe_views
from moot.lab.world.world import World

SHOWN_OPERATIONS: Final = 30
SHOWN_EXITS: Final = 3
"""pytest's output has this many of the last operations, and quotes this many unexpected exits."""
MESSAGE_LINES: Final = 12
"""The report has this many lines of an exception's message."""


class Failure(NamedTuple):
    """An exception that was raised at the time `at` of a cluster. `result` is that of a check that raised it."""

    error: BaseException
    at: float
    result: Result | None = None


@dataclass(frozen=True)
class Snapshot:
    """The `logs` are already in `folder`. `failure` is the last one that the cluster has seen."""

    folder: Path
    scenario: Scenario
    history: History
    logs: Mapping[str, Path]
    failure: Failure | None

    def report(self, test: str, error: BaseException, command: str) -> str:
        """Write the report of a test that has raised `error`, and that `command` repeats.

        Returns a text with the operations, the final views and the report's path. Raises ConfigError or OSError.
        """
        from moot.lab.report.report import write_report  # slow to import
        from moot.lab.runs.library import run_names
        from moot.lab.runs.real import with_versions

        result = self._result(error)
        history = replace(result.history, scenario=test)
        if history.backend == "real":
            history = with_versions(history)
        (run,) = run_names([(test, history.backend, history.seed)])
        logs = {agent: self.folder / "logs" / run / log.name for agent, log in self.logs.items()}
        for agent, log in logs.items():
            os.renames(self.logs[agent], log)
        result = replace(result, scenario=replace(result.scenario, name=test), history=history, logs=logs)
        page = write_report([result], self.folder, command)
        return "\n".join([*map(printable, _describe_run(self.history)), f"Report: {page}"])

    def _result(self, error: BaseException) -> Result:
        failure = self.failure
        if failure is None or failure.error is not error:  # the test may have caught an earlier one
            failure = Failure(error, max((record.at for record in self.history.records), default=0.0))
        if failure.result is not None:
            return failure.result
        message, *details = click.unstyle(f"{type(error).__name__}: {error}").splitlines()[:MESSAGE_LINES]
        verdict = failed(message, [Evidence(failure.at, message)]).noting(*map(str.strip, details))
        abort_reason = next((end.abort_reason for end in self.history.of(Ended)), "")
        return Result(self.scenario, self.history, ((Expect(check="test"), verdict),), error=abort_reason)


def _describe_run(history: History) -> Iterator[str]:
    commands = history.of(Command)
    yield "Operations:" if commands else "Operations: none"
    if len(commands) > SHOWN_OPERATIONS:
        yield f"  ({len(commands) - SHOWN_OPERATIONS} earlier ones)"
    for command in commands[-SHOWN_OPERATIONS:]:
        error = f" (failed: {command.error.splitlines()[0]})" if command.error else ""
        yield f"  {command.began:5.1f} s  {format_operation(command.operation)}{error}"
    world = World.of(history)
    views = {name: world.claims.current(name) for name in world.by_agent if world.latest[name].exit is None}
    yield "Final views:" if views else "Final views: none, because no member is running"
    yield from (f"  {line}" for line in describe_views(views))
    exits = [life for life in history.of(Life) if life.what is LifeEvent.ENDED or life.is_unasked]
    for life in exits[:SHOWN_EXITS]:
        yield f"{life.agent} exited unexpectedly at {life.at:.1f} s"
        yield from (f"  {line}" for line in (life.output.lines if life.output else ()))
