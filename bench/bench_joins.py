"""Measure many moot agents that join at once, and check that they still detect failures. Prints a table in Markdown.

One agent is killed as soon as all agree. To measure another version of moot, put its `src` into PYTHONPATH.
"""

import signal
import time
from typing import NamedTuple

import click

from bench.peer import machine
from bench.peer.gossip import DETECTION_TIMEOUT
from bench.peer.pool import SUSPECTED, MeasuredPool
from bench.peer.rpc import Poller
from bench.peer.table import summary
from bench.sections import Table, repeats_option

HEADER = """\
| profile | one join, ms | all agree, s | CPU until then, s | all know of a kill, s | false suspicions |
| --- | ---: | ---: | ---: | ---: | ---: |"""
JOIN_TIMEOUT = 30.0
OBSERVATION = 8.0
"""Suspicions are counted for at least this many seconds after the agents agree."""


class Figures(NamedTuple):
    one_join: float
    agree: float
    cpu: float
    kill: float
    suspicions: int


def one_join_ms(poller: Poller, profile: str) -> float:
    with MeasuredPool(poller, ["moot"] * 2, profile) as pool:
        began = time.monotonic()
        poller.wait_for(pool.request_joins(pool.agents[1:]))
        return 1000 * (time.monotonic() - began)


def measure(poller: Poller, size: int, profile: str) -> Figures:
    one_join = one_join_ms(poller, profile)
    with MeasuredPool(poller, ["moot"] * size, profile) as pool:
        cpu_before, began = pool.cpu_seconds(), time.monotonic()
        pool.request_joins(pool.agents[1:])
        agree = pool.time_to_agree(began, JOIN_TIMEOUT, lasting=0.0)  # the crash must follow at once
        cpu = pool.cpu_seconds() - cpu_before
        victim = pool.agents.pop()
        victim.process.kill(signal.SIGKILL)
        killed_at = time.monotonic()
        kill = pool.time_to_agree(killed_at, DETECTION_TIMEOUT, failed=1)
        poller.sleep(max(0.0, killed_at + OBSERVATION - time.monotonic()))
        return Figures(one_join, agree, cpu, kill, pool.count_logged(SUSPECTED, pool.agents))


@click.command(help=__doc__)
@click.option("--size", type=click.IntRange(3), default=100, show_default=True)
@click.option(
    "--profile", "profiles", type=click.Choice(["lan", "local"]), multiple=True, default=["lan"], help="Repeatable."
)
@repeats_option
def main(size: int, profiles: tuple[str, ...], repeats: int) -> None:
    if not machine.isolate():
        click.echo("cannot create a network namespace: other agents on this machine may interfere", err=True)
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # close the pools on SIGTERM, too
    poller = Poller()
    table = Table("joins", HEADER)
    for profile in profiles:
        runs = [measure(poller, size, profile) for _ in range(repeats)]
        table.add(profile, *map(summary, zip(*runs, strict=True)))


if __name__ == "__main__":
    main()
