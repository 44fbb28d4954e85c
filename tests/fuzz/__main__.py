"""Runs the fuzzers one after another: `python -m tests.fuzz --seconds 60 [TARGET...]`.

The exit code is 1 if a fuzzer has found something.
"""

import argparse
import importlib.util
import os
import subprocess
import sys
import time
from pathlib import Path

from tests.fuzz import NAMES, findings

WORK = Path("explored", "fuzz")
"""Holds the fuzzers' logs, and the inputs that reached new code. The next run continues with these inputs."""


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.fuzz", description="Search for inputs that break moot.")
    parser.add_argument("targets", nargs="*", metavar="TARGET", help=f"{', '.join(NAMES)}; the default is all")
    parser.add_argument("--seconds", type=int, default=60, help="how long to fuzz each target")
    arguments = parser.parse_args()
    if unknown := set(arguments.targets) - set(NAMES):
        parser.error(f"there is no target {min(unknown)}; choose from {', '.join(NAMES)}")
    if arguments.seconds < 1:
        parser.error("--seconds must be at least 1")
    if importlib.util.find_spec("atheris") is None:
        print("The fuzzers were skipped: `make env` installs atheris only on x86-64 Linux, with Python 3.14.")
        return int(os.environ.get("MOOT_REQUIRE_PEERS") == "1")
    passed = [fuzz(name, arguments.seconds) for name in arguments.targets or NAMES]
    return 0 if all(passed) else 1


def fuzz(name: str, seconds: int) -> bool:
    """Fuzz one target in a process of its own, which libFuzzer needs. Returns whether nothing was found."""
    corpus, log = WORK / name, WORK / f"{name}.log"
    corpus.mkdir(parents=True, exist_ok=True)
    print(f"{name}: fuzzing for {seconds} s; the log is {log}", flush=True)
    began = time.time()
    with log.open("wb") as output:
        command = [sys.executable, "-m", "tests.fuzz.worker", name, str(corpus), str(seconds)]
        code = subprocess.call(command, stdout=output, stderr=output)
    found = [os.path.relpath(path) for path in findings(name) if path.stat().st_mtime >= began]
    for path in found:
        print(f"{name}: FOUND {path}\n    replay it with: pytest tests/fuzz -k {Path(path).name}")
    if not found and code != 0:
        print(f"{name}: the fuzzer FAILED with exit code {code}; see the log")
    elif not found:
        print(f"{name}: nothing found. {log.read_text(errors='replace').splitlines()[-1]}")
    return not found and code == 0


if __name__ == "__main__":
    sys.exit(main())
