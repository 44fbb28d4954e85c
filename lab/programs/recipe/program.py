"""Runs the agents of a recipe in a cluster."""

import re
import shutil
import signal
from collections.abc import Callable, Mapping, Sequence
from contextlib import closing
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Final, Protocol

import trio

from moot.lab.cluster.directory import SHARED_HOST
from moot.lab.cluster.model import ClusterAgent, HostNeeds
from moot.lab.cluster.network import HttpExchange, Network
from moot.lab.cluster.processes import Launch
from moot.lab.cluster.processes.fork_server import Execute
from moot.lab.cluster.program import Report, Traits
from moot.lab.model import operations as op
from moot.lab.model.backend import ProcessState, Scheduler, Startup
from moot.lab.model.coverage import Coverage, Observable
from moot.lab.model.errors import ClusterError, Unsupported, UnsupportedOption
from moot.lab.model.selectors import original_of
from moot.lab.model.spec import AgentSpec, ClusterSpec, Group, Role
from moot.lab.model.views import Status
from moot.lab.programs.recipe.actions import ActionFailed, Caller, environment_of
from moot.lab.programs.recipe.direct_requests import command_of
from moot.lab.programs.recipe.file import used_variables, variables_in
from moot.lab.programs.recipe.model import (
    STANDARD_OPERATIONS,
    Action,
    Condition,
    Heartbeats,
    MemberList,
    OperationAction,
    Recipe,
)
from moot.lab.programs.recipe.output import excerpt
from moot.lab.programs.recipe.polling import (
    POLL_TIMEOUT,
    ClientPoller,
    KnownAgents,
    ListGaps,
    MemberPoller,
    Poller,
    ValuePoller,
    poll_interval,
)
from moot.lab.programs.recipe.requirements import (
    check_group,
    check_on_shared_host,
    executable_of,
    paths_of,
    recipe_for,
)
from moot.lab.programs.recipe.variables import (
    Variables,
    fill,
    fill_lines,
    fill_words,
    initial_pool,
    name_variables,
    variables_of,
)

RETRY_INTERVAL: Final = 0.05
"""Seconds between the checks of an agent that is starting."""
SURVIVAL_TIME: Final = 0.5
"""If a recipe offers nothing to check, an agent is ready once it has run for this many seconds."""
OPERATION_TIMEOUT: Final = 30.0
EXIT_TIMEOUT: Final = 5.0
"""How many seconds a process gets to exit by itself after it has left, at the pace 1."""


class Supervision(Protocol):
    """The part of the supervisor that recipes use."""

    def described_members(self) -> Mapping[str, tuple[AgentSpec, ClusterAgent]]:
        """All members that have an address, in order, by name."""

    async def send_signal(self, agent: ClusterAgent, number: int) -> None: ...

    def waiting_for(self, agent: ClusterAgent, reason: str) -> None:
        """Note why an agent is not ready yet, for the message after a timeout."""


@dataclass
class _Process:
    """The latest process of an agent."""

    variables: Variables
    interval: float
    started_at: float | None = None
    """When the process was known to exist, on trio's clock."""
    pollers: list[Poller] = field(default_factory=list)


