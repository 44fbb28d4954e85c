"""The interfaces through which the interpreter runs operations. The supervisor and the simulator implement them."""

import enum
from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from math import inf
from typing import Final, Protocol

from msgspec import Struct
from msgspec.structs import replace

from moot.common.errors import ConfigError
from moot.lab.history.capabilities import Capabilities
from moot.lab.language.errors import Refused, Unsupported
from moot.lab.language.faults import ActiveFaults
from moot.lab.language.keys import without_key
from moot.lab.language.operations import Operation, PoolRequest, Reply, Request
from moot.lab.language.roster import Roster
from moot.lab.language.scenario import Scenario
from moot.lab.language.spec import AgentSpec, ClusterSpec
from moot.lab.language.syntax import format_operation
from moot.lab.language.walk import MemberName, walk

REQUEST_TIMEOUT: Final = 120.0
"""How long a member may take to carry out a request, in seconds."""


class ProcessState(enum.StrEnum):
    NEW = "new"
    """The agent has an address, but its process has not started yet."""
    RUNNING = "running"
    PAUSED = "paused"
    ENDED = "ended"


class Signal(enum.Enum):
    KILL = enum.auto()
    TERMINATE = enum.auto()
    """End the process without a leave, but let it save its state unless it is paused."""
    PAUSE = enum.auto()
    RESUME = enum.auto()


class Startup(Struct, frozen=True):
    """How to start an agent. It retries until it has joined one of `peers`. `fresh` discards its snapshot.

    `keys_from` names a member whose keyring a new agent gets, because the pool's keys may have changed.

    The other fields are for programs that keep their own state in place of a snapshot. They discard it only if `wipe`
    is true, which the operation must ask for. If `peers` is empty because of a snapshot, they join `fallback_peers`.

    If `introduced` is set, the agent does not join `peers`. It starts with a list of these members, which include the
    agent itself and start in the same call. They count as validated, and nobody gossips about them.

    `is_later` means that an operation starts the agent, and not the start of the cluster.
    """

    name: str
    peers: tuple[str, ...] = ()
    fresh: bool = False
    keys_from: str | None = None
    wipe: bool = False
    fallback_peers: tuple[str, ...] = ()
    introduced: tuple[str, ...] = ()
    is_later: bool = False


def first_startups(spec: ClusterSpec, absent: Collection[str], can_join: Callable[[str, str], bool]) -> list[Startup]:
    """How the initial members start. Each joins the first server of its pool that it can, or gets a list of it."""
    clients = {agent.name for agent in spec.agents() if not agent.is_server}
    startups = []
    for members in spec.pools:
        pool = tuple(sorted((name for name in members if name not in absent), key=clients.__contains__))
        introduced = pool if spec.starts_from_list else ()
        for name in pool:
            first = next(other for other in pool if can_join(name, other))
            startups.append(Startup(name, () if first == name else (first,), introduced=introduced))
    return startups


class Backend(Protocol):
    """Runs the processes of a cluster. The interpreter has checked each call, so a backend checks nothing again.

    A backend reports to the interpreter with `on_starting`, `on_change` and `observe`. Methods raise MootError if
    they fail.
    """

    def state(self, name: str) -> ProcessState: ...

    def member_name(self, agent: AgentSpec) -> str:
        """The name under which the pool lists an agent."""

    def capabilities(self, name: str) -> Capabilities:
        """The kinds of observations that the backend can make of an agent."""

    def can_join(self, name: str, other: str) -> bool:
        """Whether the programs of two agents speak the same protocol."""

    def check(self, operation: Operation) -> None:
        """Raise Unsupported if a resolved operation cannot take effect here. `by` has only one member."""

    async def attach(self, agent: AgentSpec) -> None:
        """Give a new address to an agent that is not running."""

    async def start(self, startups: Sequence[Startup]) -> None:
        """Start processes, and wait until they are listening."""

    async def signal(self, names: Sequence[str], signal: Signal) -> None:
        """Send a signal to processes, and wait until it has taken effect."""

    async def set_faults(self, faults: ActiveFaults) -> None:
        """Replace all faults, and wait until they apply to every running member."""

    async def call(self, name: str, request: Request) -> Reply:
        """Make a member carry out a request, and wait for the result, for at most REQUEST_TIMEOUT.

        The subject of a force-leave or prune is given by its name in the pool. After a leave, the process exits.
        """

    async def keyrings(self, names: Sequence[str]) -> Mapping[str, Sequence[bytes]]:
        """The current keys of those of these members that have a keyring, the primary key first."""


class Scheduler(Protocol):
    """Runs the interpreter's tasks, on trio or in virtual time."""

    @property
    def now(self) -> float:
        """Seconds since the cluster started."""

    def spawn(self, task: Callable[[], Awaitable[None]]) -> None:
        """Run a task in the background."""

    async def until(self, condition: Callable[[], bool], within: float = inf) -> None:
        """Wait until a condition is true, or for `within` seconds. It is checked again after each `notify`."""

    def notify(self) -> None:
        """Announce a change that may have made a condition true."""


def supported(operation: Operation, check: Callable[[Operation], None]) -> Operation:
    """Raises Unsupported if a resolved operation cannot take effect. Narrows `by` to the members that support it.

    `check` is like `Backend.check`.
    """
    if not isinstance(operation, PoolRequest):
        check(operation)
        return operation
    reasons: dict[str, Unsupported] = {}
    for name in operation.by:
        try:
            check(replace(operation, by=(name,)))
        except Unsupported as error:
            reasons[name] = error
    if len(reasons) == len(operation.by):
        raise reasons[operation.by[0]]
    return replace(operation, by=tuple(name for name in operation.by if name not in reasons))


def check_operations(
    scenario: Scenario, check: Callable[[Operation, Roster], None], member_name: MemberName = None
) -> None:
    """Raises Unsupported if an operation cannot take effect, unless its step has `skip_if_unsupported`.

    `check` is like `Backend.check`, and also gets the agents that exist by then.
    """
    for visit in walk(scenario, member_name):
        if isinstance(visit.part, Operation) and not visit.skips_if_unsupported:
            _check_operation(visit.part, visit.roster, check)


def _check_operation(operation: Operation, roster: Roster, check: Callable[[Operation, Roster], None]) -> None:
    try:
        resolved = roster.resolve(operation)
    except ConfigError, Refused:
        return  # only the run can resolve it, or it records the refusal as a failed command
    try:
        supported(resolved, lambda each: check(each, roster))
    except Unsupported as error:
        raise Unsupported(f"the step `{format_operation(without_key(operation))}` cannot run: {error}") from None
