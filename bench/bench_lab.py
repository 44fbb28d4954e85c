"""Compare the CPU time and memory of the lab's commands with the cost of the protocol, and print a table in Markdown.

The lab simulates a partition, and judges its history. The protocol alone goes through the same partition for as many
virtual seconds, in a simulator that nothing observes. The commands take turns, and the least time of each counts.
"""

import os
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Final, NamedTuple

import click

from bench.sections import Table, repeats_option
from moot.gossip.sim import VirtualPool
from moot.lab.language.spec import build_spec
from moot.lab.programs.moot.settings import protocol_of

HEADER: Final = "| | members | CPU, s | ratio | memory, MB |\n| --- | ---: | ---: | ---: | ---: |"
ROOT: Final = Path(__file__).parents[1]
SPLIT_AT, HEAL_AT, END_AT = 5, 65, 125
"""Virtual seconds. Each half fails all members of the other one in time, and the pool then merges again."""
SCENARIO: Final = """
name = "split"
settle = "{settle}s"
cluster = {{size = {size}, profile = "lan"}}
step = [{{at = "{split}s", do = "partition 1-{half}"}}, {{at = "{heal}s", do = "heal"}}]
"""
HISTORY: Final = "report/split-simulator-1.jsonl"
COMMANDS: Final = {
    "`lab run --sim --report`": "lab run split.toml --sim --report report",
    "`lab judge`": f"lab judge {HISTORY}",
    "`lab judge --report`": f"lab judge {HISTORY} --report again",
}


class Usage(NamedTuple):
    seconds: float
    megabytes: float


def run_protocol(size: int) -> None:
    """Play the scenario's partition without the lab."""
    swim, serf = protocol_of(build_spec(size=size, profile="lan"))
    pool = VirtualPool(size, seed=1, swim=swim, serf=serf)
    pool.boot_converged()
    pool.run_for(SPLIT_AT)
    pool.faults.partition(pool.names[: size // 2])
    pool.run_for(HEAL_AT - SPLIT_AT)
    pool.faults.heal()
    pool.run_for(END_AT - HEAL_AT)
    assert pool.converged()


def measure(arguments: list[str], folder: str) -> Usage:
    """Run Python with these arguments. Exits if it fails."""
    environment = {**os.environ, "PYTHONPATH": str(ROOT)}
    process = subprocess.Popen([sys.executable, *arguments], cwd=folder, env=environment, stdout=subprocess.DEVNULL)
    _, process.returncode, used = os.wait4(process.pid, 0)
    if process.returncode:
        raise SystemExit(f"failed: python {' '.join(arguments)}")
    return Usage(used.ru_utime + used.ru_stime, used.ru_maxrss / 1000)


@click.command(help=__doc__)
@click.option("--size", type=click.IntRange(2), default=200, show_default=True, help="The number of members.")
@repeats_option
def main(size: int, repeats: int) -> None:
    table = Table("lab", HEADER)
    commands = {"the protocol alone": ["-c", f"from bench.bench_lab import run_protocol; run_protocol({size})"]}
    commands |= {title: ["-m", "moot", *arguments.split()] for title, arguments in COMMANDS.items()}
    scenario = SCENARIO.format(size=size, half=size // 2, split=SPLIT_AT, heal=HEAL_AT, settle=END_AT - HEAL_AT)
    with tempfile.TemporaryDirectory() as folder:
        Path(folder, "split.toml").write_text(scenario)
        rounds = [[measure(arguments, folder) for arguments in commands.values()] for _ in range(repeats)]
    least = [min(runs) for runs in zip(*rounds, strict=True)]
    for title, (seconds, megabytes) in zip(commands, least, strict=True):
        table.add(title, size, f"{seconds:.2f}", f"{seconds / least[0].seconds:.2f}", f"{megabytes:.0f}")


if __name__ == "__main__":
    main()
