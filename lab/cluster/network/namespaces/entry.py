"""Lets another process of the same user enter an agent's host, as `moot cluster exec` does."""

import socket
from pathlib import Path

from moot.lab.cluster.control import HostLocation
from moot.lab.cluster.processes import linux
from moot.lab.cluster.processes.linux import Namespace
from moot.lab.model.errors import ClusterError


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
