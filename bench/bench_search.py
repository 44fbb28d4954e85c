"""Counts the runs of a search, and the seconds until its first finding: `python -m bench.bench_search`.

Each search runs once with the default number of jobs, and once with `--jobs 2`. The runs include repeats and
shrinking, and the number of those without a verdict is in parentheses. `leader` is the example with a split brain,
and `serf-crowded` is Serf beside two busy loops.
"""

import itertools
import subprocess
import sys
import time
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import Future
from contextlib import contextmanager
from pathlib import Path
from typing import Final, NamedTuple

import click

from bench.sections import Table
from moot.lab.checks.results import Result, Trial
from moot.lab.programs.catalog import look_up
from moot.lab.search import runners
from moot.lab.search.cases import examine, generate
from moot.lab.search.categories import Category, category_of
from moot.lab.search.search import Search


class Subject(NamedTuple):
    program: str
    speed: float
    busy_loops: int = 0


class Measurement(NamedTuple):
    runs: Counter[Category]
    """The categories of all runs that finish in time, including repeats and those for shrinking."""
    first_finding: float | None
    """The seconds until the first finding that is not a known one."""


SUBJECTS: Final = {
    "serf": Subject("serf", 8),
    "consul": Subject("consul", 5),
    "python": Subject(str(Path(__file__).parents[1] / "tests/lab/services/swim.toml"), 1),
    "leader": Subject(str(Path(__file__).parents[1] / "examples/leader/service.toml"), 1),
    "serf-crowded": Subject("serf", 8, busy_loops=2),
}


@contextmanager
def busy_loops(count: int, seconds: float) -> Iterator[None]:
    code = f"import time\nend = time.monotonic() + {seconds}\nwhile time.monotonic() < end: pass"
    loops = [subprocess.Popen([sys.executable, "-c", code]) for _ in range(count)]
    try:
        yield
    finally:
        for loop in loops:
            loop.kill()
            loop.wait()


def measure(subject: Subject, jobs: int | None, seconds: float) -> Measurement:
    began, first_finding = time.monotonic(), None
    target = examine(subject.program)
    intended = look_up(subject.program).known_findings
    trials = (Trial(generate(target, seed), seed) for seed in itertools.count(1))
    futures: list[Future[Result]] = []
    with busy_loops(subject.busy_loops, seconds), runners.real_agents(jobs, None, subject.speed) as runner:

        def submit(trial: Trial) -> Future[Result]:
            futures.append(runner.submit(trial))
            return futures[-1]

        search = Search(runner._replace(submit=submit), lambda _: next(trials), lambda name: name not in intended)
        for _ in search.run(seconds):
            if first_finding is None and any(finding.shrinks for finding in search.findings):
                first_finding = time.monotonic() - began
        results = [future.result() for future in futures if future.done()]
    click.echo(f"found: {', '.join(finding.name for finding in search.findings) or 'nothing'}", err=True)
    return Measurement(Counter(map(category_of, results)), first_finding)


def describe(runs: Counter[Category]) -> str:
    return f"{runs.total()} ({runs[Category.INCONCLUSIVE] + runs[Category.INVALID]})"


@click.command(help=__doc__)
@click.option("--only", type=click.Choice(list(SUBJECTS)), multiple=True, help="Measure this row. Repeatable.")
@click.option("--minutes", type=click.FloatRange(1), default=10, show_default=True, help="The time of each search.")
def main(only: tuple[str, ...], minutes: float) -> None:
    header = (
        "| | speed | minutes | default | `--jobs 2` | ratio | first finding, s | with `--jobs 2` |\n"
        "| --- | ---: | ---: | ---: | ---: | ---: | ---: | ---: |"
    )
    table = Table("search", header)
    for name in only or SUBJECTS:
        subject = SUBJECTS[name]
        default, fixed = (measure(subject, jobs, 60 * minutes) for jobs in (None, 2))
        ratio = f"{default.runs.total() / fixed.runs.total():.1f}" if fixed.runs else ""
        times = ["none" if each.first_finding is None else f"{each.first_finding:.0f}" for each in (default, fixed)]
        table.add(name, subject.speed, f"{minutes:g}", describe(default.runs), describe(fixed.runs), ratio, *times)


if __name__ == "__main__":
    main()
