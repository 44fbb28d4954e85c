"""Takes on the duties of `init` if the agent is process 1, as it often is in a container.

Process 1 adopts every orphan, such as a background job of an event handler, and must collect its exit status. The
agent cannot do that itself without also collecting the statuses that it needs from its handlers. So it forks.
"""

import os
import signal
from collections.abc import Collection
from typing import NoReturn


def fork_if_init(forwarded: Collection[signal.Signals]) -> None:
    """In process 1, return only in a child, which receives the `forwarded` signals. Call this before any thread."""
    if os.getpid() != 1:
        return
    watched = {*forwarded, signal.SIGCHLD}
    signal.signal(signal.SIGCHLD, signal.SIG_DFL)  # if it were ignored, the agent's exit code would be lost
    before = signal.pthread_sigmask(signal.SIG_BLOCK, watched)
    if agent := os.fork():
        _act_as_init(agent, watched)
    os.setsid()  # otherwise Ctrl-C would arrive twice, and the second signal would cut a graceful leave short
    signal.pthread_sigmask(signal.SIG_SETMASK, before)


def _act_as_init(agent: int, watched: Collection[signal.Signals]) -> NoReturn:
    """Forward signals and reap children. When the agent exits, exit with its code, as a shell reports it."""
    while True:
        received = signal.sigwait(watched)
        if received != signal.SIGCHLD:
            os.kill(agent, received)
        while (exited := os.waitpid(-1, os.WNOHANG))[0]:
            child, status = exited
            if child == agent:
                code = os.waitstatus_to_exitcode(status)
                os._exit(code if code >= 0 else 128 - code)
