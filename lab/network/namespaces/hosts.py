"""An agent's host has its own IPC objects and `files`, one address, and one link that leads to the switch.

The link is a pair of virtual Ethernet devices. Programs use `eth0`, and the switch reads and writes the other end,
`switch.wire`. All hosts have the same hardware address and no ARP, so the switch needs to look only at IP packets.
"""

import errno
import os
import socket
import subprocess
import sys
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple

import trio
from msgspec.structs import replace

from moot.lab.cluster.status import HostLocation, HostMounts, HostNeeds
from moot.lab.network import netlink
from moot.lab.network.addresses import CLAIM_HOST
from moot.lab.network.commands import start_command
from moot.lab.network.namespaces.files import HostFiles, MountsForbidden
from moot.lab.network.switch.wire import MAC, open_queues
from moot.lab.processes import linux
from moot.lab.processes.fork_server import Execute
from moot.lab.processes.host import become_root, enter_host
from moot.lab.processes.linux import Namespace
from moot.lab.processes.mounts import may_show_new_sockets, working_directory

_WAIT: Final = "import signal, sys; signal.signal(signal.SIGCHLD, signal.SIG_IGN); sys.stdin.read()"
IDLE: Final = (sys.executable, "-I", "-S", "-c", _WAIT)
"""A process that only holds namespaces. It lets the kernel reap orphans, and exits when its input closes."""
PING_GROUP_RANGE: Final = Path("/proc/sys/net/ipv4/ping_group_range")
"""The first and the last group that may use `ping` without capabilities. A new network allows none."""


class Host(NamedTuple):
    """`network`, `ipc` and `root` are file descriptors, which keep the namespaces of `HostLocation` alive."""

    name: str
    address: str
    network: int
    ipc: int
    root: int | None
    mounts: HostMounts | None
    for_commands: dict[str, list[int] | None]
    """The namespaces with the host's name and files in which each program starts; see `_namespaces_for`."""

    @property
    def location(self) -> HostLocation:
        path_of = linux.path_of_namespace
        root = None if self.root is None else path_of(self.root)
        return HostLocation(self.name, path_of(self.network), path_of(self.ipc), root, self.mounts)

    def close_command_namespaces(self) -> None:
        while self.for_commands:
            for namespace in self.for_commands.popitem()[1] or ():
                os.close(namespace)

    def close(self) -> None:
        self.close_command_namespaces()
        for namespace in (self.network, self.ipc, self.root):
            if namespace is not None:
                os.close(namespace)


class Hosts:
    """Creates hosts, and opens sockets and starts commands on them. All methods raise OSError.

    A thread that has entered a namespace cannot return to the machine's network, so one thread does all of this and
    nothing else. A socket keeps its namespace, whichever thread or process uses it.
    """

    def __init__(self, folder: Path) -> None:
        self.lacks_mounts = False
        """Whether the machine has refused a mount, so that the hosts have no files of their own."""
        self._folder = folder
        self._files: HostFiles | None = None
        self._thread = ThreadPoolExecutor(1, "hosts")
        self._init: subprocess.Popen[bytes] | None = None

    async def create(self, name: str, address: str, needs: HostNeeds | None) -> tuple[Host, list[socket.socket]]:
        """Return a new host, and the queues for its `Wire`.

        It takes over the name and the files of an earlier host. `needs` is None if no program will run there.
        """
        return await self._call(partial(self._create, name, address, needs))

    def _create(self, name: str, address: str, needs: HostNeeds | None) -> tuple[Host, list[socket.socket]]:
        mounts = None if needs is None else self._add_files(name, address, needs)
        root = None
        if needs is not None and needs.is_root:
            root = _enter_network_of_new_root()
        else:
            linux.unshare(Namespace.NETWORK)
        linux.unshare(Namespace.IPC)
        queues = _set_up_network(address)
        network = linux.keep_namespace("/proc/thread-self/ns/net")
        ipc = linux.keep_namespace("/proc/thread-self/ns/ipc")
        return Host(name, address, network, ipc, root, mounts, {}), queues

    def _add_files(self, name: str, address: str, needs: HostNeeds) -> HostMounts | None:
        if self._files is None and not self.lacks_mounts:
            try:
                self._files = HostFiles(self._folder)
            except MountsForbidden:
                self.lacks_mounts = True
        return None if self._files is None else self._files.add(name, address, needs)

    async def wipe(self, host: Host) -> None:
        if self._files is not None:
            await self._call(partial(self._files.wipe, host.name))
            await self.remount(host)  # the mount points are gone

    async def remount(self, host: Host) -> None:
        """Let the next commands see the files that a new process on the host would see."""
        await self._call(host.close_command_namespaces)

    async def remove(self, host: Host) -> None:
        """The kernel frees the namespaces once their last process and socket are gone."""
        await self._call(host.close)  # after the calls that are still waiting to use it

    async def open_socket(
        self, host: Host, kind: socket.SocketKind, family: int = socket.AF_INET, protocol: int = 0
    ) -> trio.socket.SocketType:
        def open_on_host() -> socket.socket:
            linux.enter(host.network)
            return socket.socket(family, kind, protocol)

        return trio.socket.from_stdlib_socket(await self._call(open_on_host))

    async def start_command(self, host: Host, command: Execute) -> subprocess.Popen[bytes]:
        """All commands share a PID namespace, so that the kernel kills them when the supervisor exits."""
        program = command.command[0]

        def start_on_host() -> subprocess.Popen[bytes]:
            if self._init is None:
                linux.unshare(Namespace.PID)
                self._init = subprocess.Popen(IDLE, stdin=subprocess.PIPE, stdout=subprocess.DEVNULL)
            try:
                if program not in host.for_commands:
                    host.for_commands[program] = _namespaces_for(host, command)
                if (namespaces := host.for_commands[program]) is None:
                    return start_command(command, partial(_enter_for_command, host.location, host.root, command))
                with _visiting(host, namespaces):
                    return start_command(command)
            except subprocess.SubprocessError:
                raise OSError(f"cannot enter the host of {host.name}") from None

        return await self._call(start_on_host)

    async def _call[T](self, function: Callable[[], T]) -> T:
        """Once the function has been called, its result is returned even if the task is cancelled."""
        await trio.lowlevel.checkpoint_if_cancelled()
        token = trio.lowlevel.current_trio_token()
        done = trio.Event()
        future = self._thread.submit(function)
        future.add_done_callback(lambda _: token.run_sync_soon(done.set))
        with trio.CancelScope(shield=True):
            await done.wait()
        return future.result()


