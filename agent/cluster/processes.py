"""The processes of a cluster's agents: their states, and the signals that change them."""

import array
import signal
import socket
from collections.abc import Callable, Sequence
from typing import Final

import trio
from msgspec.json import Decoder, encode

from moot.agent.cluster.fork_server import MESSAGE_MAX, Change, Order
from moot.agent.cluster.model import ClusterAgent, ClusterError, State
from moot.agent.cluster.records import Records
from moot.agent.history import Life

SIGNAL_TIMEOUT: Final = 30.0
"""Seconds that a process may take to follow a signal."""
END_TIMEOUT: Final = 3.0
"""Seconds that an agent may take to end after SIGTERM."""


class Processes:
    """Sends orders to the fork server, and records what becomes of the agents."""

    def __init__(self, orders: socket.socket, agents: dict[str, ClusterAgent], records: Records) -> None:
        self._orders = trio.socket.from_stdlib_socket(orders)
        self._agents = agents
        self._records = records
        self._changed = trio.Event()
        self._expected: dict[str, tuple[str, float]] = {}
        """How the next change of a process is recorded, and when it was asked for."""

    async def until(self, condition: Callable[[], bool]) -> None:
        """Wait until a condition holds. It is checked when a process has changed, and after `notify`."""
        while not condition():
            await self._changed.wait()

    def notify(self) -> None:
        """Check the conditions that `until` waits for."""
        self._changed.set()
        self._changed = trio.Event()

    async def start(self, order: Order, fds: Sequence[int] = ()) -> None:
        """Let the fork server start an agent, which inherits these file descriptors."""
        rights = [(socket.SOL_SOCKET, socket.SCM_RIGHTS, array.array("i", fds))] if fds else []
        await self._orders.sendmsg([encode(order)], rights)

    async def follow(self) -> None:
        """Record the changes of the processes. Raises ClusterError if the fork server ends."""
        decoder = Decoder(Change)
        while data := await self._orders.recv(MESSAGE_MAX):
            change = decoder.decode(data)
            agent, now = self._agents[change.name], self._records.now()
            if change.what == "started":
                agent.pid, agent.state = change.number, "running"
            else:
                what, at = self._expected.pop(agent.name, ("", now))
                if change.what == "continued":
                    agent.state, what, at = "running", "continued", now
                elif change.what == "stopped":
                    agent.state, what = "stopped", "stopped"
                else:
                    agent.state = "ended"
                    what = what or ("killed" if change.what == "killed" else "ended")
                self._records.add(Life(at, agent.name, what))
            self.notify()
        raise ClusterError("the fork server has ended, and with it all agents")

    def expect(self, agents: Sequence[ClusterAgent], what: str) -> None:
        """Record the next change of these processes as `what`, at the present time."""
        self._expected |= {agent.name: (what, self._records.now()) for agent in agents}

    async def send_signal(
        self, agents: Sequence[ClusterAgent], number: signal.Signals, state: State, what: str
    ) -> None:
        """Send a signal, and wait until the processes have this state. Raises ClusterError."""
        if ended := [agent.name for agent in agents if agent.state == "ended"]:
            raise ClusterError(f"{', '.join(ended)} is not running")
        agents = [agent for agent in agents if agent.state != state]
        self.expect(agents, what)
        await self._send(agents, number)
        with trio.move_on_after(SIGNAL_TIMEOUT) as scope:
            await self.until(lambda: all(agent.state == state for agent in agents))
        if scope.cancelled_caught:
            raise ClusterError(f"{number.name} has had no effect after {SIGNAL_TIMEOUT:g} s")

    async def end(self, agents: Sequence[ClusterAgent]) -> None:
        """End agents by SIGTERM, without a leave, and those that take too long by SIGKILL."""
        agents = [agent for agent in agents if agent.state in ("running", "stopped")]
        self.expect(agents, "killed")
        await self._send(agents, signal.SIGTERM)
        await self._send(agents, signal.SIGCONT)  # a stopped process handles SIGTERM when it continues
        with trio.move_on_after(END_TIMEOUT):
            await self.until(lambda: all(agent.state == "ended" for agent in agents))
        if remaining := [agent for agent in agents if agent.state != "ended"]:
            await self.send_signal(remaining, signal.SIGKILL, "ended", "killed")

    async def _send(self, agents: Sequence[ClusterAgent], number: signal.Signals) -> None:
        await self._orders.send(encode(Order(to=[agent.name for agent in agents], signal=number)))
