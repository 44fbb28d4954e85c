"""Moves a process to an agent's host. The agent, the commands of its recipe and `moot cluster exec` all enter here.

The supervisor keeps the parts of a host that outlast its processes: the network, the IPC objects, and the folders
that replace /tmp, /run and /dev/shm. Each process mounts these folders in a namespace of its own. It can therefore
keep those files of the machine that it needs, and its mounts end with it. Polled commands usually share
such a namespace until their member starts again.
"""

import os
import socket
import sys
from collections.abc import Sequence
from pathlib import Path

from moot.lab.cluster.status import HostLocation
from moot.lab.processes import linux
from moot.lab.processes.linux import Namespace
from moot.lab.processes.mounts import mount_files, working_directory


def enter_host(host: HostLocation, needed: Sequence[str] = ()) -> None:
    """Move this process to a host, for good. The paths in `needed` stay visible, too. Raises OSError.

    The process must have a single thread, and be in the cluster's user namespace. It keeps its working directory,
    unless no path leads there any more.
    """
    linux.enter_at(host.network_namespace)
    linux.enter_at(host.ipc_namespace)
    linux.unshare(Namespace.HOST_NAME)
    socket.sethostname(host.name)
    if host.mounts is not None:
        mount_files(host.mounts, needed)
    if host.root_namespace is not None:
        with Path(host.root_namespace).open("rb") as namespace:
            become_root(namespace.fileno())


def become_root(namespace: int) -> None:
    """Move this process into the user namespace of a host's root, given its file descriptor. Raises OSError."""
    linux.enter(namespace)
    linux.unshare(Namespace.MOUNT)  # root may mount only in a namespace that it has created


def paths_in_use() -> list[str]:
    """Where this process finds Python, its modules and other programs, and the user's files."""
    python = [sys.executable, sys.prefix, __file__, *sys.path]
    return [*python, *os.get_exec_path(), os.path.expanduser("~"), working_directory()]