def _enter_for_command(host: HostLocation, root: int | None, command: Execute) -> None:
    """Becomes root last, because the host's root may not mount the /proc of the commands' PID namespace."""
    enter_host(replace(host, root_namespace=None), command.command[:1])
    with suppress(OSError):  # containers forbid this, and only programs that read /proc/PID need it
        linux.mount_proc()
    if root is not None:
        become_root(root)


def _namespaces_for(host: Host, command: Execute) -> list[int] | None:
    """Create namespaces that all runs of a command's program can share. None if each run must enter the host itself.

    That is much slower, because it forks the supervisor and repeats the mounts. But only a process can become the
    host's root, and only new mounts hide the sockets that have appeared in the machine's /run. A thread can enter a
    mount namespace only after `HostFiles` has given it one of its own.
    """
    program = os.path.join(command.folder, command.command[0])
    if host.root is not None or host.mounts is None or may_show_new_sockets(host.mounts, [program]):
        return None
    enter = partial(_enter_for_command, host.location, None, command)
    # Only a process in the commands' PID namespace can mount their /proc.
    with subprocess.Popen(IDLE, cwd=command.folder, stdin=subprocess.PIPE, preexec_fn=enter) as holder:
        try:
            return [linux.keep_namespace(f"/proc/{holder.pid}/ns/{kind}") for kind in ("uts", "mnt")]
        finally:
            holder.kill()


@contextmanager
def _visiting(host: Host, namespaces: Sequence[int]) -> Iterator[None]:
    """Move the thread to a host, so that its children start there. Afterwards it sees its own files again."""
    directory = working_directory()
    with Path("/proc/thread-self/ns/mnt").open("rb") as own_files:
        try:
            for namespace in (host.network, host.ipc, *namespaces):
                linux.enter(namespace)
            yield
        finally:
            linux.enter(own_files.fileno())
            with suppress(OSError):  # it has been removed
                os.chdir(directory)


def _enter_network_of_new_root() -> int:
    """Move the thread into a network that belongs to root in a new user namespace, and return the latter."""

    def create_namespaces() -> None:
        linux.unshare_user(0, 0)
        linux.unshare(Namespace.NETWORK)

    try:  # a thread cannot create a user namespace
        holder = subprocess.Popen(IDLE, stdin=subprocess.PIPE, preexec_fn=create_namespaces)
    except subprocess.SubprocessError:
        raise OSError(errno.EPERM, "the machine refuses the user namespace for its root") from None
    with holder:
        try:
            linux.enter_at(f"/proc/{holder.pid}/ns/net")
            return linux.keep_namespace(f"/proc/{holder.pid}/ns/user")
        finally:
            holder.kill()


def _set_up_network(address: str) -> list[socket.socket]:
    """Give the thread's network its links and its address, and return the queues of its wire."""
    netlink.set_up("lo")
    netlink.remove_address("lo", "127.0.0.1", 8)  # it would cover the addresses of the other hosts
    netlink.add_address("lo", "127.0.0.1", 16)
    netlink.add_veth("eth0", MAC, peer="wire")
    netlink.route_localnet("eth0")
    for link in ("eth0", "wire"):
        netlink.omit_ipv6_address(link)
        netlink.set_up(link)
    network, _, _ = address.rpartition(".")
    netlink.add_address_without_route("eth0", address, 24, broadcast=f"{network}.255")
    # With a gateway, a host needs one neighbour entry. All namespaces share a table of 1,024 entries by default.
    netlink.add_default_route("eth0", gateway=f"{network}.{CLAIM_HOST}", source=address)
    group = os.getegid()  # the user namespace has no other group, so the kernel would refuse a wider range
    with suppress(OSError):  # containers forbid this, and only `ping` needs it
        PING_GROUP_RANGE.write_text(f"{group} {group}")
    return open_queues()
