"""Measure how the CPU time for judging a run grows with its length, and print a table in Markdown.

Five simulated members suffer one fault after another, and the default checks judge the history once. A run with four
times as many faults should cost at most seven times as much.
"""

import gc
import itertools
import time
from typing import Final

import click

from bench.sections import Table, repeats_option, write_option
from moot.lab.checks.judge import judge
from moot.lab.checks.results import Result
from moot.lab.runs.recipes import checks_of_recipes
from moot.lab.runs.scenario_file import load
from moot.lab.runs.simulated import run

SIZE: Final = 5
KINDS: Final = (("kill", "pause", "partition"), ("kill",), ("pause",))
HEADER: Final = (
    "| kinds | faults | CPU, s | four times as many: CPU, s | ratio |\n| --- | ---: | ---: | ---: | ---: |"
)


def simulate(kinds: tuple[str, ...], faults: int) -> Result:
    """A run in which each fault lasts 6 s, and the next one begins 3 s later. Exits unless the run passes."""
    steps = (
        f'[[step]]\nat = "{15 + 9 * number}s"\ndo = "{kind} {number % SIZE + 1}"\nfor = "6s"\n'
        for number, kind in zip(range(faults), itertools.cycle(kinds))
    )
    text = f'name = "long"\ncluster = {{ size = {SIZE}, profile = "local" }}\n{"".join(steps)}'
    result = run(load(text, "long.toml"), seed=1)
    if not result.as_expected:
        raise SystemExit(f"{result}: {result.outcome} {result.error}")
    return result


def cpu_time(result: Result) -> float:
    """The CPU seconds for judging a run again."""
    gc.collect()
    began = time.process_time()
    judge(result.scenario, result.history, checks_of_recipes)
    return time.process_time() - began


@click.command(help=__doc__)
@click.option("--faults", type=click.IntRange(1), default=200, show_default=True, help="The faults of the short run.")
@repeats_option
@write_option
def main(faults: int, repeats: int, write: bool) -> None:
    table = Table("judge", HEADER)
    for kinds in KINDS:
        results = simulate(kinds, faults), simulate(kinds, 4 * faults)
        short, long = (min(cpu_time(result) for _ in range(repeats)) for result in results)
        table.add(", ".join(kinds), faults, f"{short:.2f}", f"{long:.2f}", f"{long / short:.1f}")
    if write:
        table.save()


if __name__ == "__main__":
    main()
