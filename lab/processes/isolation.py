"""Starts a process in a PID namespace of its own, so that signals reach everything that it starts.

The first process of a PID namespace ignores most signals, so the program is another one. The first is a small
*init*, which passes signals on to all the others. When it exits, the kernel kills them. Both are children of the
caller, which therefore sees the program's real process id, and its exits, pauses and resumes.
"""

import os
import signal
import socket
import struct
import threading
import traceback
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Final, NoReturn

from moot.common.system import close_descriptors
from moot.lab.cluster.status import HostLocation
from moot.lab.processes import linux
from moot.lab.processes.host import enter_host
from moot.lab.processes.linux import Namespace

ALL_PROCESSES: Final = -1
"""As the target of `kill` in an init: every other process of its namespace."""
INIT_TIMEOUT: Final = 5.0
"""How long to wait for an init to pass on a signal, in seconds."""
PID_STEP: Final = 100
PID_STEPS: Final = 10
"""The process ids of each start begin one step above those of the previous one, and wrap around after these steps."""
LAST_PID: Final = Path("/proc/sys/kernel/ns_last_pid")
"""The process id that was given out last, in the namespace of the process that opens this file."""
PIDS: Final = struct.Struct("ii")


@dataclass
class Init:
    """The first process of a PID namespace. It exits when `channel` closes, and so never outlives the caller."""

    pid: int
    channel: socket.socket

    def signal_all(self, number: int) -> None:
        """Send a signal to every other process in the namespace, and wait until it has been sent."""
        with suppress(OSError):  # the init has been killed, and the others with it
            self.channel.send(bytes([number]))
            self.channel.recv(1)


def start_isolated(host: HostLocation, run: Callable[[], NoReturn]) -> tuple[int, Init]:
    """Call `run` in a new process on a host, and return its id and its init. Raises OSError.

    The process has no capabilities, until it executes a program as root. The caller must have a single thread.
    """
    linux.adopt_orphans()
    ours, theirs = socket.socketpair()
    with theirs:
        # A process cannot return to its old namespaces, so a short-lived one creates the new ones.
        creator = os.fork()
        if creator == 0:
            _create(host, theirs, run)
    _, status = os.waitpid(creator, 0)
    if code := os.waitstatus_to_exitcode(status):
        ours.close()
        raise OSError(code, os.strerror(code))
    program, init = PIDS.unpack(ours.recv(PIDS.size))
    ours.settimeout(INIT_TIMEOUT)
    return program, Init(init, ours)


def can_mount_proc() -> bool:
    """Whether a new PID namespace can have a /proc of its own. The caller must have a single thread."""

    def try_in_new_namespace() -> None:
        linux.unshare(Namespace.PID)
        _call_in_child(linux.mount_proc)  # only children enter the new namespace

    try:
        _call_in_child(try_in_new_namespace)
    except ChildProcessError:  # the kernel refuses if parts of the old /proc are covered, as they are in Docker
        return False
    return True


def _call_in_child(function: Callable[[], None]) -> None:
    """Wait for a function to return in a forked process. Raises ChildProcessError if it fails."""
    child = os.fork()
    if child == 0:
        code = 1
        try:
            function()
            code = 0
        finally:
            os._exit(code)
    _, status = os.waitpid(child, 0)
    if status != 0:
        raise ChildProcessError


def _create(host: HostLocation, channel: socket.socket, run: Callable[[], NoReturn]) -> NoReturn:
    """Start both processes, and send their ids. The exit code is 0, or the number of the error."""
    code = 1
    try:
        signal.set_wakeup_fd(-1)
        enter_host(host)
        linux.unshare(Namespace.PID)
        init = os.fork()
        if init == 0:
            _be_init(channel)
        _skip_pids(host.earlier_starts % PID_STEPS * PID_STEP)
        program = os.fork()
        if program == 0:
            with suppress(OSError):  # containers forbid this, and only programs that read /proc/PID need it
                linux.mount_proc()
            linux.drop_capabilities()
            run()
        channel.send(PIDS.pack(program, init))
        code = 0
    except OSError as error:
        code = error.errno or 1
    except BaseException:  # must not unwind into the parent's code
        traceback.print_exc()
    finally:
        os._exit(code)


def _skip_pids(count: int) -> None:
    """Use up process ids in the new namespace, so that the pid file of a crashed daemon names no running process."""
    if not count:
        return
    child = os.fork()
    if child == 0:
        try:
            LAST_PID.write_text(str(os.getpid() + count - 1))
        except OSError:  # containers forbid it; threads also use up ids, but slowly on a busy machine
            for _ in range(count - 1):
                thread = threading.Thread()
                thread.start()
                thread.join()
        finally:
            os._exit(0)
    os.waitpid(child, 0)


def _be_init(channel: socket.socket) -> NoReturn:
    try:
        close_descriptors(keep=[channel.fileno()])
        linux.set_process_name("moot-init")
        signal.signal(signal.SIGCHLD, signal.SIG_IGN)  # the kernel then reaps orphans
        signal.signal(signal.SIGINT, signal.SIG_IGN)
        while request := channel.recv(1):
            with suppress(ProcessLookupError):
                os.kill(ALL_PROCESSES, request[0])
            channel.send(request)
    finally:
        os._exit(0)
