"""Brings a recipe's agents into their pool, and waits until they can be used."""

import itertools
import re
from collections.abc import Sequence
from contextlib import closing
from typing import Final, NamedTuple

import trio

from moot.lab.cluster.status import ClusterAgent
from moot.lab.history.records import PollFailure
from moot.lab.interpreter.backend import ProcessState, Startup
from moot.lab.language.errors import ClusterError
from moot.lab.language.selectors import original_of
from moot.lab.programs.recipe.actions import ActionFailed
from moot.lab.programs.recipe.agents import OPERATION_TIMEOUT, Reason, RecipeAgents
from moot.lab.programs.recipe.model import Added, Condition
from moot.lab.programs.recipe.output import excerpt
from moot.lab.programs.recipe.polling import POLL_TIMEOUT, ClientPoller, MemberPoller, Poller, ValuePoller
from moot.lab.programs.recipe.variables import fill, initial_pool

RETRY_INTERVAL: Final = 0.05
"""Seconds between the checks of an agent that is starting."""
SURVIVAL_TIME: Final = 0.5
"""If a recipe offers nothing to check, an agent is ready once it has run for this many seconds."""
LATER_SURVIVAL_TIME: Final = 1.0
"""How many seconds an agent that an operation starts must stay ready. Many open their ports, and then give up."""
ADMISSION_TIMEOUT: Final = 20.0
"""For how many seconds an action of `added` is repeated, before `time_factor` is applied."""
ADMISSION_INTERVAL: Final = 0.5
MEMBER_MARK: Final = ".moot-member"
"""A file in the folder of each agent that has entered its pool, so that it needs neither `setup` nor `added`."""


class Entrance(NamedTuple):
    """How an agent enters its pool. `sponsors` are as in `Process`, and `output` is that of `added.before`."""

    reason: Reason
    sponsors: Sequence[ClusterAgent]
    output: str
    has_files: bool


