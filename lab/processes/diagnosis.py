"""Describes a process that did not start properly: how it ended, where it listens, and what it wrote."""

import shlex
import signal
from collections.abc import Sequence
from pathlib import Path
from typing import Final

import click

from moot.common.text import join_host_port
from moot.lab.processes.logs import read_newest, read_oldest
from moot.lab.processes.secrets import Secrets
from moot.lab.processes.sockets import listeners

EXCERPT_LINES: Final = 5
"""How many lines to show from each end of a log."""
EXCERPT_SIZE: Final = 4096
"""The maximum size of these lines, in bytes."""
COMMAND_MAX: Final = 1000
"""How many characters of a command to show."""
ADDRESSES_MAX: Final = 8


def describe_exit(code: int | None) -> str:
    """Words that follow an agent's name. `code` is as in `ProcessChange`."""
    if code is None:
        return "has ended"
    if code >= 0:
        return f"has ended with exit code {code}"
    return f"was ended by signal {-code} ({signal.strsignal(-code)})"


def describe_command(command: Sequence[str], secrets: Secrets) -> str:
    line = shlex.join(map(secrets.hide, command))
    if len(line) <= COMMAND_MAX:
        return line
    return f"{line[:COMMAND_MAX].rsplit(' ', 1)[0]} ..."  # no later filter would recognise half of a key


def log_excerpt(path: Path, after: int) -> list[str]:
    """The first and the last lines of a log after a position. A program often prints its usage after the cause."""
    try:
        oldest = read_oldest(path, after, EXCERPT_SIZE)
        newest = read_newest(path, oldest.end, EXCERPT_SIZE)
    except OSError:
        return []
    if newest.skipped:
        lines = [*_lines(oldest.data)[:EXCERPT_LINES], "...", *_lines(newest.data)[-EXCERPT_LINES:]]
    else:
        lines = _lines(oldest.data + newest.data)
        if len(lines) > 2 * EXCERPT_LINES:
            lines = [*lines[:EXCERPT_LINES], "...", *lines[-EXCERPT_LINES:]]
    return ["...", *lines] if oldest.skipped else lines


def _lines(data: bytes) -> list[str]:
    return [line for line in click.unstyle(data.decode(errors="replace")).splitlines() if line.strip()]


def describe_listeners(pid: int) -> list[str]:
    """A line about the listening TCP sockets in the network namespace of a process, unless it has exited."""
    try:
        found = listeners(pid, "stream")
    except OSError:
        return []
    addresses = sorted(join_host_port(host, port) for host, port in found)
    if not addresses:
        return ["it listens on no TCP port"]
    more = " and others" if len(addresses) > ADDRESSES_MAX else ""
    return [f"it listens on {', '.join(addresses[:ADDRESSES_MAX])}{more}"]
