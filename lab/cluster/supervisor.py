"""The supervisor owns the agents of a local cluster, the faults between them, and the history."""

import os
import re
import secrets
import shutil
import signal
import socket
from collections.abc import Callable, Mapping, Sequence
from contextlib import closing, suppress
from pathlib import Path
from typing import Final, TypeVar

import trio
from msgspec.json import encode
from msgspec.structs import asdict, replace

from moot.gossip.counters import Counters
from moot.gossip.errors import CommandError, ConfigError, GossipError
from moot.gossip.faults.model import Faults
from moot.gossip.record import Address
from moot.gossip.serf.pools import pool_label
from moot.lab.cluster import launch
from moot.lab.cluster.faulty import FaultInjector, FaultyTransport
from moot.lab.cluster.flood import flood
from moot.lab.cluster.fork_server import ForkRequest, Processes
from moot.lab.cluster.model import (
    AGENTS_MAX,
    ClusterAgent,
    ClusterConfig,
    ClusterError,
    ClusterStatus,
    Kind,
    OperationResult,
)
from moot.lab.cluster.records import Records
from moot.lab.model.history import Command, EventSent, Life, Record, Recorder, decode_record
from moot.lab.model.operations import PROCESS_VERBS, Operation, active, apply, without_key
from moot.lab.model.scenario import Goal
from moot.lab.model.selectors import CLONE, select, select_one
from moot.lab.programs.moot_process import FaultUpdate, apply_faults, read_lines
from moot.lab.programs.requests import measure_http, run_command
from moot.lab.programs.serf_proxy import SerfProxy, observe_events, observe_members

T = TypeVar("T")
ADD: Final = re.compile(r"add(?: (?P<count>\d{1,3}))?(?: (?P<kind>serf))?(?: (?P<alone>alone))?")
"""`add 2` starts two more agents, which join the others. With `alone` they do not join."""
AGENT_TIMEOUT: Final = 30.0
"""How long to wait for the agents to apply new faults or to start listening, in seconds."""
PEERS_MAX: Final = 3
"""How many members a restarted agent tries to join."""
POLL_INTERVAL: Final = 0.02
"""Seconds between checks of a goal."""


