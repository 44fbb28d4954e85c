"""`python -m bench.findings`: perform the missing runs, and write the page."""

import os
import sys
from functools import partial

import click

from bench.findings.page import load_cell, render
from bench.findings.plan import EXAMPLES, PROGRAMS, ROOT, SCENARIOS, plan, plan_example, version_of
from bench.findings.runner import run_missing, summary_of
from moot.common.errors import ConfigError
from moot.lab.runs import library

RUNS = 3
TIME_LIMIT = 3600.0
CORE_SHARE = 0.6
"""The rest is left for starts and bursts, because members that wait for the CPU are accused falsely."""
RESULTS = ROOT / "findings"
PAGE = ROOT / "docs" / "background" / "findings.md"


@click.command()
@click.option("--cores", type=click.FloatRange(min=0.0), help="The CPU use to aim for.  [default: 60 % of all cores]")
def main(cores: float | None) -> None:
    """Run scenarios on real programs, and write docs/background/findings.md.

    The folder findings/ keeps the report of each run. Delete it to repeat the runs that have finished.
    """
    try:
        versions = {program: version_of(program) for program in (*PROGRAMS, *EXAMPLES.values())}
    except ConfigError as error:
        raise click.ClickException(str(error)) from None
    cells = [
        plan(library.scenario(name), program, versions[program], RUNS, RESULTS)
        for name in SCENARIOS
        for program in PROGRAMS
    ]
    cells += [plan_example(file, versions[program], RUNS, RESULTS) for file, program in EXAMPLES.items()]
    jobs = [job for cell in cells for job in cell]
    if cores is None:
        cores = CORE_SHARE * len(os.sched_getaffinity(0))
    run_missing(jobs, cores, TIME_LIMIT, partial(print, file=sys.stderr))
    if missing := [job for job in jobs if summary_of(job) is None]:
        raise click.ClickException(
            f"{len(missing)} of {len(jobs)} runs have no result, so the page is unchanged; run this again to resume"
        )
    PAGE.write_text(render([load_cell(cell) for cell in cells]))
    print(f"wrote {PAGE}")


if __name__ == "__main__":
    main()
