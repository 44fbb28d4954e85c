"""The supervisor runs the agents of a local cluster as processes. It is the interpreter's backend for real runs.

It knows its programs and its network only through the interfaces `Program` and `Network`.
"""

import os
import socket
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Final

import trio
from msgspec.structs import replace

from moot.lab.cluster.model import ClusterAgent, ClusterStatus, OperationResult
from moot.lab.cluster.network import Network
from moot.lab.cluster.processes import Processes
from moot.lab.cluster.program import Program
from moot.lab.cluster.records import HistoryFile, RecentRecords
from moot.lab.cluster.scheduler import TrioScheduler
from moot.lab.model import operations as op
from moot.lab.model.backend import REQUEST_TIMEOUT, ProcessState, Signal, Startup
from moot.lab.model.errors import ClusterError, Unsupported
from moot.lab.model.goals import Goal
from moot.lab.model.history.records import Command, Record
from moot.lab.model.interpreter import Interpreter
from moot.lab.model.operations import Operation, Reply, Request
from moot.lab.model.operations.faults import ActiveFaults
from moot.lab.model.operations.keys import key_name, without_key
from moot.lab.model.operations.syntax import format_operation
from moot.lab.model.spec import PROCESSES_MAX, AgentSpec, ClusterSpec

READY_TIMEOUT: Final = 60.0
"""How long to wait for a new process to listen, in seconds."""
POLL_INTERVAL: Final = 0.02
"""Seconds between checks of a goal."""
LOG_TAIL: Final = 5
"""How many lines of its log to show when an agent exits too early."""


