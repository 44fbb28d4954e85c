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


def die_with(parent: int) -> None:
    """Ask the kernel to kill this process when its parent exits. On macOS, a thread watches the parent instead."""
    if KERNEL_KILLS_ORPHANS:
        ctypes.CDLL(None).prctl(PR_SET_PDEATHSIG, signal.SIGKILL, 0, 0, 0)
    else:
        threading.Thread(target=_watch, args=(parent,), daemon=True).start()
    if os.getppid() != parent:  # the parent has already exited
        os._exit(1)


def _watch(parent: int) -> None:
    while os.getppid() == parent:
        time.sleep(CHECK_INTERVAL)
    os._exit(1)