class RecipeProgram:
    """Implements `Program`. `folder_of` gives the folder in which an agent runs, by name.

    `supervisor` is called only once the cluster starts, because the supervisor needs its programs first.
    """

    applies_faults = False

    def __init__(
        self,
        recipe: Recipe,
        spec: ClusterSpec,
        folder_of: Callable[[str], Path],
        network: Network,
        scheduler: Scheduler,
        supervisor: Callable[[], Supervision],
        *,
        role: Role,
    ) -> None:
        self.traits = Traits(role if recipe.clients else None, recipe.address_variable, recipe_for(recipe, role).same)
        recipe = recipe_for(recipe, role)
        self._recipe = recipe
        self._spec = spec
        self._folder_of = folder_of
        self._network = network
        self._scheduler = scheduler
        self._supervisor = supervisor
        self._known = KnownAgents(lambda: [agent for _, agent in supervisor().described_members().values()])
        self._processes: dict[str, _Process] = {}
        self._interval = poll_interval(recipe, len(spec.names))
        self.ports: Mapping[str, int] = recipe.ports
        self.host_needs = HostNeeds(recipe.root, paths_of(recipe))
        self.speaks_memberlist = recipe.speaks_memberlist
        used = used_variables(recipe)
        self.joins_peers = any(name in used and items.of == "peers" for name, items in recipe.all_lists.items())

    @property
    def coverage(self) -> Coverage:
        """The interval is that of the process that was launched last."""
        recipe = self._recipe
        members = recipe.members or MemberList()
        sources = {Observable.MEMBERS: recipe.members, Observable.VALUES: recipe.values}
        return Coverage(
            recipe.name,
            tuple(observable for observable, source in sources.items() if source),
            self._interval,
            recipe.pace,
            is_exact=False,
            has_left=members.has_left,
            missing=Status(members.missing),
            sends_heartbeats=recipe.heartbeats is not None,
            failover=recipe.heartbeats.failover if recipe.heartbeats else 0.0,
        )

    def member_name(self, agent: AgentSpec) -> str:
        return fill(self._recipe.member, name_variables(agent))

    def check_group(self, group: Group) -> None:
        if not (self._spec.join or self.joins_peers):
            raise UnsupportedOption(
                f"{self._recipe.name} cannot start without joining, because its recipe has no $peer"
            )
        if self._recipe.heartbeats is not None and len(self._spec.pools) > 1:
            raise UnsupportedOption(f"the clients of {self._recipe.name} need a cluster that starts as one pool")
        check_group(self._recipe, group)

    def check(self, operation: op.Operation) -> None:
        recipe = self._recipe
        is_client = self.traits.role == "client"
        subject = f"a client of {recipe.name}" if is_client else recipe.name
        table = "[clients.operations]" if is_client else "[operations]"
        match operation:
            case op.SetClock() | op.FillDisk():
                raise Unsupported(f"`{operation.verb}` cannot affect {recipe.name}; it works only on moot agents")
            case op.SendQuery() | op.KeyRequest():
                raise Unsupported(f"`{operation.verb}` works only on moot and serf agents, not on {recipe.name}")
            case op.Custom(name):
                own = [known for known in recipe.operations if known not in STANDARD_OPERATIONS]
                if name not in own:
                    remedy = f"choose from {', '.join(own)}" if own else f"add it to {table} in {recipe.file}"
                    raise Unsupported(f"{subject} has no operation `call {name}`; {remedy}")
                if operation.argument and "argument" not in variables_in(recipe.operations[name]):
                    raise Unsupported(f"`call {name}` takes no argument, because it does not use $argument")
            case op.Leave() | op.Join() | op.PoolRequest() if operation.verb not in recipe.operations:
                raise Unsupported(f"{subject} cannot `{operation.verb}`; {table} in {recipe.file.name} lacks it")
            case op.Add(alone=True) if recipe.heartbeats is not None:
                raise Unsupported(f"{subject} cannot start alone, because it needs its servers")
            case op.StartOperation(via=(_, *_)) | op.Add(alone=True) if not self.joins_peers:
                raise Unsupported(f"`via` and `alone` cannot affect {recipe.name}, because its recipe has no $peer")
            case op.Join() | op.PoolRequest() if SHARED_HOST:
                check_on_shared_host(recipe, operation.verb)

    async def launch(
        self, agent: ClusterAgent, spec: AgentSpec, startup: Startup, peers: Sequence[ClusterAgent]
    ) -> Launch:
        recipe = self._recipe
        members = self._supervisor().described_members()
        folder = self._folder_of(agent.name)
        pool = initial_pool(self._spec, spec)
        to_join = [peer.name for peer in peers] or startup.fallback_peers
        variables = variables_of(recipe, spec, folder=folder, pool=pool, peers=to_join, members=members)
        command = fill_words(recipe.command, variables)
        command[0] = executable_of(recipe) or command[0]
        if any(other.name == original_of(agent.name) for other in pool[: recipe.first.count]):
            command += fill_words(recipe.first.arguments, variables)
        files = {name: fill_lines(text, variables) for name, text in recipe.files.items()}
        await trio.to_thread.run_sync(_prepare_folder, folder, files, startup.wipe)
        self._known.refresh()
        self._interval = poll_interval(recipe, len(members))
        self._processes[agent.name] = _Process(variables, self._interval)
        return Launch(Execute(command, str(folder), dict(environment_of(recipe, variables))))

    async def ready(self, agent: ClusterAgent) -> None:
        recipe = self._recipe
        polled = [action for action in (recipe.members, *recipe.values.values()) if action is not None]
        requests = [action for action in polled if action.http]
        if recipe.ready is not None:
            await self._wait_until(agent, "ready", recipe.ready)
        elif requests:
            await self._wait_until(agent, "ports", Condition(port=recipe.port_of(requests[0])))
        elif "http" in recipe.ports:
            await self._wait_until(agent, "ports", Condition(port="http"))
        else:
            started_at = self._processes[agent.name].started_at or trio.current_time()
            await trio.sleep_until(started_at + SURVIVAL_TIME)

    async def serving(self, agent: ClusterAgent) -> None:
        """Also waits until the agent can be observed. Raises ClusterError if it lists unknown members."""
        if self._recipe.serving is not None and self._spec.join:  # separate members may be unable to elect a leader
            await self._wait_until(agent, "serving", self._recipe.serving)
        for poller in self._processes[agent.name].pollers:
            while reason := self._unobserved(agent, poller):
                self._supervisor().waiting_for(agent, f"{poller.key}: {reason}")
                await trio.sleep(RETRY_INTERVAL)
        if self._recipe.web is not None:
            agent.web_url = await self._find_web_interface(agent, self._recipe.web)

    async def _find_web_interface(self, agent: ClusterAgent, web: Condition) -> str:
        """Its URL, or an empty string if the program does not serve it."""
        with closing(self._caller(agent, web)) as caller:
            try:
                output = await caller.call(OPERATION_TIMEOUT)
            except ActionFailed:
                return ""
        if not re.search(web.pattern, output.decode(errors="replace"), re.MULTILINE):
            return ""
        path = fill(web.request_line[1], self._processes[agent.name].variables)
        port = self._recipe.port_of(web)
        return f"http://{agent.host}:{agent.moved_ports.get(port, agent.ports[port])}{path}"

    async def observe(self, agent: ClusterAgent, report: Report) -> None:
        recipe = self._recipe
        process = self._processes[agent.name]
        gaps = ListGaps(agent, report)
        for name, action in recipe.actions().items():
            if isinstance(action, MemberList):
                kind = ClientPoller if isinstance(action, Heartbeats) else MemberPoller
                caller = self._caller(agent, action)
                key = f"{recipe.file}: {name}"
                process.pollers.append(kind(key, agent, caller, report, action, known=self._known, gaps=gaps))
        for name, source in recipe.values.items():
            key = f"{recipe.file}: values.{name}"
            process.pollers.append(ValuePoller(key, agent, self._caller(agent, source), report, source, name))
        self._network.watch_http(agent, partial(self._report_request, agent, report))
        errors: list[ClusterError] = []

        async def poll(poller: Poller) -> None:
            try:
                await poller.run(process.interval, recipe.pace)
            except ClusterError as error:
                errors.append(error)
                nursery.cancel_scope.cancel()

        async with trio.open_nursery() as nursery:
            for poller in process.pollers:
                nursery.start_soon(poll, poller)
            await self._scheduler.until(lambda: agent.state is not ProcessState.NEW)
            process.started_at = trio.current_time()
            await self._scheduler.until(lambda: agent.has_ended)
            nursery.cancel_scope.cancel()
        if errors:
            raise errors[0]

    def _report_request(self, agent: ClusterAgent, report: Report, exchange: HttpExchange) -> None:
        if command := command_of(exchange, agent.name, self._recipe, self._known):
            report(command)

    async def call(self, agent: ClusterAgent, request: op.Request) -> op.Reply:
        operations = self._recipe.operations
        self._known.refresh()
        match request:
            case op.Leave():
                await self._leave(agent, operations["leave"])
            case op.Join(targets=targets):
                return await self._join(agent, targets)
            case op.ForceLeave((member,)) | op.Prune((member,)):
                host = self._known.by_member[member].host if member in self._known.by_member else ""
                await self._perform(agent, operations[request.verb], member=member, member_host=host)
            case op.SendEvent(name, payload):
                await self._perform(agent, operations["event"], event=name, payload=payload)
            case op.Custom(name, argument):
                await self._perform(agent, operations[name], argument=argument)
            case _:
                raise AssertionError("`check` refuses this")
        return None

    def _caller(self, agent: ClusterAgent, action: Action, **more: str) -> Caller:
        return Caller(self._recipe, action, agent, {**self._processes[agent.name].variables, **more}, self._network)

    async def _wait_until(self, agent: ClusterAgent, key: str, condition: Condition) -> None:
        with closing(self._caller(agent, condition)) as caller:
            while True:
                try:
                    output = await caller.call(POLL_TIMEOUT)
                except ActionFailed as error:
                    reason = str(error)
                else:
                    if re.search(condition.pattern, output.decode(errors="replace"), re.MULTILINE):
                        return
                    reason = f"`pattern` does not match the result of {caller.description}: {caller.excerpt(output)}"
                if key == "ports":
                    reason += f"; make the program listen on $host ({agent.host}) at this port, or set `ready`"
                self._supervisor().waiting_for(agent, f"{self._recipe.file}: {key}: {reason}")
                await trio.sleep(RETRY_INTERVAL)

    def _unobserved(self, agent: ClusterAgent, poller: Poller) -> str | None:
        """Why a poller of a new cluster has no usable result yet, or None if it has one."""
        if isinstance(poller, ValuePoller) and poller.problem is not None:
            if poller.is_mismatch or not poller.has_polled:
                return poller.problem
            return None if poller.is_optional else f"{poller.problem}; set `default` if a new cluster lacks the value"
        if not isinstance(poller, MemberPoller):
            return None
        if poller.output is None:
            return poller.problem
        if unknown := [name for name in poller.listed if name not in self._known.by_member]:
            raise ClusterError(
                f"{poller.key}: {agent.name} lists {unknown[0]!r}, which is not the name or the address of a member; "
                f"the agent itself is {agent.member!r} at {agent.host}. Give the program $name or $host, or correct "
                f"`member`, `members.path`, `members.name` or `members.address`\n  the list: {excerpt(poller.output)}"
            )
        if not (poller.listed or isinstance(poller, ClientPoller) or (agent.name,) in self._spec.pools):
            return f"no member was found in: {excerpt(poller.output)}"
        return None

    async def _perform(self, agent: ClusterAgent, action: OperationAction, **more: str) -> None:
        if action.signal:
            await self._supervisor().send_signal(agent, signal.Signals[action.signal])
            return
        with closing(self._caller(agent, action, **more)) as caller:
            output = await caller.call(OPERATION_TIMEOUT)
        if not re.search(action.pattern, output.decode(errors="replace"), re.MULTILINE):
            raise ActionFailed(f"{caller.description} returned: {caller.excerpt(output)}")

    async def _join(self, agent: ClusterAgent, targets: Sequence[str]) -> op.Joined:
        errors = []
        for target in targets:
            host = target.rpartition(":")[0] or target
            other = self._known.at(target)
            if other is not None and target == other.gossip and not other.gossip_port:
                port = other.ports.get(self._recipe.peer_port)
                target = f"{host}:{port}" if port else host
            try:
                await self._perform(agent, self._recipe.operations["join"], target=target, target_host=host)
            except ActionFailed as error:
                errors.append(error)
        if errors and len(errors) == len(targets):
            raise errors[0]
        return op.Joined(len(targets) - len(errors), len(targets))

    async def _leave(self, agent: ClusterAgent, action: OperationAction) -> None:
        """Returns once the process has exited."""
        try:
            await self._perform(agent, action)
        except ActionFailed as error:
            # A program may exit before it has responded.
            if error.status is not None or not await self._exits(agent):
                raise
        if not action.signal and not await self._exits(agent):
            await self._supervisor().send_signal(agent, signal.SIGTERM)
        await self._scheduler.until(lambda: agent.has_ended)

    async def _exits(self, agent: ClusterAgent) -> bool:
        with trio.move_on_after(EXIT_TIMEOUT * self._recipe.pace):
            await self._scheduler.until(lambda: agent.has_ended)
        return agent.has_ended


def _prepare_folder(folder: Path, files: Mapping[str, str], wipe: bool) -> None:
    if wipe and folder.exists():
        shutil.rmtree(folder)
    folder.mkdir(mode=0o700, parents=True, exist_ok=True)
    for name, text in files.items():
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(text, encoding="utf-8")