class Supervisor:
    """A cluster in `directory`. `programs` has an entry for each program name that `spec` can use.

    `fork_server` is the control socket from `start_fork_server`. `token` protects the agents' APIs; it may be empty.
    """

    def __init__(
        self,
        spec: ClusterSpec,
        directory: Path,
        *,
        programs: Mapping[str, Program],
        network: Network,
        fork_server: socket.socket,
        scheduler: TrioScheduler,
        token: str,
    ) -> None:
        self.directory = directory
        self.agents: dict[str, ClusterAgent] = {}
        self.recent = RecentRecords(scheduler.began)
        self.history = HistoryFile(directory / "history.jsonl")
        self.commands: list[Command] = []
        self.interpreter = Interpreter(spec, self, scheduler, self._record)
        self._spec = spec
        self._programs = programs
        self._network = network
        self._scheduler = scheduler
        self._token = token
        self._processes = Processes(
            fork_server, scheduler, lambda change: self.interpreter.on_change(change.name, by_signal=change.by_signal)
        )
        self._launching = trio.Lock()
        self._is_stopping = False
        self._observed: set[str] = set()
        """The agents whose latest process may still have records to report."""

    async def run(self) -> None:
        """Follow the processes and write the history, until cancelled. Raises ClusterError if that is impossible."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self.history.run)
            await self._processes.follow()

    async def stop(self) -> None:
        """End all processes, and start no more."""
        self._is_stopping = True
        async with self._launching:
            launched = [agent for agent in self.agents.values() if agent.name in self._observed or agent.pid]
        await self._scheduler.until(lambda: all(agent.state is not ProcessState.NEW for agent in launched))
        await self._processes.signal(launched, Signal.TERMINATE)

    # for clients and the live page

    @property
    def members(self) -> list[ClusterAgent]:
        return self._attached(self.interpreter.roster.members)

    def status(self) -> ClusterStatus:
        interpreter = self.interpreter
        views = {name: dict(view) for name, view in interpreter.views().items()}
        return ClusterStatus(
            name=self.directory.name,
            spec=replace(self._spec, keys=tuple(map(key_name, self._spec.keys))),
            pid=os.getpid(),
            directory=str(self.directory),
            agents=self._attached(interpreter.roster.names),
            views=views,
            suspects={name: interpreter.current.suspects(name) for name in views},
            faults=self._fault_texts(),
            age=self._scheduler.now,
            busy=interpreter.is_busy,
        )

    def token_for(self, address: str) -> str:
        """The access token of the agent that listens at an HTTP or RPC address, written as `ip:port`.

        It is empty without encryption, and after the agent's exit, when any user can take the port.
        """
        states = (ProcessState.RUNNING, ProcessState.PAUSED)
        listening = [agent for agent in self.agents.values() if agent.state in states]
        return self._token if any(address in (agent.http, agent.rpc) for agent in listening) else ""

    def log_path(self, agent: ClusterAgent) -> Path:
        return self.directory / f"{agent.name}.log"

    async def start_cluster(self, within: float) -> None:
        """Start all agents, and wait up to `within` seconds until they are listening. Raises GossipError."""
        with trio.move_on_after(within) as scope:
            await self.interpreter.start_cluster()
        if scope.cancelled_caught:
            raise ClusterError(f"some agents are not listening after {within:g} s")

    async def do(self, operation: Operation) -> OperationResult:
        """Run an operation, and wait until it has finished. Raises GossipError."""
        outcome = await self.interpreter.run(operation)
        undo = op.Leave(outcome.agents) if isinstance(operation, op.Add) else op.inverse(operation)
        return OperationResult(
            did=format_operation(without_key(operation)),
            agents=list(outcome.agents),
            faults=self._fault_texts(),
            result="" if outcome.reply is None else str(outcome.reply),
            undo="" if undo is None else format_operation(undo),
        )

    async def wait(self, goal: Goal, within: float, *, starting: bool) -> float | None:
        """Wait until a goal is reached. Returns the elapsed seconds, or None if `within` seconds pass first.

        If `starting` is true, raises ClusterError as soon as an agent exits.
        """
        began = trio.current_time()
        while not self.interpreter.is_reached(goal):
            if starting:
                await self._check_running(list(self.agents.values()))
            if trio.current_time() - began >= within:
                return None
            await trio.sleep(POLL_INTERVAL)
        return trio.current_time() - began

    def _attached(self, names: Sequence[str]) -> list[ClusterAgent]:
        return [self.agents[name] for name in names if name in self.agents]

    def _fault_texts(self) -> list[str]:
        paused = self.interpreter.in_state(ProcessState.PAUSED, self.interpreter.roster.names)
        pauses = [op.Pause((name,)) for name in paused]
        return [format_operation(fault) for fault in (*self.interpreter.faults, *pauses)]

    def _record(self, record: Record) -> None:
        self.history.add(record)
        self.recent.add(record)
        if isinstance(record, Command):
            self.commands.append(record)

    # the Backend protocol

    def state(self, name: str) -> ProcessState:
        return self.agents[name].state if name in self.agents else ProcessState.NEW

    def check(self, operation: Operation) -> None:
        roster = self.interpreter.roster
        if isinstance(operation, op.Add):
            if len(roster.members) + operation.count > PROCESSES_MAX:
                raise Unsupported(f"a cluster can have at most {PROCESSES_MAX} members")
            self._programs[operation.program].check(operation)
        elif isinstance(operation, op.MemberOperation):
            for name in operation.members:
                self._programs[roster.agents[name].program].check(replace(operation, members=(name,)))

    async def attach(self, agent: AgentSpec) -> None:
        endpoint = await self._network.attach(agent.name)
        self.agents[agent.name] = ClusterAgent(
            agent.name,
            agent.member,
            agent.program,
            *endpoint,
            label=agent.label,
            is_member=agent.is_member,
            serves_http=self._programs[agent.program].serves_http,
        )

    async def start(self, startups: Sequence[Startup]) -> None:
        """Agents that others are going to join start first, so that these joins succeed at once."""
        for startup in startups:
            self.agents[startup.name] = replace(self.agents[startup.name], state=ProcessState.NEW, pid=0)
        await self._scheduler.until(lambda: self._observed.isdisjoint(startup.name for startup in startups))
        seeds = {peer for startup in startups for peer in startup.peers}
        try:
            await self._start_together([startup for startup in startups if startup.name in seeds])
            await self._start_together([startup for startup in startups if startup.name not in seeds])
        except OSError as error:
            raise ClusterError(f"an agent could not be started: {error}") from None
        finally:
            for startup in startups:
                if startup.name not in self._observed and self.state(startup.name) is ProcessState.NEW:
                    self.agents[startup.name].state = ProcessState.ENDED  # it was never launched

    async def signal(self, names: Sequence[str], signal: Signal) -> None:
        await self._processes.signal(self._attached(names), signal)
        if signal is Signal.RESUME:
            await self.set_faults(self.interpreter.faults)  # they may have changed during the pause

    async def set_faults(self, faults: ActiveFaults) -> None:
        await self._network.apply(faults, self.members)

    async def call(self, name: str, request: Request) -> Reply:
        agent = self.agents[name]
        if isinstance(request, op.Join):
            addresses = (self.agents[name].gossip if name in self.agents else name for name in request.targets)
            request = replace(request, targets=tuple(addresses))
        with trio.move_on_after(REQUEST_TIMEOUT):
            try:
                return await self._programs[agent.program].call(agent, request)
            except OSError as error:
                raise ClusterError(f"{name} could not be reached: {error}") from None
        raise ClusterError(f"{name} did not finish the request within {REQUEST_TIMEOUT:g} s")

    # starting processes

    async def _start_together(self, startups: Sequence[Startup]) -> None:
        if not startups:
            return
        await self.set_faults(self.interpreter.faults)  # the others must know the new addresses first
        agents = [self.agents[startup.name] for startup in startups]
        for agent, startup in zip(agents, startups, strict=True):
            await self._launch(agent, startup)
        await self._scheduler.until(lambda: all(agent.state is not ProcessState.NEW for agent in agents))
        await self.set_faults(self.interpreter.faults)
        with trio.move_on_after(READY_TIMEOUT) as scope:
            for agent in agents:
                await self._wait_until_ready(agent)
        if scope.cancelled_caught:
            raise ClusterError(f"some agents are not listening after {READY_TIMEOUT:g} s")

    async def _launch(self, agent: ClusterAgent, startup: Startup) -> None:
        async with self._launching:
            if self._is_stopping:
                raise ClusterError("the cluster is shutting down")
            launch = await self._programs[agent.program].launch(agent, startup, self._attached(startup.peers))
            self.interpreter.on_starting(agent.name, agent.gossip)
            await self._processes.start(agent, launch, self.log_path(agent))
            self._observed.add(agent.name)
            self._scheduler.spawn(partial(self._observe, agent))

    async def _wait_until_ready(self, agent: ClusterAgent) -> None:
        """Raises ClusterError if the agent exits first."""

        async def cancel_on_exit(cancel: Callable[[], None]) -> None:
            await self._scheduler.until(lambda: agent.has_ended and agent.name not in self._observed)
            cancel()

        is_ready = False
        async with trio.open_nursery() as nursery:
            nursery.start_soon(cancel_on_exit, nursery.cancel_scope.cancel)
            await self._programs[agent.program].ready(agent)
            is_ready = True
            nursery.cancel_scope.cancel()
        if not is_ready:
            await self._check_running([agent])

    async def _check_running(self, agents: Sequence[ClusterAgent]) -> None:
        """Raises ClusterError, with the end of its log, if one of the agents has exited."""
        for agent in agents:
            if agent.has_ended:
                log = ""
                with suppress(OSError):  # the process may have had no time to open it
                    log = await trio.Path(self.log_path(agent)).read_text(errors="replace")
                raise ClusterError("\n  ".join([f"{agent.name} has ended:", *log.splitlines()[-LOG_TAIL:]]))

    async def _observe(self, agent: ClusterAgent) -> None:
        def report(record: Record) -> None:
            self.interpreter.observe(replace(record, at=round(record.at - self._scheduler.began, 6)))

        try:
            await self._programs[agent.program].observe(agent, report)
        finally:
            self._observed.remove(agent.name)
            self._scheduler.notify()
