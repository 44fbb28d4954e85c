"""Keeps child processes from outliving their parent."""

import ctypes
import os
import signal
import sys
import threading
import time
from typing import Final

PR_SET_PDEATHSIG: Final = 1
KERNEL_KILLS_ORPHANS: Final = sys.platform == "linux"
CHECK_INTERVAL: Final = 0.5
SHUTDOWN_SIGNALS: Final = (signal.SIGINT, signal.SIGTERM, signal.SIGHUP)


def die_with(parent: int) -> None:
    """Ask the kernel to kill this process when its parent exits. On macOS, a thread watches the parent instead."""
    if KERNEL_KILLS_ORPHANS:
        ctypes.CDLL(None).prctl(PR_SET_PDEATHSIG, signal.SIGKILL, 0, 0, 0)
    else:
        threading.Thread(target=_watch, args=(parent,), daemon=True).start()
    if os.getppid() != parent:  # the parent has already exited
        os._exit(1)


def outlast_shutdown_signals() -> None:
    """For the supervisor's helpers. Before a reboot, all processes get SIGTERM, and the agents still need them."""
    for number in SHUTDOWN_SIGNALS:
        signal.signal(number, signal.SIG_IGN)


def resume_when_orphaned() -> None:
    """For a process that cleans up after its parent, and could not do that if it were paused."""
    if KERNEL_KILLS_ORPHANS:
        ctypes.CDLL(None).prctl(PR_SET_PDEATHSIG, signal.SIGCONT, 0, 0, 0)


def resume_helpers() -> None:
    """Resume the fork server, the switch and the inits, which share the supervisor's process group."""
    os.killpg(os.getpgrp(), signal.SIGCONT)


def _watch(parent: int) -> None:
    while os.getppid() == parent:
        time.sleep(CHECK_INTERVAL)
    os._exit(1)
