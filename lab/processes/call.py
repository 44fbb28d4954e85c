"""Calls a function in a new Python process, because macOS's libraries may crash in a process that was only forked.

    python -m moot.lab.processes.call NAME PARENT FUNCTION DESCRIPTOR...

NAME is only there for `ps`. The function's argument may contain secrets, so it arrives on standard input.
"""

import os
import pkgutil
import sys
from typing import NoReturn

from moot.lab.processes.orphans import die_with


def main() -> NoReturn:
    _, _, parent, function, *descriptors = sys.argv
    die_with(int(parent))
    argument = sys.stdin.buffer.read().decode()
    with open(os.devnull, "rb") as nothing:
        os.dup2(nothing.fileno(), 0)
    code = pkgutil.resolve_name(function)(argument, [int(descriptor) for descriptor in descriptors])
    sys.stdout.flush()
    sys.stderr.flush()
    os._exit(code)  # like a forked process, without waiting for threads


if __name__ == "__main__":
    main()
