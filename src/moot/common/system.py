"""The system calls that differ between Linux and macOS. The design pages list the other differences."""

import fcntl
import os
import resource
import signal
import socket
import sys
import time
from collections.abc import Collection
from contextlib import suppress
from pathlib import Path
from typing import Final

PATH_MAX: Final = 1024
OPEN_MAX: Final = 10_240
"""macOS may refuse a higher limit on open files, although it reports that there is no maximum."""

if sys.platform == "linux":
    TCP_KEEPIDLE: Final = socket.TCP_KEEPIDLE
    _CLOCKS: Final = (time.CLOCK_BOOTTIME, time.CLOCK_MONOTONIC)
    _DESCRIPTORS: Final = "/proc/self/fd"
else:
    TCP_KEEPIDLE: Final = socket.TCP_KEEPALIVE
    _CLOCKS: Final = (time.CLOCK_MONOTONIC_RAW, time.CLOCK_UPTIME_RAW)
    _DESCRIPTORS: Final = "/dev/fd"


def time_awake() -> float:
    """Seconds since boot, without suspends. Unlike `time.monotonic`, this keeps running under freezegun."""
    _, awake = _CLOCKS
    return time.clock_gettime(awake)


def time_suspended() -> float:
    """How long the machine has been suspended since boot, in seconds. trio's clock does not count this time."""
    since_boot, _ = _CLOCKS
    return time.clock_gettime(since_boot) - time_awake()


def usable_cores() -> int:
    """The number of cores that this process may run on."""
    return os.process_cpu_count() or 1


def raise_file_limit() -> None:
    """Let this process open as many files as the system allows."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    allowed = hard if sys.platform == "linux" else max(soft, min(hard, OPEN_MAX))
    resource.setrlimit(resource.RLIMIT_NOFILE, (allowed, hard))


def open_descriptors() -> list[int]:
    """This process's file descriptors. The list includes the one that it was read from, which is closed by now."""
    return [int(name) for name in os.listdir(_DESCRIPTORS)]


def close_descriptors(keep: Collection[int]) -> None:
    """Close what a forked process has inherited, except for `keep` and the standard streams."""
    for descriptor in open_descriptors():
        if descriptor > 2 and descriptor not in keep:
            with suppress(OSError):
                os.close(descriptor)


def path_of(descriptor: int) -> Path:
    """The path of an open file. Raises OSError."""
    if sys.platform == "linux":
        return Path(_DESCRIPTORS, str(descriptor)).readlink()
    else:
        return Path(os.fsdecode(fcntl.fcntl(descriptor, fcntl.F_GETPATH, bytes(PATH_MAX)).partition(b"\0")[0]))


def signal_process(pid: int, number: int) -> None:
    """Send a signal to a process, unless it has exited. On macOS, that can be an error even before it is reaped."""
    with suppress(ProcessLookupError):
        os.kill(pid, number)


def signal_group(leader: int, number: int) -> None:
    """Send a signal to a process group, unless all of it has exited. macOS reports that as a lack of permission."""
    with suppress(ProcessLookupError, PermissionError):
        os.killpg(leader, number)


def wait_for_signal(watched: set[signal.Signals]) -> tuple[int, bool]:
    """Wait for one of these blocked signals. Returns its number, and whether it is the terminal's Ctrl-C.

    macOS does not name the sender. There, SIGINT counts as Ctrl-C while the process is in a terminal's foreground.
    """
    if sys.platform == "linux":
        received = signal.sigwaitinfo(watched)
        return received.si_signo, received.si_signo == signal.SIGINT and received.si_code > 0
    else:
        number = signal.sigwait(watched)
        return number, number == signal.SIGINT and _is_in_foreground()


def _is_in_foreground() -> bool:
    try:
        with open("/dev/tty", "rb", buffering=0) as terminal:
            return os.tcgetpgrp(terminal.fileno()) == os.getpgrp()
    except OSError:
        return False
