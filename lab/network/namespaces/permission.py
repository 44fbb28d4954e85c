"""Gains the right to create namespaces as an ordinary user, or says why that is impossible."""

import os
from contextlib import suppress
from pathlib import Path
from typing import Final

from moot.common.errors import ConfigError
from moot.lab.processes import linux
from moot.lab.processes.linux import Namespace

NOBODY: Final = 65_534
CGROUP_NAMESPACES_MAX: Final = Path("/proc/sys/user/max_cgroup_namespaces")
"""Each user namespace has its own limit, which also applies to those inside it."""
DOCKER_ADVICE: Final = (
    "use docker run --security-opt seccomp=unconfined --security-opt apparmor=unconfined "
    "--security-opt systempaths=unconfined; these options weaken the container's isolation"
)


def enter_user_namespace() -> None:
    """Call this before starting any thread. Raises ConfigError, with the remedy.

    The process stays in the machine's network, and programs that it starts have no special rights. It keeps its user
    id, except that root appears as `nobody`: a program that sees the id 0 counts on rights that it lacks here, as
    Nomad's client does with cgroups, or refuses to run, as PostgreSQL does.
    """
    is_root = os.geteuid() == 0
    try:
        linux.unshare_user(os.geteuid() or NOBODY, os.getegid() or NOBODY)
        linux.unshare(Namespace.HOST_NAME)  # AppArmor grants a user namespace, but then denies its use
        linux.withhold_capabilities_from_programs()
    except OSError as error:
        raise ConfigError(
            f"this cluster needs user namespaces, which this machine forbids ({error.strerror}). To allow them:\n"
            "  on Ubuntu 24.04 and GitHub's runners: sudo sysctl kernel.apparmor_restrict_unprivileged_userns=0\n"
            "  on other systems: the sysctls user.max_user_namespaces and kernel.unprivileged_userns_clone must not "
            "be 0\n"
            f"  in Docker, prepare its host as above, and {DOCKER_ADVICE}\n"
            "Or use --network loopback, where link faults work only between moot agents, and other users can "
            "reach the members"
        ) from None
    if is_root:  # in a cgroup namespace of its own, a member could mount the machine's cgroups again
        with suppress(OSError):  # containers forbid this
            CGROUP_NAMESPACES_MAX.write_text("0")
