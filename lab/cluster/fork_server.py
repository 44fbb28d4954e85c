"""The fork server starts the agents of a cluster, and reports when one of them exits, pauses or resumes.

The server preloads every module that an agent needs, so agents start in tens of milliseconds and share that memory.
To make forking safe, it has a single thread and no event loop. The supervisor forks it before starting trio.

No process outlives the supervisor: the kernel kills the fork server when its parent exits (PR_SET_PDEATHSIG), and
then kills the agents in the same way. It uses SIGKILL, which works even on paused processes.
"""

import array
import contextlib
import encodings.idna  # noqa: F401  # preloaded, because binding a socket imports it
import gc
import os
import select
import signal
import socket
import sys
import traceback
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any, Final, NoReturn

import trio
from msgspec import Struct
from msgspec.json import Decoder, encode

from moot.lab.cluster.model import ClusterAgent, ClusterError, State
from moot.lab.cluster.orphans import die_with
from moot.lab.cluster.records import Records
from moot.lab.model.history import Life
from moot.lab.programs.moot_process import run_agent

MESSAGE_MAX: Final = 128 * 1024
WAIT_FLAGS: Final = os.WEXITED | os.WSTOPPED | os.WCONTINUED | os.WNOHANG
EVENT_NAMES: Final = {os.CLD_STOPPED: "stopped", os.CLD_CONTINUED: "continued", os.CLD_EXITED: "exited"}
DESCRIPTORS_MAX: Final = 1024
SIGNAL_TIMEOUT: Final = 30.0
"""How long to wait for a signal to take effect, in seconds."""
END_TIMEOUT: Final = 3.0
"""How long to wait for an agent to exit after SIGTERM, in seconds."""


class ForkRequest(Struct, omit_defaults=True):
    """Asks the fork server to signal the agents listed in `to`, or to start the agent called `name`."""

    to: list[str] = []
    signal: int = 0
    name: str = ""
    log: str = ""
    command: list[str] = []
    """The program to run. If this is empty, the child runs a moot agent with `settings` and `engine`."""
    settings: dict[str, Any] = {}
    engine: dict[str, Any] = {}


class ProcessChange(Struct):
    """Reports that a process has `started`, `stopped`, `continued` or `exited`, or was `killed`."""

    name: str
    event: str
    number: int
    """The pid of a new process, the exit code, or the signal number."""


def start_fork_server() -> socket.socket:
    """Start the fork server and return its control socket. Call this before starting any thread.

    A request to start a moot agent carries three file descriptors: the agent's channel to the supervisor, and both
    ends of a pipe that reaches EOF once all agents are listening.
    """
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
        self._decoder = Decoder(ForkRequest)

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
                data, fds, _, _ = socket.recv_fds(self._control, MESSAGE_MAX, 3)
                if not data:
                    return
                request = self._decoder.decode(data)
                for name in self._pids.keys() & request.to:
                    os.kill(self._pids[name], request.signal)  # the pid stays valid until the child is reaped
                if request.name:
                    self._start(request, fds)

    def _report_changes(self) -> None:
        while self._pids and (change := os.waitid(os.P_ALL, 0, WAIT_FLAGS)) is not None:
            name = next(name for name, pid in self._pids.items() if pid == change.si_pid)
            event = EVENT_NAMES.get(change.si_code, "killed")
            if event in ("exited", "killed"):
                del self._pids[name]
            self._report(ProcessChange(name, event, change.si_status))

    def _report(self, change: ProcessChange) -> None:
        with contextlib.suppress(BrokenPipeError):  # the supervisor is exiting
            self._control.send(encode(change))

    def _start(self, request: ForkRequest, fds: list[int]) -> None:
        server = os.getpid()
        pid = os.fork()
        if pid == 0:
            self._run_child(request, fds, server)
        for fd in fds:
            os.close(fd)
        self._pids[request.name] = pid
        self._report(ProcessChange(request.name, "started", pid))

    def _run_child(self, request: ForkRequest, fds: list[int], server: int) -> NoReturn:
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
            if request.command:
                os.execvp(request.command[0], request.command)
            Path("/proc/self/comm").write_text(request.name)  # the name in `ps` and `top`
            channel, *gate = fds
            code = run_agent(request.name, request.settings, request.engine, socket.socket(fileno=channel), gate)
        except BaseException:  # must not unwind into the parent's code
            traceback.print_exc()
        finally:
            sys.stdout.flush()
            sys.stderr.flush()
            os._exit(code)


