"""Compare `moot agent --pool serf` with serf in one run.

Prints two tables in Markdown. For the first, all agents run on loopback, in a network namespace if the system allows
it. For the second, `networks`, they run on hostile networks made of namespaces. The exit code says whether all
benchmarks ran, not whether the goals were met.
"""

import os
import platform
import shutil
import signal
import sys
import time
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

import click

from bench.networks import table as networks
from bench.peer import costs, gossip, machine
from bench.peer.pool import Plan
from bench.peer.rpc import Poller
from bench.peer.table import HEADER

BENCHMARKS = {function.__name__: function for function in (*costs.BENCHMARKS, *gossip.BENCHMARKS)}
NETWORKS = "networks"
PAGE = Path(__file__).resolve().parents[2] / "docs" / "benchmarks.md"
BEGIN, END = "<!-- made by python -m bench: begin -->\n", "<!-- end -->\n"
BEGIN_NETWORKS = "<!-- made by python -m bench --only networks: begin -->\n"


@dataclass
class PrintedTable:
    """A table whose rows are printed as soon as they are measured."""

    text: str = ""
    is_complete: bool = True

    def add(self, lines: str) -> None:
        click.echo(lines, nl=False)
        self.text += lines


def measure_on_loopback(names: Sequence[str], plan: Plan) -> PrintedTable:
    table = PrintedTable()
    table.add(HEADER)
    for name in names:
        try:
            for row in BENCHMARKS[name](plan):
                table.add(row.markdown(name))
        except Exception as error:  # the remaining benchmarks still run
            click.echo(f"{name} failed: {error!r}", err=True)
            table.add(f"| {name}: not measured | | | | |\n")
            table.is_complete = False
    return table


def measure_on_networks(names: Sequence[str]) -> PrintedTable:
    table = PrintedTable()
    table.add(networks.HEADER)
    for result in networks.compare([networks.CASES[name] for name in names]):
        table.add(result.markdown())
        if isinstance(result, networks.NotMeasured):
            table.is_complete = False
    return table


def write_page(begin: str, note: str, table: PrintedTable) -> None:
    """Replace the table that follows the marker `begin` in docs/benchmarks.md. `note` ends its caption."""
    before, _, rest = PAGE.read_text().partition(begin)
    caption = (
        f"`python -m bench {' '.join(sys.argv[1:])}`, {time.strftime('%Y-%m-%d')}: "
        f"Python {platform.python_version()}, {len(os.sched_getaffinity(0))} cores. {note}\n\n"
    )
    PAGE.write_text(before + begin + caption + table.text + END + rest.partition(END)[2])


@click.command(help=__doc__)
@click.option("--quick", is_flag=True, help="Use small pools and one repeat, and skip `networks`: about 5 minutes.")
@click.option(
    "--only", multiple=True, type=click.Choice([*BENCHMARKS, NETWORKS]), help="Run this benchmark. Repeatable."
)
@click.option(
    "--case",
    "cases",
    multiple=True,
    type=click.Choice(list(networks.CASES)),
    metavar="NAME",
    help="Run this case of `networks`; docs/benchmarks.md lists them. Repeatable.",
)
@click.option("--repeats", type=click.IntRange(1), help="Samples per row of the first table.  [default: 5]")
@click.option("--size", type=click.IntRange(3), help="The size of all pools of the first table.")
@click.option("--write", is_flag=True, help="Replace the tables in docs/benchmarks.md that this run measures.")
def main(
    quick: bool, only: tuple[str, ...], cases: tuple[str, ...], repeats: int | None, size: int | None, write: bool
) -> None:
    if shutil.which("serf") is None:
        raise click.ClickException("serf is not installed; on Debian, run `apt-get install serf`")
    if not machine.isolate():
        click.echo("cannot create a network namespace: other agents on this machine may interfere", err=True)
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # close the pools on SIGTERM, too
    if not only and not cases:
        only = (*BENCHMARKS,) if quick else (*BENCHMARKS, NETWORKS)
    tables = []
    if names := [name for name in only if name != NETWORKS]:
        plan = Plan(Poller(), repeats or (1 if quick else 5), size or (30 if quick else None))
        tables.append(measure_on_loopback(names, plan))
        click.echo()
        if write:
            speed = f"2.8 µs per trio checkpoint; this one needed {machine.checkpoint_us():.1f} µs"
            write_page(BEGIN, f"The goals assume a machine that needs {speed}.", tables[-1])
    if cases or NETWORKS in only:
        tables.append(measure_on_networks(cases or list(networks.CASES)))
        if write:
            write_page(BEGIN_NETWORKS, "Each pair of numbers is moot / serf.", tables[-1])
    sys.exit(not all(table.is_complete for table in tables))
