"""Digests of what simulated members see in each library scenario, for the seeds 1 to 3.

A refactoring must leave the digests unchanged. After an intended change of behaviour, record them again with
`python -m tests.support.digests`.
"""

import json
from pathlib import Path

from moot.lab.runs import library
from moot.lab.runs.simulated import run

FILE = Path(__file__).parents[1] / "fixtures" / "lab" / "digests.json"
SEEDS = (1, 2, 3)


if __name__ == "__main__":
    runs = [(name, seed) for name in library.names() for seed in SEEDS]
    found = {f"{name} {seed}": run(library.scenario(name), seed).digest for name, seed in runs}
    FILE.write_text(json.dumps(found, indent=2) + "\n")