class PoolSetup:
    """Implements `Program.ready` and `Program.serving`."""

    def __init__(self, agents: RecipeAgents) -> None:
        self._agents = agents
        self._recipe = agents.recipe
        self._founders: dict[str, bool] = {}
        """The agents that wait for their pool's `setup` to run again, and whether each one is ready."""

    async def plan(self, agent: ClusterAgent, startup: Startup, peers: Sequence[str]) -> Entrance:
        """Decide from its folder how an agent enters its pool, and run `added.before`. Raises ClusterError."""
        added = self._recipe.added
        has_files = await self._is_marked(agent)
        up = self._peers_that_are_up(peers)
        reason = self._reason_for(startup, up, has_files=has_files)
        self._founders.pop(agent.name, None)
        if reason is Reason.FOUNDS:
            self._founders[agent.name] = False
        sponsors = up if reason is Reason.ENTERS and added != Added() else []
        output = await self._admit(agent, added.before, sponsors) if sponsors and added.before is not None else ""
        return Entrance(reason, sponsors, output, has_files)

    def _reason_for(self, startup: Startup, peers: Sequence[ClusterAgent], *, has_files: bool) -> Reason:
        """`peers` are those that are up."""
        if not startup.is_later:
            return Reason.CLUSTER_STARTS
        if has_files:
            return Reason.RETURNS
        has_pool = any(peer.name not in self._founders for peer in peers)
        return Reason.FOUNDS if startup.name in self._agents.spec.names and not has_pool else Reason.ENTERS

    async def ready(self, agent: ClusterAgent) -> None:
        """Raises ClusterError if the pool does not take a new member."""
        process = self._agents.processes[agent.name]
        await self._listening(agent)
        if process.reason is Reason.CLUSTER_STARTS:
            return
        if process.sponsors:
            await self._finish_adding(agent, process.sponsors)
        await self._mark_as_member(agent)
        if process.reason is Reason.FOUNDS:
            self._founders[agent.name] = True
            await self._set_up_again(agent)
        if original_of(agent.name) == agent.name:  # a clone may exit, because its name is taken
            since = max(process.started_at or trio.current_time(), process.unready_at)
            await trio.sleep_until(
                since + LATER_SURVIVAL_TIME * min(1.0, self._recipe.time_factor) / self._agents.speed
            )

    async def _listening(self, agent: ClusterAgent) -> None:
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
            started_at = self._agents.processes[agent.name].started_at or trio.current_time()
            await trio.sleep_until(started_at + SURVIVAL_TIME)

    async def serving(self, agent: ClusterAgent) -> None:
        """Also waits until the agent can be observed. Raises ClusterError if it lists unknown members."""
        if not await self._is_marked(agent):
            await self._set_up(agent)
            await self._mark_as_member(agent)
        if self._agents.spec.join:  # separate members may be unable to elect a leader
            for condition in self._recipe.serving:
                await self._wait_until(agent, "serving", condition)
        await self._observed(agent, self._agents.processes[agent.name].pollers)
        if self._recipe.web is not None:
            agent.web_url = await self._find_web_interface(agent, self._recipe.web)

    async def _observed(self, agent: ClusterAgent, pollers: Sequence[Poller]) -> None:
        for poller in pollers:
            while reason := self._unobserved(agent, poller):
                self._agents.supervisor().waiting_for(agent, f"{poller.key}: {reason}")
                await trio.sleep(RETRY_INTERVAL)

    def _unobserved(self, agent: ClusterAgent, poller: Poller) -> str | None:
        """Why a poller of a new cluster has no usable result yet, or None if it has one."""
        if isinstance(poller, ValuePoller) and poller.problem is not None:
            if poller.failure is PollFailure.MISMATCH or not poller.has_polled:
                return poller.problem
            return None if poller.is_optional else f"{poller.problem}; set `default` if a new cluster lacks the value"
        if not isinstance(poller, MemberPoller):
            return None
        if poller.output is None:
            return poller.problem
        if unknown := [name for name in poller.listed if name not in self._agents.known.by_member]:
            raise ClusterError(
                f"{poller.key}: {agent.name} lists {unknown[0]!r}, which is not the name or the address of a member; "
                f"the member itself is {agent.member!r} at {agent.host}. Give the program $name or $host, or correct "
                f"`member_name`, `members.path`, `members.name` or `members.address`\n"
                f"  the list: {excerpt(poller.output)}"
            )
        if not (poller.listed or isinstance(poller, ClientPoller) or (agent.name,) in self._agents.spec.pools):
            return f"no member was found in: {excerpt(poller.output)}"
        return None

    async def _find_web_interface(self, agent: ClusterAgent, web: Condition) -> str:
        """Its URL, or an empty string if the program does not serve it."""
        with closing(self._agents.caller(agent, web)) as caller:
            try:
                output = await caller.call(OPERATION_TIMEOUT)
            except ActionFailed:
                return ""
        if not re.search(web.pattern, output.decode(errors="replace"), re.MULTILINE):
            return ""
        path = fill(web.request_line[1], self._agents.processes[agent.name].variables)
        port = self._recipe.port_of(web)
        return (agent.url if port == "http" else f"http://{agent.host}:{agent.port_on_machine(port)}") + path

    async def _wait_until(
        self, agent: ClusterAgent, key: str, condition: Condition, each_within: float = POLL_TIMEOUT
    ) -> None:
        with closing(self._agents.caller(agent, condition)) as caller:
            while True:
                try:
                    output = await caller.call(each_within)
                except ActionFailed as error:
                    reason = str(error)
                else:
                    if re.search(condition.pattern, output.decode(errors="replace"), re.MULTILINE):
                        return
                    reason = f"`pattern` does not match the result of {caller.description}: {caller.excerpt(output)}"
                self._agents.processes[agent.name].unready_at = trio.current_time()
                if key == "ports":
                    reason += f"; make the program listen on $host ({agent.host}) at this port, or set `ready`"
                self._agents.supervisor().waiting_for(agent, f"{self._recipe.file}: {key}: {reason}")
                await trio.sleep(RETRY_INTERVAL)

    # entering a pool

    async def _set_up(self, agent: ClusterAgent) -> None:
        """Run the recipe's setup, if the agent is the first of its pool."""
        spec, _ = self._agents.described()[agent.name]
        pool = initial_pool(self._agents.spec, spec)
        fitting = [setup for setup in self._recipe.setup if setup.from_size <= len(pool)]
        if fitting and self._agents.spec.join and pool[0].name == agent.name:
            await self._wait_until(agent, "setup", max(fitting, key=lambda setup: setup.from_size), OPERATION_TIMEOUT)

    async def _set_up_again(self, agent: ClusterAgent) -> None:
        """Run the setup if all first members of the agent's pool have started without files, and are ready."""
        members = self._agents.described()
        names = [other.name for other in initial_pool(self._agents.spec, members[agent.name][0])]
        if all(self._founders.get(name) for name in names):
            for name in names:
                del self._founders[name]
            await self._set_up(members[names[0]][1])

    def _peers_that_are_up(self, peers: Sequence[str]) -> list[ClusterAgent]:
        members = self._agents.described()
        agents = [members[name][1] for name in peers if name in self._agents.processes]
        return [agent for agent in agents if agent.state in (ProcessState.RUNNING, ProcessState.PAUSED)]

    async def _finish_adding(self, agent: ClusterAgent, sponsors: Sequence[ClusterAgent]) -> None:
        pollers = self._agents.processes[agent.name].pollers
        await self._observed(agent, [poller for poller in pollers if isinstance(poller, ValuePoller)])
        if self._recipe.added.after is not None:
            await self._admit(agent, self._recipe.added.after, sponsors)

    async def _admit(self, agent: ClusterAgent, action: Condition, sponsors: Sequence[ClusterAgent]) -> str:
        """Run an action of `added` on one peer after the other, and return its `$output`. Raises ClusterError."""
        variables = self._agents.member_variables(agent, action)
        deadline = trio.current_time() + ADMISSION_TIMEOUT * self._recipe.time_factor
        peers = itertools.cycle(sponsors)
        while True:
            peer = next(peers)
            try:
                found = await self._agents.match(peer, action, variables)
            except ActionFailed as error:
                problem = f"{self._recipe.file}: added: on {peer.name}, {error}"
                if trio.current_time() >= deadline:
                    raise ClusterError(f"the pool did not take {agent.name}: {problem}") from None
                await trio.sleep(ADMISSION_INTERVAL)
            else:
                return (found[1] or "") if found.re.groups else found.string.strip()

    async def _mark_as_member(self, agent: ClusterAgent) -> None:
        await trio.Path(self._agents.files.folder(agent.name) / MEMBER_MARK).touch()

    async def _is_marked(self, agent: ClusterAgent) -> bool:
        return await trio.Path(self._agents.files.folder(agent.name) / MEMBER_MARK).exists()
