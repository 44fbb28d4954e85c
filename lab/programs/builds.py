"""Checks an executable, and asks it for its version."""

import hashlib
import os
import re
import subprocess
import threading
from functools import cache
from typing import Final, NamedTuple

from moot.common.errors import ConfigError
from moot.lab.history.builds import Build

TIMEOUT: Final = 10.0
DIGEST_LENGTH: Final = 8
_ASKING: Final = threading.Lock()


class Executable(NamedTuple):
    """The file that members run. `path` is empty for moot's own agents, and if it depends on the member."""

    program: str
    version: str = ""
    path: str = ""

    @property
    def title(self) -> str:
        """A text such as `nomad 1.11.3`."""
        return f"{self.program} {self.version}".strip()


def checked_binary(path: str) -> str:
    """Return a path that the user has given as a `binary`. Raises ConfigError unless it can run."""
    if not os.path.isfile(path):
        raise ConfigError(f"there is no file {path}; give the path of the program's executable")
    if not os.access(path, os.X_OK):
        raise ConfigError(f"{path} is not executable; run `chmod +x` on it")
    return path


def build_of(executable: str, version_argument: str) -> Build | None:
    """None if the file cannot be read. Without a `version_argument`, it is not run. This blocks."""
    try:
        changed_at = os.path.getctime(executable)
        with _ASKING:
            return _examine(os.path.realpath(executable), executable, version_argument, changed_at)
    except OSError:
        return None


@cache
def _examine(file: str, executable: str, version_argument: str, _changed_at: float) -> Build:
    """The answer is kept until the file changes, or a link leads to another one."""
    with open(file, "rb") as opened:
        digest = hashlib.file_digest(opened, "sha256").hexdigest()[:DIGEST_LENGTH]
    return Build(_version((executable, version_argument)) if version_argument else "", digest)


def _version(command: tuple[str, str]) -> str:
    try:
        done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, timeout=TIMEOUT, check=False)
    except OSError, subprocess.TimeoutExpired:
        return ""
    found = re.search(rb"\d+\.\d+\.\d+[\w.-]*", done.stdout + done.stderr)
    return found[0].decode() if found else ""
