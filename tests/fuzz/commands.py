"""Runs a `moot` command on fuzzed files, and checks what must hold for every such command."""

import re
from subprocess import CompletedProcess
from typing import Final

from tests.cli.commands import moot

CONTROL_CHARACTER: Final = re.compile("[\0-\x08\x0b-\x1f\x7f-\x9f]")
OUTPUT_MAX: Final = 1024 * 1024


def run_command(*arguments: str, **environment: str) -> CompletedProcess[str]:
    """Run a command, which must not raise an exception, and must print nothing that a terminal would execute."""
    done = moot(*arguments, **environment)
    output = done.stdout + done.stderr
    assert done.returncode in (0, 1, 2), f"the exit code is {done.returncode}"
    assert len(output) <= OUTPUT_MAX, f"the output has {len(output)} characters"
    assert not CONTROL_CHARACTER.search(output), f"the output has a control character: {output!r}"
    return done