class Processes:
    """The supervisor's interface to the fork server. It starts and signals processes, and records their state."""

    def __init__(self, control: socket.socket, agents: dict[str, ClusterAgent], records: Records) -> None:
        self._control = trio.socket.from_stdlib_socket(control)
        self._agents = agents
        self._records = records
        self._changed = trio.Event()
        self._expected: dict[str, tuple[str, float]] = {}
        """For each agent, the event and timestamp to record when its process next changes state."""

    async def until(self, condition: Callable[[], bool]) -> None:
        """Wait until `condition()` is true, rechecking after each process state change and each call to `notify`."""
        while not condition():
            await self._changed.wait()

    def notify(self) -> None:
        """Wake the tasks in `until`, so that they check their conditions again."""
        self._changed.set()
        self._changed = trio.Event()

    async def start(self, request: ForkRequest, fds: Sequence[int] = ()) -> None:
        """Ask the fork server to start an agent, which inherits these file descriptors."""
        rights = [(socket.SOL_SOCKET, socket.SCM_RIGHTS, array.array("i", fds))] if fds else []
        await self._control.sendmsg([encode(request)], rights)

    async def follow(self) -> None:
        """Record process state changes as they arrive. Raises ClusterError if the fork server exits."""
        decoder = Decoder(ProcessChange)
        while data := await self._control.recv(MESSAGE_MAX):
            change = decoder.decode(data)
            agent, now = self._agents[change.name], self._records.now()
            if change.event == "started":
                agent.pid, agent.state = change.number, "running"
            else:
                event, at = self._expected.pop(agent.name, ("", now))
                if change.event == "continued":
                    agent.state, event, at = "running", "continued", now
                elif change.event == "stopped":
                    agent.state, event = "stopped", "stopped"
                else:
                    agent.state = "ended"
                    event = event or ("killed" if change.event == "killed" else "ended")
                self._records.add(Life(at, agent.name, event))
            self.notify()
        raise ClusterError("the fork server exited, which killed all agents")

    def expect(self, agents: Sequence[ClusterAgent], event: str) -> None:
        """Arrange for each agent's next state change to be recorded as `event`, with the time of this call."""
        self._expected |= {agent.name: (event, self._records.now()) for agent in agents}

    async def send_signal(
        self, agents: Sequence[ClusterAgent], number: signal.Signals, state: State, event: str
    ) -> None:
        """Send a signal, and wait until the processes reach the given state. Raises ClusterError."""
        if ended := [agent.name for agent in agents if agent.state == "ended"]:
            raise ClusterError(f"{ended[0]} is not running")
        agents = [agent for agent in agents if agent.state != state]
        self.expect(agents, event)
        await self._send(agents, number)
        with trio.move_on_after(SIGNAL_TIMEOUT) as scope:
            await self.until(lambda: all(agent.state == state for agent in agents))
        if scope.cancelled_caught:
            raise ClusterError(f"{number.name} had no effect within {SIGNAL_TIMEOUT:g} s")

    async def end(self, agents: Sequence[ClusterAgent]) -> None:
        """Terminate agents without a graceful leave: send SIGTERM, then SIGKILL if they take too long."""
        agents = [agent for agent in agents if agent.state in ("running", "stopped")]
        self.expect(agents, "killed")
        await self._send(agents, signal.SIGTERM)
        await self._send(agents, signal.SIGCONT)  # a paused process handles SIGTERM only after it resumes
        with trio.move_on_after(END_TIMEOUT):
            await self.until(lambda: all(agent.state == "ended" for agent in agents))
        if remaining := [agent for agent in agents if agent.state != "ended"]:
            await self.send_signal(remaining, signal.SIGKILL, "ended", "killed")

    async def _send(self, agents: Sequence[ClusterAgent], number: signal.Signals) -> None:
        await self._control.send(encode(ForkRequest(to=[agent.name for agent in agents], signal=number)))
