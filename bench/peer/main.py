"""Compare `moot agent --pool serf` with serf in one run.

Prints a table in Markdown. All agents run on loopback, in a network namespace if the system allows it. The exit
code says whether all benchmarks ran, not whether the goals were met.
"""

import os
import platform
import shutil
import signal
import sys
import time
from pathlib import Path

import click

from bench.peer import costs, gossip, machine
from bench.peer.pool import Plan
from bench.peer.rpc import Poller
from bench.peer.table import HEADER

BENCHMARKS = {function.__name__: function for function in (*costs.BENCHMARKS, *gossip.BENCHMARKS)}
PAGE = Path(__file__).resolve().parents[2] / "docs" / "benchmarks.md"
BEGIN, END = "<!-- made by python -m bench: begin -->\n", "<!-- end -->\n"


def write_page(table: str) -> None:
    """Replace the table in docs/benchmarks.md."""
    before, _, rest = PAGE.read_text().partition(BEGIN)
    caption = (
        f"`python -m bench {' '.join(sys.argv[1:])}`, {time.strftime('%Y-%m-%d')}: "
        f"Python {platform.python_version()}, {len(os.sched_getaffinity(0))} cores. The goals assume a machine"
        f" that needs 2.8 µs per trio checkpoint; this one needed {machine.checkpoint_us():.1f} µs.\n\n"
    )
    PAGE.write_text(before + BEGIN + caption + table + END + rest.partition(END)[2])


@click.command(help=__doc__)
@click.option("--quick", is_flag=True, help="Use small pools and one repeat, which takes about 5 minutes.")
@click.option("--only", multiple=True, type=click.Choice(list(BENCHMARKS)), help="Run this benchmark. Repeatable.")
@click.option("--repeats", type=click.IntRange(1), help="Samples per row.  [default: 5]")
@click.option("--size", type=click.IntRange(3), help="The size of all pools.")
@click.option("--write", is_flag=True, help="Write the table into docs/benchmarks.md.")
def main(quick: bool, only: tuple[str, ...], repeats: int | None, size: int | None, write: bool) -> None:
    if shutil.which("serf") is None:
        raise click.ClickException("serf is not installed; on Debian, run `apt-get install serf`")
    if not machine.isolate():
        click.echo("cannot create a network namespace: other agents on this machine may interfere", err=True)
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # close the pools on SIGTERM, too
    plan = Plan(Poller(), repeats or (1 if quick else 5), size or (30 if quick else None))
    lines, failed = [HEADER], False
    click.echo(HEADER, nl=False)
    for name in only or BENCHMARKS:
        try:
            for row in BENCHMARKS[name](plan):
                lines.append(row.markdown(name))
                click.echo(lines[-1], nl=False)
        except Exception as error:  # the remaining benchmarks still run
            click.echo(f"{name} failed: {error!r}", err=True)
            lines.append(f"| {name}: not measured | | | | |\n")
            failed = True
    if write:
        write_page("".join(lines))
    sys.exit(failed)
