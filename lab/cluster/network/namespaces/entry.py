"""Lets another process of the same user enter an agent's host, as `moot cluster exec` does."""

import os
import signal
import socket
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from moot.lab.cluster.control import HostLocation
from moot.lab.cluster.processes import linux
from moot.lab.cluster.processes.linux import Namespace
from moot.lab.model.errors import ClusterError


@contextmanager
def visiting(host: HostLocation, supervisor: socket.socket) -> Iterator[None]:
    """Like `enter_host`, but kills the processes that the block has started if the supervisor disconnects."""
    enter_host(host)
    is_over = threading.Event()

    def watch() -> None:
        supervisor.settimeout(None)
        with suppress(OSError):
            while supervisor.recv(1):  # a heartbeat
                continue
        if not is_over.is_set():
            _kill_visitors()
            with suppress(OSError):  # nobody may be reading
                sys.stderr.write("moot: the cluster has ended, so the command was killed\n")

    watcher = threading.Thread(target=watch)
    before = signal.pthread_sigmask(signal.SIG_BLOCK, signal.valid_signals())  # the thread inherits this
    watcher.start()
    signal.pthread_sigmask(signal.SIG_SETMASK, before)
    try:
        yield
    finally:
        is_over.set()
        supervisor.shutdown(socket.SHUT_RDWR)
        watcher.join()


def _kill_visitors() -> None:
    """Only the descendants of this process share the namespace of its host name, even if they have detached."""
    ours = Path("/proc/self/ns/uts").readlink()
    seen = {os.getpid()}
    has_killed = True
    while has_killed:  # a process may have started another one meanwhile
        has_killed = False
        for process in Path("/proc").glob("[0-9]*"):
            pid = int(process.name)
            with suppress(OSError):  # it has exited, or belongs to another user
                if pid not in seen and (process / "ns/uts").readlink() == ours:
                    os.kill(pid, signal.SIGKILL)
                    seen.add(pid)
                    has_killed = True


def enter_host(host: HostLocation) -> None:
    """Move this process behind an agent's faults, for good. It must have a single thread. Raises ClusterError.

    Programs that it starts afterwards have no capabilities.
    """
    try:
        with Path(host.user_namespace).open("rb") as user, Path(host.network_namespace).open("rb") as network:
            linux.enter(user.fileno())
            linux.enter(network.fileno())
        linux.unshare(Namespace.HOST_NAME)
        socket.sethostname(host.name)
        linux.withhold_capabilities_from_programs()
    except OSError as error:
        raise ClusterError(f"cannot enter the network of {host.name}: {error.strerror}") from None
