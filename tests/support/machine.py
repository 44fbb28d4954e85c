"""Keeps the machine's own daemons and cgroups away from tests that could change them."""

import os

STAND_INS = "mount -n -t tmpfs none /run && mount -n -t tmpfs none /sys/fs/cgroup"


def on_stand_in_machine(*, user: int) -> list[str]:
    """Begins a command that runs with this user id, and has an empty /run and /sys/fs/cgroup to write to."""
    script = f'{STAND_INS} && exec unshare --mount --map-user={user} --map-group={user} "$@"'
    return ["unshare", "--map-root-user", "--mount", "sh", "-c", script, "sh"]


def without_root() -> list[str]:
    """Begins a command that starts a Nomad client on the loopback network. Under root, that would change cgroups."""
    return on_stand_in_machine(user=1000) if os.geteuid() == 0 else []
