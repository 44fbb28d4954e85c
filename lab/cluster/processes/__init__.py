"""Starts and signals the processes of a cluster through the fork server, and follows their state."""

import array
import signal
import socket
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Final, NamedTuple, assert_never

import trio

from moot.lab.cluster.lines import decode_line, encode_line
from moot.lab.cluster.model import ClusterAgent
from moot.lab.cluster.processes.fork_server import (
    MESSAGE_MAX,
    Call,
    Execute,
    Fork,
    ForkRequest,
    ProcessChange,
    SendSignal,
)
from moot.lab.model.backend import ProcessState, Scheduler, Signal
from moot.lab.model.errors import ClusterError

SIGNAL_TIMEOUT: Final = 30.0
"""How long to wait for a signal to take effect, in seconds."""
TERMINATE_TIMEOUT: Final = 3.0
"""How long to wait for an agent to exit after SIGTERM, in seconds."""


class Launch(NamedTuple):
    """A process to start. It inherits `sockets`, which are closed in the supervisor once it has started."""

    body: Execute | Call
    sockets: Sequence[socket.socket] = ()


class Processes:
    """Keeps `pid` and `state` of the agents up to date. `on_change` is called after each pause, resume and exit."""

    def __init__(
        self, control: socket.socket, scheduler: Scheduler, on_change: Callable[[ProcessChange], None]
    ) -> None:
        self._control = trio.socket.from_stdlib_socket(control)
        self._sending = trio.Lock()
        self._scheduler = scheduler
        self._on_change = on_change
        self._agents: dict[str, ClusterAgent] = {}

    async def follow(self) -> None:
        """Apply state changes as they arrive. Raises ClusterError if the fork server exits."""
        while data := await self._control.recv(MESSAGE_MAX):
            change = decode_line(data, ProcessChange)
            agent = self._agents[change.name]
            has_just_started = agent.state is ProcessState.NEW and change.state is ProcessState.RUNNING
            agent.pid = change.pid
            agent.state = change.state
            if not has_just_started:
                self._on_change(change)
            self._scheduler.notify()
        raise ClusterError("the fork server exited, which killed all agents")

    async def start(self, agent: ClusterAgent, launch: Launch, log: Path, network: int | None) -> None:
        """Ask the fork server for a process. The agent's state stays NEW until it exists.

        If `network` is the file descriptor of a network namespace, the process runs there, in its own PID namespace.
        """
        self._agents[agent.name] = agent
        descriptors = [inherited.fileno() for inherited in launch.sockets]
        if network is not None:
            descriptors.append(network)
        try:
            await self._send(Fork(agent.name, str(log), launch.body, is_isolated=network is not None), descriptors)
        finally:
            for inherited in launch.sockets:
                inherited.close()

    async def signal(self, agents: Sequence[ClusterAgent], sent: Signal) -> None:
        """Send a signal, and wait until it has taken effect. Raises ClusterError."""
        match sent:
            case Signal.KILL:
                await self._change(agents, signal.SIGKILL, ProcessState.ENDED)
            case Signal.PAUSE:
                await self._change(agents, signal.SIGSTOP, ProcessState.PAUSED)
            case Signal.RESUME:
                await self._change(agents, signal.SIGCONT, ProcessState.RUNNING)
            case Signal.TERMINATE:
                running = [agent for agent in agents if agent.is_running]  # a paused process cannot handle SIGTERM
                await self._send(SendSignal([agent.name for agent in running], signal.SIGTERM))
                with trio.move_on_after(TERMINATE_TIMEOUT):
                    await self._scheduler.until(lambda: all(agent.has_ended for agent in running))
                await self._change(agents, signal.SIGKILL, ProcessState.ENDED)
            case _:
                assert_never(sent)

    async def send(self, agent: ClusterAgent, number: int) -> None:
        """Send any other signal, without waiting for an effect."""
        await self._send(SendSignal([agent.name], number))

    async def _change(self, agents: Sequence[ClusterAgent], number: int, wanted: ProcessState) -> None:
        await self._send(SendSignal([agent.name for agent in agents], number))
        with trio.move_on_after(SIGNAL_TIMEOUT) as scope:
            await self._scheduler.until(lambda: all(agent.state is wanted or agent.has_ended for agent in agents))
        if scope.cancelled_caught:
            raise ClusterError(f"{signal.Signals(number).name} had no effect within {SIGNAL_TIMEOUT:g} s")

    async def _send(self, action: Fork | SendSignal, descriptors: Sequence[int] = ()) -> None:
        rights = [(socket.SOL_SOCKET, socket.SCM_RIGHTS, array.array("i", descriptors))] if descriptors else []
        async with self._sending:
            await self._control.sendmsg([encode_line(ForkRequest(action))], rights)
