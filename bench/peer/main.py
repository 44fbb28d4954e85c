"""Compare `moot agent --pool serf` with serf in one run.

Prints two tables in Markdown. For the first, all agents run on loopback, in a network namespace if the system allows
it. For the second, `networks`, they run on hostile networks made of namespaces. The exit code says whether all
benchmarks ran.
"""

import shutil
import signal
import sys
from collections.abc import Sequence

import click

from bench.networks import table as networks
from bench.peer import attacks, behind, costs, gossip, machine
from bench.peer.pool import Plan
from bench.peer.rpc import Poller
from bench.peer.table import HEADER, SECTION
from bench.sections import Table

BENCHMARKS = {function.__name__: function for module in (costs, attacks, gossip) for function in module.BENCHMARKS}
NETWORKS = "networks"


def measure_on_loopback(names: Sequence[str], plan: Plan, write: bool) -> bool:
    """Returns whether all benchmarks ran."""
    table = Table(SECTION, HEADER, parts=list(BENCHMARKS))
    is_complete = True
    for name in names:
        try:
            for row in BENCHMARKS[name](plan):
                table.add(*row.cells(name))
        except Exception as error:  # the remaining benchmarks still run
            click.echo(f"{name} failed: {error!r}", err=True)
            table.add(f"{name}: not measured", "", "", "")
            is_complete = False
        if write:
            table.save()
            behind.write_list()
    return is_complete


def measure_on_networks(names: Sequence[str], repeats: int, write: bool) -> bool:
    """Returns whether all cases ran."""
    table = Table(networks.SECTION, networks.HEADER, parts=list(networks.CASES))
    is_complete = True
    for result in networks.compare([networks.CASES[name] for name in names], repeats):
        table.add(*result.cells())
        if isinstance(result, networks.NotMeasured):
            is_complete = False
        if write:
            table.save()
            behind.write_list()
    return is_complete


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
    help="Run this case of `networks`; docs/background/benchmarks.md lists them. Repeatable.",
)
@click.option("--repeats", type=click.IntRange(1), help="The number of runs behind each row.  [default: 3]")
@click.option("--size", type=click.IntRange(3), help="The size of all pools of the first table.")
@click.option(
    "--write", is_flag=True, help="Replace the measured rows in docs/background/benchmarks.md, and keep the others."
)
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
    repeats = repeats or (1 if quick else 3)
    is_complete = True
    if names := [name for name in only if name != NETWORKS]:
        plan = Plan(Poller(), repeats, size or (30 if quick else None))
        is_complete &= measure_on_loopback(names, plan, write)
        click.echo()
    if cases or NETWORKS in only:
        is_complete &= measure_on_networks(cases or list(networks.CASES), repeats, write)
    sys.exit(not is_complete)
