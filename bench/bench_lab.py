"""Compare the CPU time and memory of the lab's commands with those of another version, and print a table in Markdown.

BASELINE is that version's `moot` executable. Both simulate a partition, and judge the baseline's history of it. The
two take turns, and the least time of each counts. The benchmark exits if their verdicts or digests differ.
"""

import json
import os
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Final, NamedTuple

import click

from bench.sections import Table, repeats_option, write_option

HEADER: Final = (
    "| command | members | CPU, s | baseline | ratio | memory, MB | baseline |\n"
    "| --- | ---: | ---: | ---: | ---: | ---: | ---: |"
)
SCENARIO: Final = """
name = "split"
cluster.size = {size}
step = [{{at = "5s", do = "partition 1-{half}"}}, {{until = "pools 2"}}, {{do = "heal"}}, {{until = "agreed"}}]
"""
HISTORY: Final = "baseline/split-simulator-1.jsonl"
COMMANDS: Final = {
    "lab run --sim --report": "lab run split.toml --sim --report {report}",
    "lab judge": f"lab judge {HISTORY}",
    "lab judge --report": f"lab judge {HISTORY} --report {{report}}-again",
}


class Usage(NamedTuple):
    seconds: float
    megabytes: float
    verdict: tuple[str, str]


def measure(moot: list[str], arguments: str, folder: str) -> Usage:
    command = [*moot, *arguments.split(), "--json"]
    with subprocess.Popen(command, cwd=folder, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL) as process:
        assert process.stdout is not None
        (run,) = json.load(process.stdout)["runs"]
        _, _, used = os.wait4(process.pid, 0)
    return Usage(used.ru_utime + used.ru_stime, used.ru_maxrss / 1000, (run["outcome"], run["digest"]))


@click.command(help=__doc__)
@click.argument("baseline")
@click.option("--size", type=click.IntRange(2), default=200, show_default=True, help="The number of members.")
@repeats_option
@write_option
def main(baseline: str, size: int, repeats: int, write: bool) -> None:
    table = Table("lab", HEADER)
    versions = {"baseline": [baseline], "current": [sys.executable, "-m", "moot"]}
    with tempfile.TemporaryDirectory() as folder:
        Path(folder, "split.toml").write_text(SCENARIO.format(size=size, half=size // 2))
        for title, arguments in COMMANDS.items():
            rounds = [
                [measure(moot, arguments.format(report=name), folder) for name, moot in versions.items()]
                for _ in range(repeats)
            ]
            old, new = map(min, zip(*rounds, strict=True))
            if old.verdict != new.verdict:
                raise SystemExit(f"{title}: {new.verdict}, but the baseline has {old.verdict}")
            times = (f"{number:.2f}" for number in (new.seconds, old.seconds, new.seconds / old.seconds))
            table.add(f"`{title}`", size, *times, f"{new.megabytes:.0f}", f"{old.megabytes:.0f}")
    if write:
        table.save()


if __name__ == "__main__":
    main()
