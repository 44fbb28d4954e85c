"""Linux-specific helpers that measure processes, isolate their network and drop their packets."""

import ctypes
import fcntl
import os
import signal
import socket
import struct
import time
from collections import Counter
from collections.abc import Collection, Sequence
from pathlib import Path

from tests.support.processes import Process

CPUCLOCK_SCHED = 2
"""Linux combines this with a pid to form the id of the process's CPU clock."""
CLONE_NEWUSER, CLONE_NEWNET = 0x10000000, 0x40000000
SIOCGIFFLAGS, SIOCSIFFLAGS, IFF_UP = 0x8913, 0x8914, 1
PIDFD_OPEN, PIDFD_GETFD = 434, 438
"""System call numbers, which are the same on every architecture. conda's Python lacks `os.pidfd_open`."""
SO_ATTACH_FILTER = 26
DROP_ALL = struct.pack("HBBI", 0x06, 0, 0, 0)
"""A classic BPF program whose only instruction drops the packet."""
ETH_P_IP, UDP = 0x0800, 17
CAPTURE_BUFFER_BYTES = 1 << 24

_libc = ctypes.CDLL(None, use_errno=True)


def cpu_seconds(pid: int) -> float:
    """A process's user and system time. Reads its CPU clock, because /proc has only 10 ms resolution."""
    return time.clock_gettime(~pid << 3 | CPUCLOCK_SCHED)


def memory_mib(pid: int) -> float:
    """A process's heap and stacks in MiB. Pages that it shares with its forks are divided among them.

    Mapped files, such as the interpreter, do not count, because their share depends on what else is running.
    """
    lines = Path(f"/proc/{pid}/smaps_rollup").read_text().splitlines()
    return next(int(line.split()[1]) / 1024 for line in lines if line.startswith("Pss_Anon:"))


def peak_memory_mib(pid: int) -> float:
    """The largest resident size that a process has had, in MiB. This includes mapped files."""
    lines = Path(f"/proc/{pid}/status").read_text().splitlines()
    return next(int(line.split()[1]) / 1024 for line in lines if line.startswith("VmHWM:"))


def isolate() -> bool:
    """Move this process, and its future children, into a network namespace that has only loopback.

    There, other agents on this machine cannot interfere, and counting packets does not require root. Returns False
    if the system does not allow a new namespace. The process must be single-threaded.
    """
    user, group = os.getuid(), os.getgid()
    flags = CLONE_NEWNET | (CLONE_NEWUSER if user else 0)
    if _libc.unshare(flags) != 0:
        return False
    if user:
        Path("/proc/self/setgroups").write_text("deny")
        Path("/proc/self/uid_map").write_text(f"{user} {user} 1")
        Path("/proc/self/gid_map").write_text(f"{group} {group} 1")
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as any_socket:
        request = struct.pack("16sh", b"lo", 0)
        _, interface_flags = struct.unpack("16sh", fcntl.ioctl(any_socket, SIOCGIFFLAGS, request))
        fcntl.ioctl(any_socket, SIOCSIFFLAGS, struct.pack("16sh", b"lo", interface_flags | IFF_UP))
    return True


def count_udp(seconds: float, port: int, hosts: Sequence[Collection[str]]) -> list[tuple[int, int]]:
    """Count the UDP packets and payload bytes that each group of hosts sends from a loopback port.

    Raises PermissionError if packet capture is not permitted, and OSError if the capture dropped packets.
    """
    group_of = {socket.inet_aton(host): index for index, group in enumerate(hosts) for host in group}
    packets, payload = Counter[int](), Counter[int]()
    with socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM, socket.htons(ETH_P_IP)) as tap:
        tap.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, CAPTURE_BUFFER_BYTES)
        tap.bind(("lo", ETH_P_IP))
        end = time.monotonic() + seconds
        while (left := end - time.monotonic()) > 0:
            tap.settimeout(left)
            try:
                head = tap.recv(64)
            except TimeoutError:
                break
            start = (head[0] & 15) * 4
            index = group_of.get(head[12:16])
            if index is None or head[9] != UDP or int.from_bytes(head[start : start + 2], "big") != port:
                continue
            packets[index] += 1
            payload[index] += int.from_bytes(head[start + 4 : start + 6], "big") - 8
        # The option PACKET_STATISTICS returns the numbers of captured and dropped packets.
        dropped = struct.unpack("II", tap.getsockopt(263, 6, 8))[1]
    if dropped:
        raise OSError(f"{dropped} packets were not counted")
    return [(packets[index], payload[index]) for index in range(len(hosts))]


def vanish(process: Process) -> None:
    """Stop a process and make the kernel drop all packets to its sockets, as if its host had vanished.

    After SIGSTOP alone, connections would still be accepted; after a kill, they would be refused. Raises OSError if
    the kernel denies access to the sockets.
    """
    process.kill(signal.SIGSTOP)
    program = ctypes.create_string_buffer(DROP_ALL, len(DROP_ALL))
    option = struct.pack("HP", 1, ctypes.addressof(program))
    if (pidfd := _libc.syscall(PIDFD_OPEN, process.pid, 0)) < 0:
        raise OSError(ctypes.get_errno(), "pidfd_open failed")
    try:
        for entry in Path(f"/proc/{process.pid}/fd").iterdir():
            if not os.readlink(entry).startswith("socket:"):
                continue
            fd = _libc.syscall(PIDFD_GETFD, pidfd, int(entry.name), 0)
            if fd < 0:
                raise OSError(ctypes.get_errno(), "pidfd_getfd failed")
            with socket.socket(fileno=fd) as copy:
                if copy.family in (socket.AF_INET, socket.AF_INET6):
                    copy.setsockopt(socket.SOL_SOCKET, SO_ATTACH_FILTER, option)
    finally:
        os.close(pidfd)
