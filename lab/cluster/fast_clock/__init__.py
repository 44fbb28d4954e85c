"""Runs unmodified Go programs with a faster clock. This is experimental, and works only on Linux on x86-64.

`loader.c` does the work, and explains how. It is compiled on first use, into the user's private state folder.
`moot.lab.cluster.clock` describes what the faster clock means for the rest of the lab.
"""

import os
import platform
import shutil
import subprocess
import sys
import tempfile
import threading
from hashlib import sha256
from pathlib import Path
from typing import Final

from moot.gossip.errors import ConfigError
from moot.lab.cluster.clock import ClusterClock
from moot.lab.cluster.folder import create_state_folder
from moot.lab.cluster.processes.fork_server import Execute

SOURCE: Final = Path(__file__).with_name("loader.c")
COMPILERS: Final = ("cc", "gcc", "clang")
FLAGS: Final = ("-O2", "-fPIE", "-pie", "-fno-stack-protector")
"""Most Go programs need the addresses that the loader would take without -pie. Go's threads have no stack canary."""
_BUILDING: Final = threading.Lock()


class Loader:
    """The compiled loader. Creating this blocks while it is built, and raises ConfigError."""

    def __init__(self) -> None:
        if (sys.platform, platform.machine()) != ("linux", "x86_64"):
            machine = f"{platform.system()} on {platform.machine()}"
            raise ConfigError(f"a faster clock needs Linux on x86-64, and this is {machine}")
        version = sha256(SOURCE.read_bytes() + " ".join(FLAGS).encode()).hexdigest()[:16]
        try:
            self.path = create_state_folder() / f"fast-clock.{version}"
            with _BUILDING:
                if not self.path.exists():
                    _build(self.path)
        except OSError as error:
            raise ConfigError(f"cannot build the faster clock: {error}") from None

    def check(self, executable: str) -> None:
        """Raises ConfigError unless the loader can give this program a faster clock. The program does not start."""
        environment = _settings(executable, ClusterClock()) | {"FAST_CLOCK_CHECK": "1"}
        try:
            checked = subprocess.run([self.path], env=environment, capture_output=True, errors="replace")
        except OSError as error:
            raise ConfigError(f"{self.path}: {error.strerror}; remove it, or set XDG_STATE_HOME") from None
        if checked.returncode:
            raise ConfigError(checked.stderr.strip() or f"{executable}: the loader has crashed on it")

    def wrap(self, program: Execute, clock: ClusterClock) -> Execute:
        """The same process, but on `clock`. The command must begin with a path."""
        executable, *arguments = program.command
        environment = program.environment | _settings(executable, clock)
        return Execute([str(self.path), *arguments], program.folder, environment)


def _settings(executable: str, clock: ClusterClock) -> dict[str, str]:
    return {
        "FAST_CLOCK_PROGRAM": executable,
        "FAST_CLOCK_SPEED": str(clock.speed),
        "FAST_CLOCK_ORIGIN": str(round(clock.began_at * 1e9)),
    }


def _build(target: Path) -> None:
    """Other processes may build it at the same time, so it appears at once. Raises ConfigError or OSError."""
    compiler = next(filter(None, map(shutil.which, COMPILERS)), None)
    if compiler is None:
        raise ConfigError("a faster clock needs a C compiler; on Debian, install the packages gcc and libc6-dev")
    with tempfile.TemporaryDirectory(prefix=".build-", dir=target.parent) as folder:
        output = Path(folder, target.name)
        built = subprocess.run([compiler, *FLAGS, "-o", output, SOURCE], capture_output=True, errors="replace")
        if built.returncode:
            raise ConfigError(f"{compiler} cannot build the faster clock:\n{built.stderr.strip()}")
        os.replace(output, target)
