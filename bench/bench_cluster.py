"""Measure `moot cluster up` with many agents, and how soon all of them see a kill.

    python -m bench.bench_cluster --size 100 --size 200 --against /path/to/other/venv/bin/moot

The time is that of the whole command. The CPU time covers the supervisor, the fork server and all agents.
"""

import json
import math
import os
import signal
import subprocess
import tempfile
import time
from collections.abc import Sequence
from pathlib import Path
from statistics import mean
from typing import NamedTuple

import click

from bench.peer import machine
from bench.peer.table import summary
from bench.sections import Table, repeats_option, write_option
from tests.support.processes import MOOT

HEADER = """\
| agents | command | ready, s | CPU until then, s | memory per agent, MiB | all see a kill, s |
| ---: | --- | ---: | ---: | ---: | ---: |"""
KILL_TIMEOUT = 120.0
FAILED = b"member failed: name=bench-2.global"
POLL_INTERVAL = 0.1


class Figures(NamedTuple):
    ready: float
    cpu: float
    mib: float
    kill: float


def measure(moot: Sequence[str], size: int, options: Sequence[str]) -> Figures:
    """Raises CalledProcessError if the cluster does not become ready."""

    def run(*arguments: str) -> bytes:
        return subprocess.run([*moot, *arguments, "--name", "bench"], stdout=subprocess.PIPE, check=True).stdout

    began = time.monotonic()
    status = json.loads(run("cluster", "up", str(size), "--detach", "--json", *options))
    ready = time.monotonic() - began
    try:
        agents = [agent["pid"] for agent in status["agents"]]
        fork_server = _parent(agents[0])
        cpu = sum(map(machine.cpu_seconds, [*agents, fork_server, _parent(fork_server)]))
        mib = mean(map(machine.memory_mib, agents[:: max(1, size // 20)]))
        folder = Path(os.environ["XDG_STATE_HOME"], "moot", "bench")
        logs = [folder / f"bench-{number}.log" for number in range(1, size + 1) if number != 2]
        os.kill(agents[1], signal.SIGKILL)
        return Figures(ready, cpu, mib, _time_until_logged(logs))
    finally:
        run("cluster", "down")


def _parent(pid: int) -> int:
    return int(Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[1])


def _time_until_logged(logs: Sequence[Path]) -> float:
    """Seconds until each log has the failure, or infinity. Unlike requests, this costs the agents nothing."""
    began = time.monotonic()
    for log in logs:
        while FAILED not in log.read_bytes():
            if time.monotonic() - began > KILL_TIMEOUT:
                return math.inf
            time.sleep(POLL_INTERVAL)
    return time.monotonic() - began


@click.command(help=__doc__)
@click.option("--size", "sizes", type=click.IntRange(3), multiple=True, default=[100, 200], help="Repeatable.")
@repeats_option
@click.option("--joins", is_flag=True, help="Also measure `--start joins`.")
@click.option("--against", type=click.Path(exists=True), help="Also measure this `moot` command of another version.")
@write_option
def main(sizes: tuple[int, ...], repeats: int, joins: bool, against: str | None, write: bool) -> None:
    if not machine.isolate():
        click.echo("cannot create a network namespace: other agents on this machine may interfere", err=True)
    commands: dict[str, tuple[Sequence[str], Sequence[str]]] = {"`cluster up`": (MOOT, ())}
    if joins:
        commands["`--start joins`"] = (MOOT, ("--start", "joins"))
    if against:
        commands["the other version"] = ((against,), ())
    table = Table("cluster", HEADER)
    with tempfile.TemporaryDirectory(prefix="moot-bench-") as folder:
        os.environ.update(XDG_STATE_HOME=folder)
        for size in sizes:
            rounds = [[measure(moot, size, options) for moot, options in commands.values()] for _ in range(repeats)]
            for title, runs in zip(commands, zip(*rounds, strict=True), strict=True):
                table.add(size, title, *map(summary, zip(*runs, strict=True)))
    if write:
        table.save()


if __name__ == "__main__":
    main()