class Supervisor:
    """Runs a cluster's tasks in `nursery`. `control` is the fork server's socket. Raises ConfigError."""

    def __init__(self, config: ClusterConfig, directory: Path, control: socket.socket, nursery: trio.Nursery) -> None:
        self.config = config
        self.directory = directory
        self.agents: dict[str, ClusterAgent] = {}
        self.records = Records()
        self.processes = Processes(control, self.agents, self.records)
        self._token = secrets.token_hex(16) if config.keys else ""
        self._recorder = Recorder(self.records.add)
        self._nursery = nursery
        self._addresses = launch.AddressAllocator()
        self._prefix = config.prefix or directory.name
        self._faults = Faults()
        self._faults_version = 0
        self._applied: dict[str, int] = {}
        """The version of the faults that each agent has applied."""
        self._proxies: dict[str, FaultInjector] = {}
        self._flooded: list[str] = []
        self._in_background = 0
        self._threads = trio.CapacityLimiter(4 * AGENTS_MAX)
        self._create_agents()
        if config.measure_http:
            nursery.start_soon(measure_http, self.agents, self.records, self._token)

    # client requests

    def status(self) -> ClusterStatus:
        running = [agent.name for agent in self.members if agent.state == "running"]
        return ClusterStatus(
            name=self.directory.name,
            pool=self.config.pool,
            profile=self.config.profile,
            encrypted=bool(self.config.keys),
            pid=os.getpid(),
            directory=str(self.directory),
            agents=[self.agents[name] for name in self._names],
            views={name: self.records.views.get(name, {}) for name in running},
            faults=self.faults(),
            age=self.records.now(),
            busy=self._in_background > 0,
        )

    def token_for(self, address: str) -> str:
        """The access token of the agent that listens at an HTTP or RPC address, written as `ip:port`.

        It is empty without encryption, and after the agent's exit, when any user can take the port.
        """
        listening = [agent for agent in self.agents.values() if agent.state in ("running", "stopped")]
        return self._token if any(address in (agent.http, agent.rpc) for agent in listening) else ""

    @property
    def members(self) -> list[ClusterAgent]:
        """All agents except clients. Clones come last, so that `moot-4` is always number 4."""
        members = [agent for agent in self.agents.values() if agent.kind != "client"]
        return sorted(members, key=lambda agent: CLONE in agent.name)

    @property
    def _member_names(self) -> list[str]:
        return [member.name for member in self.members]

    @property
    def _names(self) -> list[str]:
        """All agent names. Clients come last, so members have the same numbers here as in `_member_names`."""
        return [*self._member_names, *(name for name, agent in self.agents.items() if agent.kind == "client")]

    def faults(self) -> list[str]:
        """The active faults, written as operations."""
        stopped = [f"stop {agent.name}" for agent in self.agents.values() if agent.state == "stopped"]
        return [*active(self._faults), *stopped, *self._floods()]

    async def do(self, text: str) -> OperationResult:
        """Run an operation (including `add`), wait for it to take effect, and record it. Raises GossipError."""
        began, result = self.records.now(), ""
        if added := ADD.fullmatch(text):
            kind: Kind = "serf" if added["kind"] else "moot"
            agents = await self._add(int(added["count"] or 1), kind, alone=added["alone"] is not None)
            undo = f"leave {','.join(agents)}"
        else:
            operation = Operation(text)
            agents, result = await self._run_operation(operation)
            undo = str(operation.inverse or "")
        now = self.records.now()
        self.records.add(Command(now, without_key(text), "", now - began, "", result))
        return OperationResult(did=without_key(text), agents=agents, faults=self.faults(), result=result, undo=undo)

    def begin(self, text: str) -> None:
        """Run an operation in the background, and record its result when it finishes."""
        self._in_background += 1
        self._nursery.start_soon(self._do_in_background, text)

    async def _do_in_background(self, text: str) -> None:
        began = self.records.now()
        try:
            await self.do(text)
        except GossipError as error:
            now = self.records.now()
            self.records.add(Command(now, without_key(text), "", now - began, str(error)))
        self._in_background -= 1

    async def wait(self, goal: Goal, within: float, *, starting: bool = False) -> float | None:
        """Wait until a goal is reached. Returns the elapsed seconds, or None if `within` seconds pass first.

        If `starting` is true, raises ClusterError as soon as an agent exits.
        """
        began = trio.current_time()
        while not self._is_reached(goal):
            ended = next((agent for agent in self.agents.values() if agent.state == "ended"), None)
            if starting and ended is not None:
                last_lines = self.log_path(ended).read_text(errors="replace").splitlines()[-5:]
                raise ClusterError("\n  ".join([f"{ended.name} has ended:", *last_lines]))
            if trio.current_time() - began > within:
                return None
            await trio.sleep(POLL_INTERVAL)
        return trio.current_time() - began

    def _is_reached(self, goal: Goal) -> bool:
        """Whether the views of all running members satisfy a goal."""
        if any(agent.state == "new" for agent in self.agents.values()):
            return False
        running = [agent.name for agent in self.members if agent.state == "running"]
        return goal.is_reached(self._member_names, running, lambda name: self.records.views.get(name, {}))

    def log_path(self, agent: ClusterAgent) -> Path:
        return self.directory / f"{agent.name}.log"

    # starting agents

    def _create_agents(self) -> None:
        config = self.config
        for number in range(1, config.size + 1):
            name = f"{self._prefix}-{number}"
            kind: Kind = "serf" if number > config.size - config.serf else "moot"
            self._create(name, kind, config.labels.get(name, config.label))
        for number in range(1, config.clients + 1):
            self._create(f"{self._prefix}-client-{number}", "client", config.label)

    def _create(self, name: str, kind: Kind, label: str) -> ClusterAgent:
        """Register a new agent and allocate its address, without starting it."""
        if kind == "serf":
            launch.serf_program()  # if serf is not installed, fail before registering the agent
        node = name.partition(CLONE)[0]
        member = f"{node}.global" if self.config.pool == "nomad" else node
        agent = self.agents[name] = self._addresses.next(name, member, kind, pool_label(self.config.pool, label))
        if kind != "client":
            self.records.agents.setdefault(member, node)
        return agent

    async def start_all(self) -> None:
        """Start all agents. Each member joins the first member of its initial pool."""
        apart = {name for island in self.config.islands for name in island}
        rest = [agent.name for agent in self.members if agent.name not in apart]
        joins = {agent.name: [server.rpc for server in self.members[:PEERS_MAX]] for agent in self.agents.values()}
        for first, *others in filter(None, [*self.config.islands, rest]):
            joins |= {first: []} | {name: [self.agents[first].gossip] for name in others}
        await self._start(joins)

    async def _start(self, joins: Mapping[str, Sequence[str]]) -> None:
        """Start agents and wait until they are listening. `joins` maps their names to the addresses to join."""
        agents = [self.agents[name] for name in joins]
        listening, write_end = os.pipe()  # reaches EOF once every agent has closed its copy
        for agent in agents:
            launch.write_keyring(self.directory, agent, self.config)
            if agent.kind != "serf":
                await self._start_moot(agent, joins[agent.name], [listening, write_end])
        os.close(write_end)
        await self._distribute_faults()
        with trio.move_on_after(AGENT_TIMEOUT):
            await trio.lowlevel.wait_readable(listening)
        os.close(listening)
        for agent in agents:
            if agent.kind == "serf":
                await self._start_serf(agent, joins[agent.name])
        await self.processes.until(lambda: all(agent.state != "new" for agent in agents))

    async def _start_moot(self, agent: ClusterAgent, join: Sequence[str], gate: Sequence[int]) -> None:
        settings = launch.agent_settings(self.directory, agent, self.config, join, self._token)
        request = ForkRequest(
            name=agent.name, log=str(self.log_path(agent)), settings=settings, engine=self.config.engine
        )
        supervisor_end, agent_end = socket.socketpair()
        with agent_end:
            self._record_start(agent)
            await self.processes.start(request, [agent_end.fileno(), *gate])
        self._nursery.start_soon(
            self._follow, agent, trio.SocketStream(trio.socket.from_stdlib_socket(supervisor_end))
        )

    async def _start_serf(self, agent: ClusterAgent, join: Sequence[str]) -> None:
        if self._token:
            launch.write_serf_config(self.directory, self._token)
        command = launch.serf_command(self.directory, agent, self.config, join)
        await self.processes.until(lambda: agent.name not in self._proxies)  # the old proxy must release the port
        injector = FaultInjector(agent.name, is_proxy=True)
        transport = FaultyTransport.bind(agent.host, agent.gossip_port, Counters(), injector)
        self._proxies[agent.name] = injector
        self._record_start(agent)
        await self.processes.start(ForkRequest(name=agent.name, log=str(self.log_path(agent)), command=command))
        await self.processes.until(lambda: agent.state != "new")
        self._nursery.start_soon(self._run_proxy, agent, transport)
        await self._distribute_faults()  # peers identify the serf agent's connections by its pid

        def report(record: Record) -> None:
            trio.from_thread.run_sync(self.records.add_observed, record)

        keyring = launch.keyring_path(self.directory, agent)
        self._nursery.start_soon(self._run_in_thread, observe_members, agent, self._token, keyring, report)
        self._nursery.start_soon(self._run_in_thread, observe_events, agent, self._token, report)

    def _record_start(self, agent: ClusterAgent) -> None:
        self.records.views.pop(agent.name, None)
        self._recorder.life(self.records.now(), agent.name, "started", agent.gossip)

    async def _run_in_thread(self, work: Callable[..., T], *arguments: object) -> T:
        return await trio.to_thread.run_sync(work, *arguments, abandon_on_cancel=True, limiter=self._threads)

    async def _run_proxy(self, agent: ClusterAgent, transport: FaultyTransport) -> None:
        own = Address.parse(agent.host, agent.http_port)
        with closing(transport):
            async with trio.open_nursery() as nursery:
                nursery.start_soon(SerfProxy(transport, own).run)
                await self.processes.until(lambda: agent.state == "ended")
                nursery.cancel_scope.cancel()
        del self._proxies[agent.name]
        self.processes.notify()

    # exchanging records and faults with agents

    async def _follow(self, agent: ClusterAgent, stream: trio.SocketStream) -> None:
        """Send faults to an agent and receive its records, until it exits."""
        async with stream, trio.open_nursery() as nursery:
            nursery.start_soon(self._send_faults, stream)
            async for lines in read_lines(stream):
                for line in lines:
                    if line.isdigit():
                        self._applied[agent.name] = int(line)
                        self.processes.notify()
                    else:
                        self.records.add_observed(decode_record(line.decode()))
            nursery.cancel_scope.cancel()

    async def _send_faults(self, stream: trio.SocketStream) -> None:
        """Send the faults whenever they change. A paused agent blocks only this task, and catches up later."""
        sent = 0
        with suppress(trio.BrokenResourceError):  # the agent has exited
            while True:
                await self.processes.until(lambda: self._faults_version > sent)  # noqa: B023  # awaited immediately
                sent = self._faults_version
                await stream.send_all(encode(self._current_faults()) + b"\n")

    def _current_faults(self) -> FaultUpdate:
        addresses = {agent.name: [(agent.host, agent.gossip_port)] for agent in self.members}
        real = [agent for agent in self.members if agent.kind == "serf"]
        for agent in real:
            addresses[agent.name].append((agent.host, agent.http_port))  # serf's own port, behind the proxy
        pids = {agent.name: agent.pid for agent in real}
        return FaultUpdate(self._faults_version, self._faults, addresses, pids)

    async def _distribute_faults(self) -> None:
        """Send the faults to all agents, and wait until every running agent has applied them. Raises ClusterError."""
        self._faults_version = version = self._faults_version + 1
        self.processes.notify()
        for injector in self._proxies.values():
            apply_faults(injector, self._current_faults())
        running = [agent for agent in self.agents.values() if agent.kind != "serf" and agent.state == "running"]
        with trio.move_on_after(AGENT_TIMEOUT) as scope:
            await self.processes.until(
                lambda: all(
                    agent.state != "running" or self._applied.get(agent.name, 0) >= version for agent in running
                )
            )
        if scope.cancelled_caught:
            raise ClusterError(f"some agents have not applied the faults after {AGENT_TIMEOUT:g} s")

    # operations

    async def _run_operation(self, operation: Operation) -> tuple[list[str], str]:
        """Run an operation. Returns the affected agents and any command output. Raises GossipError."""
        parts = operation.parts
        match operation.verb:
            case verb if verb in PROCESS_VERBS:
                agents = [self.agents[name] for name in select(parts["MEMBERS"], self._names)]
                return await self._change_processes(operation, agents), ""
            case "join":
                return [], await self._join(operation)
            case "force-leave" | "prune" | "event" | "query" | "key":
                asked = select(parts["BY"] or "all", self._member_names)
                by = next((name for name in asked if self.agents[name].state == "running"), None)
                if by is None:
                    raise CommandError("none of the selected agents is running")
                if "MEMBER" in parts:
                    name = select_one(parts["MEMBER"], self._names)
                    operation = operation.with_parts(MEMBER=self.agents[name].member if name in self.agents else name)
                if operation.verb == "event":
                    self.records.add(EventSent(self.records.now(), by, parts["NAME"], parts["PAYLOAD"]))
                return [], await self._run_command(self.agents[by], operation)
            case "flood":
                await self._flood(select(parts["MEMBERS"], self._member_names), on=not parts["off"])
            case _:
                await self._change_faults(operation)
        return [], ""

    async def _run_command(self, agent: ClusterAgent, operation: Operation) -> str:
        return await self._run_in_thread(run_command, agent, operation, self.token_for(agent.rpc))

    async def _join(self, operation: Operation) -> str:
        names, results = self._member_names, []
        for name in select(operation.parts["MEMBERS"], names):
            try:
                targets = [
                    self.agents[other].gossip for other in select(operation.parts["TARGETS"], names) if other != name
                ]
            except ConfigError:  # the target is an address outside this cluster
                targets = [operation.parts["TARGETS"]]
            single = operation.with_parts(MEMBERS=name, TARGETS=",".join(targets))
            results.append(await self._run_command(self.agents[name], single))
        return "; ".join(results)

    async def _change_faults(self, operation: Operation) -> None:
        names = self._member_names
        if operation.verb in ("clock", "disk-full"):
            chosen = select(operation.parts["MEMBERS"], names)
            if real := [agent.name for agent in self.members if agent.kind == "serf" and agent.name in chosen]:
                raise ConfigError(f"{real[0]} is a real serf agent, which `{operation.verb}` cannot affect")
        began = self.records.now()
        if not apply(self._faults, operation, names):
            raise ConfigError(f"a running cluster does not support `{operation}`")
        if operation.verb == "clear":
            self._flooded = []
            stopped = [agent for agent in self.agents.values() if agent.state == "stopped"]
            await self.processes.send_signal(stopped, signal.SIGCONT, "running", "")
        await self._distribute_faults()
        # a fault begins when the first agent applies it, and ends when the last agent removes it
        at = self.records.now() if operation.verb in ("clear", "heal") or operation.parts.get("off") else began
        self._recorder.faults(at, self._faults, self._floods())

    def _floods(self) -> list[str]:
        return [f"flood {name}" for name in self._flooded]

    async def _flood(self, names: Sequence[str], *, on: bool) -> None:
        idle = not self._flooded
        self._flooded = [name for name in self._flooded if name not in names] + (list(names) if on else [])
        self._recorder.faults(self.records.now(), self._faults, self._floods())
        if idle and self._flooded:
            members = [agent.member for agent in self.members]
            self._nursery.start_soon(flood, self._addresses.attacker, members, self._victims)

    def _victims(self) -> list[ClusterAgent]:
        return [self.agents[name] for name in self._flooded]

    async def _change_processes(self, operation: Operation, agents: Sequence[ClusterAgent]) -> list[str]:
        """Run an operation on processes, and return the names of the affected agents."""
        match operation.verb:
            case "kill":
                await self.processes.send_signal(agents, signal.SIGKILL, "ended", "killed")
            case "stop":
                await self.processes.send_signal(agents, signal.SIGSTOP, "stopped", "stopped")
            case "cont":
                await self.processes.send_signal(agents, signal.SIGCONT, "running", "")
                await self._distribute_faults()
            case "leave":
                try:
                    async with trio.open_nursery() as nursery:
                        for agent in agents:
                            nursery.start_soon(self._leave, agent)
                except ExceptionGroup as group:  # report only the first error
                    raise group.exceptions[0] from None
            case _:
                return await self._restart(operation, agents)
        return [agent.name for agent in agents]

    async def _leave(self, agent: ClusterAgent) -> None:
        if agent.state != "running":
            raise ClusterError(f"{agent.name} is not running")
        self.records.add(Life(self.records.now(), agent.name, "leaving"))
        self.processes.expect([agent], "left")
        await self._run_command(agent, Operation(f"leave {agent.name}"))
        await self.processes.until(lambda: agent.state == "ended")

    async def _restart(self, operation: Operation, agents: Sequence[ClusterAgent]) -> list[str]:
        """Restart or clone agents, and return the names of the started agents."""
        parts, verb = operation.parts, operation.verb
        via = select(parts["VIA"], self._names) if parts["VIA"] else []
        if verb == "clone":
            started = [self._clone(agent) for agent in agents]
        else:
            running = [agent for agent in agents if agent.state != "ended"]
            if running and verb == "start":
                raise ConfigError(f"{running[0].name} is running; use `restart`")
            await self.processes.end(running)
            started = [self._reset_for_restart(agent, moved=verb == "move") for agent in agents]
        fresh = bool(parts["fresh"]) or self.config.restart_with == "peers"
        joins = {}
        for agent in started:
            if fresh:
                launch.snapshot_path(self.directory, agent).unlink(missing_ok=True)
            has_snapshot = self.config.restart_with == "snapshot" and not fresh and verb != "clone"
            joins[agent.name] = [] if has_snapshot and not via else self._peers(agent, via)
        await self._start(joins)
        return list(joins)

    def _reset_for_restart(self, agent: ClusterAgent, *, moved: bool) -> ClusterAgent:
        """Replace an agent's entry with a fresh copy. Tasks that monitor the old process keep the old entry."""
        if moved:
            agent = self._addresses.next(agent.name, agent.member, agent.kind, agent.label)
        self.agents[agent.name] = fresh = replace(agent, state="new", pid=0)
        return fresh

    def _clone(self, agent: ClusterAgent) -> ClusterAgent:
        number = 2 + sum(name.startswith(agent.name + CLONE) for name in self.agents)
        return self._create(f"{agent.name}{CLONE}{number}", agent.kind, agent.label)

    def _peers(self, agent: ClusterAgent, via: Sequence[str] = ()) -> list[str]:
        """The addresses that an agent should join: the members in `via`, or else a few running members."""
        if agent.kind == "client":
            return [other.rpc for other in self.members if other.state == "running"][:PEERS_MAX]
        others = [other for other in self.members if other is not agent and other.label == agent.label]
        if via:
            return [other.gossip for other in self.members if other.name in via]
        return [other.gossip for other in others if other.state == "running"][:PEERS_MAX]

    async def _add(self, count: int, kind: Kind, *, alone: bool) -> list[str]:
        grown = {"size": len(self.members) + count, "serf": count if kind == "serf" else 0}
        ClusterConfig(**asdict(self.config) | grown)  # raises ConfigError if the larger cluster would be invalid
        first = 1 + sum(CLONE not in agent.name for agent in self.members)
        added = [self._create(f"{self._prefix}-{first + number}", kind, self.config.label) for number in range(count)]
        running = [agent for agent in self.members if agent.state == "running"]
        if self.config.keys and running:  # the pool may have changed its keys since it started
            for agent in added:
                shutil.copy(
                    launch.keyring_path(self.directory, running[0]), launch.keyring_path(self.directory, agent)
                )
        await self._start({agent.name: [] if alone else self._peers(agent) for agent in added})
        return [agent.name for agent in added]
