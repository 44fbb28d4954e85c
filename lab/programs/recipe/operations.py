"""Carries out requests with the actions in a recipe's `[operations]`."""

import signal
from collections.abc import Sequence
from typing import Final

import trio

from moot.common.errors import ConfigError
from moot.lab.cluster.status import ClusterAgent
from moot.lab.language import operations as op
from moot.lab.language.errors import ClusterError
from moot.lab.language.selectors import select_one, with_agent_names
from moot.lab.programs.recipe.actions import ActionFailed
from moot.lab.programs.recipe.agents import RecipeAgents
from moot.lab.programs.recipe.file import variables_in
from moot.lab.programs.recipe.keyring import request_keys
from moot.lab.programs.recipe.model import MEMBER_VARIABLES, OperationAction

EXIT_TIMEOUT: Final = 5.0
"""How many seconds a process gets to exit by itself after it has left, before `time_factor` is applied."""


class RecipeOperator:
    """Implements `Program.call`."""

    def __init__(self, agents: RecipeAgents) -> None:
        self._agents = agents
        self._recipe = agents.recipe

    async def call(self, agent: ClusterAgent, request: op.Request) -> op.Reply:
        operations = self._recipe.operations
        self._agents.known.refresh()
        match request:
            case op.Leave():
                await self._leave(agent, operations["leave"])
            case op.Join(targets=targets):
                return await self._join(agent, targets)
            case op.ForceLeave((member,)) | op.Prune((member,)):
                action = operations[request.verb]
                subject = self._agents.known.by_member.get(member, member)
                await self._perform(agent, action, **self._agents.member_variables(subject, action))
            case op.SendEvent(name, payload):
                await self._perform(agent, operations["event"], event=name, payload=payload)
            case op.KeyRequest():
                await request_keys(self._agents, agent, request)
            case op.Custom(name, argument):
                action = operations[name]
                if action.offline and not agent.has_ended:
                    raise ClusterError(f"`call {name}` needs a member that is down; kill {agent.name} first")
                is_about_member = not variables_in(action).isdisjoint(MEMBER_VARIABLES)
                more = self._agents.member_variables(self._selected(argument), action) if is_about_member else {}
                await self._perform(agent, action, argument=argument, **more)
            case _:
                raise AssertionError("`check` refuses this")
        return None

    def _selected(self, argument: str) -> ClusterAgent:
        """The member that the argument of a `call` selects. Raises ConfigError."""
        members = self._agents.described()
        by_member = {member: agent.name for member, agent in self._agents.known.by_member.items()}
        name = select_one(with_agent_names((argument,), by_member), list(members))
        if name not in members:
            raise ConfigError(f"there is no member {name}; give the name or the number of a member")
        return members[name][1]

    async def _perform(self, agent: ClusterAgent, action: OperationAction, **more: str) -> None:
        if action.signal:
            await self._agents.supervisor().send_signal(agent, signal.Signals[action.signal])
            return
        await self._agents.match(agent, action, more)

    async def _join(self, agent: ClusterAgent, targets: Sequence[str]) -> op.Joined:
        errors = []
        for target in targets:
            host = target.rpartition(":")[0] or target
            other = self._agents.known.at(target)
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
            await self._agents.supervisor().send_signal(agent, signal.SIGTERM)
        await self._agents.scheduler.until(lambda: agent.has_ended)

    async def _exits(self, agent: ClusterAgent) -> bool:
        with trio.move_on_after(EXIT_TIMEOUT * self._recipe.time_factor):
            await self._agents.scheduler.until(lambda: agent.has_ended)
        return agent.has_ended
