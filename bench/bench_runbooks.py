"""Play generated runbooks in the simulator and on real servers, and print those on which `quorum` disagrees.

It needs `consul` or `nomad`, and unprivileged user namespaces. A real run mostly waits, for up to a few minutes.
With --write, the real verdicts also replace the program's table in tests/fixtures/lab/runbooks. Its test then fails
until each disagreement has a reason there.
"""

import shutil
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Final

import click

from bench.sections import Table, write_option
from moot.lab.checks.results import FailFast, Result, Trial
from moot.lab.checks.verdicts import Outcome
from moot.lab.runs.real import RunOptions, run_on_agents
from tests.support.runbooks import (
    Measured,
    Runbook,
    generate_runbook,
    quorum_of,
    simulate,
    with_only_quorum,
    write_table,
)

PROGRAMS: Final = ("consul", "nomad")
DECIDED: Final = (Outcome.PASSED, Outcome.FAILED)
HEADER: Final = (
    "| program | runbooks | decided | unsafe | the simulator agrees | it passes an unsafe one |\n"
    "| --- | ---: | ---: | ---: | ---: | ---: |"
)


def play(runbooks: Sequence[Runbook], program: str, jobs: int, report: Path | None) -> Iterator[Result]:
    """Play the runbooks on a real program. Each run ends when it loses the majority."""
    trials = [Trial(with_only_quorum(runbook.scenario(program)), 1) for runbook in runbooks]
    options = RunOptions(keeps_failed=False, fail_fast=FailFast.ALWAYS, report=report)
    for result in run_on_agents(trials, jobs, lambda line: None, options):
        if report:
            report.mkdir(parents=True, exist_ok=True)
            lines = (f"{line}\n" for line in result.history.dump())
            (report / f"{result.scenario.name}.jsonl").write_text("".join(lines))
        yield result


def describe(result: Result) -> str:
    """The verdict of `quorum` with its first evidence, or why there is none."""
    verdict = quorum_of(result)
    return f"{verdict.outcome}: {verdict.evidence[0].text if verdict.evidence else verdict.summary}"


def figures(outcomes: Sequence[tuple[Outcome, Outcome]]) -> tuple[int, ...]:
    """The numbers for HEADER, from each runbook's real and simulated outcome."""
    decided = [(real, simulated) for real, simulated in outcomes if real in DECIDED]
    unsafe = [simulated for real, simulated in decided if real is Outcome.FAILED]
    agreeing = sum(real is simulated for real, simulated in decided)
    return len(outcomes), len(decided), len(unsafe), agreeing, unsafe.count(Outcome.PASSED)


@click.command(help=__doc__)
@click.argument("program", type=click.Choice(PROGRAMS))
@click.option("--first", type=int, default=1, show_default=True, help="The seed of the first runbook.")
@click.option("--count", type=click.IntRange(1), default=30, show_default=True, help="The number of runbooks.")
@click.option("--jobs", type=click.IntRange(1), default=4, show_default=True, help="Real runs at the same time.")
@click.option("--report", type=click.Path(file_okay=False, path_type=Path), help="Keep the histories and logs here.")
@write_option
def main(program: str, first: int, count: int, jobs: int, report: Path | None, write: bool) -> None:
    if shutil.which(program) is None:
        raise click.ClickException(f"{program} is not in your PATH")
    runbooks = [generate_runbook(seed) for seed in range(first, first + count)]
    rows, outcomes = [], []
    for real, runbook in zip(play(runbooks, program, jobs, report), runbooks, strict=True):
        simulated = simulate(runbook)
        outcome, predicted = quorum_of(real).outcome, quorum_of(simulated).outcome
        rows.append(Measured(runbook, outcome))
        outcomes.append((outcome, predicted))
        if outcome is not predicted or outcome not in DECIDED:
            click.echo(f"{runbook}\n  {program}: {describe(real)}\n  simulator: {describe(simulated)}\n")
    table = Table("runbooks", HEADER, parts=PROGRAMS)
    table.add(program, *figures(outcomes))
    if write:
        table.save()
        write_table(program, rows)


if __name__ == "__main__":
    main()
