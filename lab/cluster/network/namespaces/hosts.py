"""An agent's host is a network namespace with one address, and one link that leads to the switch.

The link is a pair of virtual Ethernet devices. Programs use `eth0`, and the switch reads and writes the other end,
`wire`. All hosts have the same hardware address and no ARP, so the switch needs to look only at IP packets.
"""

import os
import socket
import subprocess
import sys
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Final, NamedTuple, TypeVar

import trio

from moot.lab.cluster.directory import IP_PREFIXES
from moot.lab.cluster.network.addresses import CLAIM_HOST
from moot.lab.cluster.network.commands import start_command
from moot.lab.cluster.network.namespaces import netlink
from moot.lab.cluster.processes import linux
from moot.lab.cluster.processes.fork_server import Execute
from moot.lab.cluster.processes.linux import Namespace

T = TypeVar("T")
MAC: Final = bytes.fromhex("020000000001")
ETH_P_IP: Final = 0x0800
ETHERNET_HEADER: Final = MAC + MAC + ETH_P_IP.to_bytes(2)
LINK_MTU: Final = 1500
"""The kernel's default for Ethernet, in bytes. Larger datagrams travel in fragments."""
WIRE_BUFFER: Final = 4 * 1024 * 1024
INIT: Final = "import signal, sys; signal.signal(signal.SIGCHLD, signal.SIG_IGN); sys.stdin.read()"
"""The first process of a PID namespace. It lets the kernel reap orphans, and exits when its input closes."""


class Host(NamedTuple):
    """`namespace` is a file descriptor, which keeps the namespace alive."""

    address: str
    namespace: int


class Hosts:
    """Creates hosts, and opens sockets and starts commands on them. All methods raise OSError.

    A thread that has entered a namespace cannot return to the machine's network, so one thread does all of this and
    nothing else. A socket keeps its namespace, whichever thread or process uses it.
    """

    def __init__(self) -> None:
        self._thread = ThreadPoolExecutor(1, "hosts")
        self._init: subprocess.Popen[bytes] | None = None

    async def create(self, address: str) -> tuple[Host, socket.socket]:
        """Return a new host, and its wire: a socket that receives and sends the host's Ethernet frames."""
        return await self._call(partial(_create, address))

    async def remove(self, host: Host) -> None:
        """The kernel frees the namespace once its last process and socket are gone."""
        await self._call(partial(os.close, host.namespace))  # after the calls that are still waiting to use it

    async def open_socket(self, host: Host, kind: socket.SocketKind) -> trio.socket.SocketType:
        def open_on_host() -> socket.socket:
            linux.enter(host.namespace)
            return socket.socket(socket.AF_INET, kind)

        return trio.socket.from_stdlib_socket(await self._call(open_on_host))

    async def start_command(self, host: Host, command: Execute) -> "subprocess.Popen[bytes]":
        """All commands share a PID namespace, so that the kernel kills them when the supervisor exits."""

        def start_on_host() -> "subprocess.Popen[bytes]":
            linux.enter(host.namespace)
            if self._init is None:
                linux.unshare(Namespace.PID)
                init = [sys.executable, "-I", "-S", "-c", INIT]
                self._init = subprocess.Popen(init, stdin=subprocess.PIPE, stdout=subprocess.DEVNULL)
            return start_command(command)

        return await self._call(start_on_host)

    async def _call(self, function: Callable[[], T]) -> T:
        """Once the function has been called, its result is returned even if the task is cancelled."""
        await trio.lowlevel.checkpoint_if_cancelled()
        token = trio.lowlevel.current_trio_token()
        done = trio.Event()
        future = self._thread.submit(function)
        future.add_done_callback(lambda _: token.run_sync_soon(done.set))
        with trio.CancelScope(shield=True):
            await done.wait()
        return future.result()


def _create(address: str) -> tuple[Host, socket.socket]:
    linux.unshare(Namespace.NETWORK)
    netlink.set_up("lo")
    netlink.remove_address("lo", "127.0.0.1", 8)  # it would cover the addresses of the other hosts
    netlink.add_address("lo", "127.0.0.1", 16)
    netlink.add_veth("eth0", MAC, peer="wire")
    netlink.disable_offload("eth0")
    netlink.route_localnet("eth0")
    netlink.set_up("eth0")
    netlink.set_up("wire")
    netlink.add_address("eth0", address, 32)
    # With a gateway, a host needs one neighbour entry. All namespaces share a table of 1,024 entries by default.
    network, _, _ = address.rpartition(".")
    for prefix in IP_PREFIXES:  # a large cluster has several networks
        netlink.add_route("eth0", f"{prefix}0.0", 16, gateway=f"{network}.{CLAIM_HOST}", source=address)
    wire = socket.socket(socket.AF_PACKET, socket.SOCK_RAW)  # type: ignore[attr-defined, unused-ignore]  # Linux only
    wire.setblocking(False)
    wire.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, WIRE_BUFFER)
    wire.bind(("wire", ETH_P_IP))
    return Host(address, os.open("/proc/thread-self/ns/net", os.O_RDONLY)), wire
