"""The fork server starts the agents of a cluster, and reports when one of them exits, pauses or resumes.

The server inherits every module that the supervisor has imported. A program that is one of these modules therefore
starts in tens of milliseconds, and its agents share that memory. To make forking safe, the server has a single thread
and no event loop. The supervisor forks it before starting trio.

No process outlives the supervisor: the kernel kills the fork server when its parent exits (PR_SET_PDEATHSIG), and
then kills the agents in the same way. It uses SIGKILL, which works even on paused processes.
"""

import contextlib
import encodings.idna  # noqa: F401  # preloaded, because binding a socket imports it
import gc
import os
import pkgutil
import select
import signal
import socket
import sys
import traceback
from pathlib import Path
from typing import Final, NoReturn

from msgspec import Struct

from moot.lab.cluster.lines import decode_line, encode_line
from moot.lab.cluster.processes.orphans import die_with
from moot.lab.model.backend import ProcessState

MESSAGE_MAX: Final = 128 * 1024
WAIT_FLAGS: Final = os.WEXITED | os.WSTOPPED | os.WCONTINUED | os.WNOHANG
STATES: Final = {os.CLD_STOPPED: ProcessState.PAUSED, os.CLD_CONTINUED: ProcessState.RUNNING}
"""The state after each kind of change that `waitid` reports. All other kinds are exits."""
DESCRIPTORS_MAX: Final = 1024
INHERITED_MAX: Final = 8
"""How many file descriptors a request can pass to a new process."""


class Execute(Struct, tag=True):
    """Run a program in `folder`, with additional environment variables."""

    command: list[str]
    folder: str
    environment: dict[str, str] = {}


class Call(Struct, tag=True):
    """Call `function(argument, descriptors)`, and exit with its result. `function` is written as `module:name`."""

    function: str
    argument: str


class Fork(Struct, tag=True):
    """Start a process, and append its output to the file `log`. It inherits the descriptors of the request."""

    name: str
    log: str
    body: Execute | Call


class SendSignal(Struct, tag=True):
    names: list[str]
    number: int


class ForkRequest(Struct):
    action: Fork | SendSignal


class ProcessChange(Struct):
    """Reports the new state of a process. `by_signal` means that a signal has ended it."""

    name: str
    pid: int
    state: ProcessState
    by_signal: bool = False


def start_fork_server() -> socket.socket:
    """Start the fork server and return its control socket. Call this before starting any thread."""
    supervisor_end, control = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
    supervisor = os.getpid()
    gc.collect()
    gc.freeze()  # otherwise the garbage collector would write to pages that all processes share
    if os.fork():
        control.close()
        return supervisor_end
    try:
        die_with(supervisor)
        os.closerange(3, control.fileno())  # close the supervisor's files
        os.closerange(control.fileno() + 1, DESCRIPTORS_MAX)
        ForkServer(control).run()
    except BaseException:  # must not unwind into the parent's code
        traceback.print_exc()
    finally:
        os._exit(0)


class ForkServer:
    """Handles requests until the supervisor closes the socket."""

    def __init__(self, control: socket.socket) -> None:
        self._control = control
        self._pids: dict[str, int] = {}

    def run(self) -> None:
        woken, wake = os.pipe()
        os.set_blocking(wake, False)
        signal.signal(signal.SIGCHLD, lambda *_: None)
        signal.set_wakeup_fd(wake, warn_on_full_buffer=False)
        while True:
            ready, _, _ = select.select([self._control.fileno(), woken], [], [])
            if woken in ready:
                os.read(woken, 4096)
                self._report_changes()
            if self._control.fileno() in ready:
                data, fds, _, _ = socket.recv_fds(self._control, MESSAGE_MAX, INHERITED_MAX)
                if not data:
                    return
                match decode_line(data, ForkRequest).action:
                    case Fork() as fork:
                        self._start(fork, fds)
                    case SendSignal(names, number):
                        for name in self._pids.keys() & names:
                            os.kill(self._pids[name], number)  # the pid stays valid until the child is reaped

    def _report_changes(self) -> None:
        while self._pids and (change := os.waitid(os.P_ALL, 0, WAIT_FLAGS)) is not None:
            name = next(name for name, pid in self._pids.items() if pid == change.si_pid)
            state = STATES.get(change.si_code, ProcessState.ENDED)
            if state is ProcessState.ENDED:
                del self._pids[name]
            self._report(ProcessChange(name, change.si_pid, state, change.si_code in (os.CLD_KILLED, os.CLD_DUMPED)))

    def _report(self, change: ProcessChange) -> None:
        with contextlib.suppress(BrokenPipeError):  # the supervisor is exiting
            self._control.send(encode_line(change))

    def _start(self, request: Fork, fds: list[int]) -> None:
        server = os.getpid()
        pid = os.fork()
        if pid == 0:
            self._run_child(request, fds, server)
        for fd in fds:
            os.close(fd)
        self._pids[request.name] = pid
        self._report(ProcessChange(request.name, pid, ProcessState.RUNNING))

    def _run_child(self, request: Fork, fds: list[int], server: int) -> NoReturn:
        """Run an agent in the forked process, and exit with the agent's exit code."""
        code = 1
        try:
            die_with(server)
            signal.set_wakeup_fd(-1)
            signal.signal(signal.SIGCHLD, signal.SIG_DFL)
            os.setsid()  # keep the terminal's Ctrl-C from reaching the agent
            self._control.close()
            log = os.open(request.log, os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o600)
            os.dup2(log, 1)
            os.dup2(log, 2)
            os.close(log)
            if isinstance(request.body, Execute):
                os.chdir(request.body.folder)
                signal.signal(signal.SIGPIPE, signal.SIG_DFL)  # Python ignores it, and programs would inherit that
                os.execvpe(request.body.command[0], request.body.command, os.environ | request.body.environment)
            Path("/proc/self/comm").write_text(request.name)  # the name in `ps` and `top`
            code = pkgutil.resolve_name(request.body.function)(request.body.argument, fds)
        except BaseException:  # must not unwind into the parent's code
            traceback.print_exc()
        finally:
            sys.stdout.flush()
            sys.stderr.flush()
            os._exit(code)
