"""The state that the parts of a `RecipeProgram` share, and their way to run an action on an agent."""

import enum
import re
import ssl
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import closing
from dataclasses import dataclass, field
from math import inf
from typing import Final, Protocol

from moot.lab.cluster.status import AclTokens, ClusterAgent
from moot.lab.interpreter.backend import Scheduler
from moot.lab.language.errors import ClusterError
from moot.lab.language.spec import AgentSpec, ClusterSpec
from moot.lab.network.network import Network
from moot.lab.programs.files import ClusterFiles
from moot.lab.programs.recipe.actions import ActionFailed, Caller
from moot.lab.programs.recipe.file import variables_in
from moot.lab.programs.recipe.model import Action, Condition, OperationAction, Recipe
from moot.lab.programs.recipe.polling import KnownAgents, Poller, ValuePoller
from moot.lab.programs.recipe.variables import Variables, initial_pool, variables_of
from moot.lab.world.values import ID

OPERATION_TIMEOUT: Final = 30.0


class Supervision(Protocol):
    """The part of the supervisor that recipes use."""

    @property
    def acl_tokens(self) -> AclTokens: ...

    def described_members(self) -> Mapping[str, tuple[AgentSpec, ClusterAgent]]:
        """All members that have an address, in order, by name."""

    async def send_signal(self, agent: ClusterAgent, number: int) -> None: ...

    def waiting_for(self, agent: ClusterAgent, reason: str) -> None:
        """Note why an agent is not ready yet, for the message after a timeout."""

    def warn(self, key: str, warning: str) -> None:
        """Report a probable mistake in a key of a recipe. Only the first warning about each key is kept."""


class Reason(enum.Enum):
    """Why an agent starts."""

    CLUSTER_STARTS = enum.auto()
    RETURNS = enum.auto()
    """An operation starts it with the files that it had in its pool."""
    ENTERS = enum.auto()
    """An operation starts it without files, and the recipe's `added` applies."""
    FOUNDS = enum.auto()
    """It is one of the first members of a pool that no longer exists. Once all are back, `setup` runs again."""


@dataclass
class Process:
    """The latest process of an agent."""

    variables: Variables
    interval: float
    reason: Reason
    sponsors: Sequence[ClusterAgent]
    """The peers that add a new agent to a pool that is running."""
    tls: ssl.SSLContext | None
    """The context for its port `http`, if that speaks HTTPS."""
    started_at: float | None = None
    """When the process was known to exist, on trio's clock."""
    unready_at: float = -inf
    """When a check of its start last failed."""
    pollers: list[Poller] = field(default_factory=list)
    id_poller: ValuePoller | None = None
    earlier_id: str | None = None
    """The id of the previous process, if that had the same files."""

    @property
    def id(self) -> str | None:
        return (self.id_poller and self.id_poller.last_found) or self.earlier_id


@dataclass(kw_only=True)
class RecipeAgents:
    """The agents that run one recipe in one role.

    `supervisor` is called only once the cluster starts, because the supervisor needs its programs first.
    `speed` is that of the cluster's clock.
    """

    recipe: Recipe
    spec: ClusterSpec
    files: ClusterFiles
    network: Network
    scheduler: Scheduler
    supervisor: Callable[[], Supervision]
    speed: float
    processes: dict[str, Process] = field(default_factory=dict, init=False)
    known: KnownAgents = field(init=False)

    def __post_init__(self) -> None:
        self.known = KnownAgents(lambda: [agent for _, agent in self.described().values()])

    def described(self) -> Mapping[str, tuple[AgentSpec, ClusterAgent]]:
        """The members of all programs that have an address, in order, by name."""
        return self.supervisor().described_members()

    def variables_of(self, spec: AgentSpec, peers: Sequence[str]) -> Variables:
        return variables_of(
            self.recipe,
            spec,
            folder=self.files.folder(spec.name),
            pool=initial_pool(self.spec, spec),
            peers=peers,
            members=self.described(),
            speed=self.speed,
            tokens=self.supervisor().acl_tokens,
        )

    def member_variables(self, member: ClusterAgent | str, action: Action) -> dict[str, str]:
        """Describe an agent, or a name that the cluster does not know. Raises ClusterError if an id is missing."""
        if isinstance(member, str):
            variables = {"member": member, "member_host": ""}
        else:
            variables = {"member": member.member, "member_host": member.host}
            if member.name in self.processes and (known_id := self.processes[member.name].id):
                variables["member_id"] = known_id
        if "member_id" in variables_in(action).difference(variables):
            raise ClusterError(f"{variables['member']} has not reported its value `{ID}`, so $member_id is unknown")
        return variables

    def caller(
        self, agent: ClusterAgent, action: Action, more: Variables | None = None, secrets: Iterable[str] = ()
    ) -> Caller:
        if process := self.processes.get(agent.name):
            own, tls = process.variables, process.tls
        else:  # it has been down since the cluster was started again
            own, tls = self.variables_of(self.described()[agent.name][0], ()), None
        return Caller(self.recipe, action, agent, {**own, **(more or {})}, self.network, tls, secrets)

    async def match(self, agent: ClusterAgent, action: Condition | OperationAction, more: Variables) -> re.Match[str]:
        """Run an action once, and find its pattern in the output. Raises ActionFailed."""
        with closing(self.caller(agent, action, more)) as caller:
            output = await caller.call(OPERATION_TIMEOUT)
        if found := re.search(action.pattern, output.decode(errors="replace"), re.MULTILINE):
            return found
        raise ActionFailed(f"{caller.description} returned: {caller.excerpt(output)}")
