"""The files that hosts have instead of the machine's. `moot.lab.processes.mounts` mounts them.

They are in the cluster's folder:

    tmp/NAME/           a host's /tmp. It is on the disk, so it survives a stop like the agent's other files
    memory/             a tmpfs that only the hosts see
      NAME/run, shm     a host's /run and /dev/shm
      hosts             the /etc/hosts of all hosts
      nsswitch.conf     makes programs read that file
      passwd, group     the accounts on hosts whose programs are root
"""

import os
import re
import stat
from contextlib import suppress
from pathlib import Path
from typing import Final

from moot.lab.cluster.folder_lifecycle import remove_tree
from moot.lab.cluster.status import HostMounts, HostNeeds
from moot.lab.processes import linux
from moot.lab.processes.host import paths_in_use
from moot.lab.processes.linux import Namespace
from moot.lab.processes.mounts import with_link_targets

HOSTS: Final = Path("/etc/hosts")
NSSWITCH: Final = Path("/etc/nsswitch.conf")
PASSWD: Final = Path("/etc/passwd")
GROUP: Final = Path("/etc/group")
CGROUPS: Final = Path("/sys/fs/cgroup")
OPEN_TO_ALL: Final = 0o777 | stat.S_ISVTX
LONGEST_ADDRESS: Final = len("255.255.255.255")


class MountsForbidden(Exception):
    """The machine lets users create network namespaces, but not mount anything, as in some containers."""


class HostFiles:
    """Keeps the files in a cluster's `folder`. All methods block, and raise OSError.

    Creating this moves the thread into a new mount namespace, so no other thread can use it. That raises
    MountsForbidden if the machine does not allow it.
    """

    def __init__(self, folder: Path) -> None:
        self._folder = folder
        self._memory = folder / "memory"
        self._addresses = {"localhost": "127.0.0.1"}
        self._needed_by_all = with_link_targets([*_paths_of_system(), *paths_in_use()])
        self._memory.mkdir(exist_ok=True)
        try:
            linux.unshare(Namespace.MOUNT)
            linux.mount_tmpfs(self._memory)
            _hide_cgroups()
        except OSError as error:
            raise MountsForbidden from error
        self._namespace = linux.keep_namespace("/proc/thread-self/ns/mnt")
        (self._memory / HOSTS.name).touch()
        self._copy(NSSWITCH, rb"^hosts:.*", b"hosts: files dns")  # some systems ask a service of the machine first
        # No other id than root's exists on such a host, but daemons give their files to an account of their own.
        self._copy(PASSWD, rb"^([^:\n]*:[^:\n]*):\d+:\d+:", rb"\1:0:0:")
        self._copy(GROUP, rb"^([^:\n]*:[^:\n]*):\d+:", rb"\1:0:")

    def add(self, name: str, address: str, needs: HostNeeds) -> HostMounts:
        """Let a name resolve to an address, and create the host's folders unless it has them already."""
        self._addresses[name] = address
        self._write_addresses()
        self._create_folders(name)
        files = (HOSTS, NSSWITCH, PASSWD, GROUP) if needs.is_root else (HOSTS, NSSWITCH)
        shared = with_link_targets([str(self._folder), *needs.shares])  # the folder has the supervisor's socket
        folders = {place: own for place, own in self._folders_of(name).items() if str(place) not in shared}
        replacements = folders | {file: self._memory / file.name for file in files}  # these may be links into /run
        return HostMounts(
            linux.path_of_namespace(self._namespace),
            {str(place): str(own) for place, own in replacements.items() if place.exists()},
            sorted(self._needed_by_all | with_link_targets(needs.paths)),
            sorted(shared),
        )

    def wipe(self, name: str) -> None:
        """Empty a host's folders. They themselves stay, because a command may have mounted them."""
        self._create_folders(name)  # a program may have locked them
        for folder in self._folders_of(name).values():
            for entry in folder.iterdir():
                remove_tree(entry)

    def _copy(self, file: Path, pattern: bytes, replacement: bytes) -> None:
        """Copy a file of the machine, if it has it, and change the lines that match."""
        with suppress(FileNotFoundError):
            content = re.sub(pattern, replacement, file.read_bytes(), flags=re.MULTILINE)
            (self._memory / file.name).write_bytes(content)

    def _folders_of(self, name: str) -> dict[Path, Path]:
        return {
            Path("/tmp"): self._folder / "tmp" / name,
            Path("/run"): self._memory / name / "run",
            Path("/dev/shm"): self._memory / name / "shm",
        }

    def _create_folders(self, name: str) -> None:
        for place, folder in self._folders_of(name).items():
            if folder.is_symlink():  # `wipe` must never reach other files
                folder.unlink()
            folder.mkdir(parents=True, exist_ok=True)
            folder.chmod(0o755 if place.name == "run" else OPEN_TO_ALL)

    def _write_addresses(self) -> None:
        # Mounts would keep showing a file that was replaced. Since no line moves, readers can read on meanwhile.
        lines = [f"{address:{LONGEST_ADDRESS}} {name}\n" for name, address in self._addresses.items()]
        with (self._memory / HOSTS.name).open("r+", encoding="utf-8") as file:
            file.write("".join(lines))


def _paths_of_system() -> list[str]:
    """The user's disks, and the links in /etc. Some of these lead into /run, as resolv.conf often does."""
    return ["/run/media", *(str(entry) for entry in Path("/etc").glob("*") if entry.is_symlink())]


def _hide_cgroups() -> None:
    """The members of root's cluster own the machine's cgroups, so they could change them without any capability.

    Read-only cgroups would not do: Nomad's client exits if it finds one that it owns but cannot write to.
    """
    mounted = [path for path, kind in linux.mount_types().items() if kind in ("cgroup", "cgroup2")]
    for folder in dict.fromkeys([CGROUPS, *mounted]):
        if os.path.isdir(folder):  # hiding the first usually hides all
            linux.hide(folder)
