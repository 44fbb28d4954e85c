"""Pools of real agents for tests. The module `moot.testing` exports these classes.

Use `BlockingCluster` in synchronous tests, and `LocalCluster` with trio or asyncio. The agents are processes, which
never outlive the test process.
"""

import base64
import json
import secrets
import time
from collections.abc import Callable, Mapping, Sequence
from pathlib import Path
from typing import Any, Final, Literal, Self, TypeAlias

try:
    import anyio
    from anyio import to_thread
except ModuleNotFoundError as error:
    raise ModuleNotFoundError("moot.testing needs anyio: pip install 'moot[testing]'", name=error.name) from None

from moot.gossip.errors import ConfigError
from moot.http.client.api import ApiClient
from moot.lab.cluster.client import Cluster
from moot.lab.cluster.model import ClusterAgent, OperationResult
from moot.lab.model.errors import ClusterError
from moot.lab.model.goals import Agreed, parse_goal
from moot.lab.model.history import History
from moot.lab.model.history.records import Ended
from moot.lab.model.operations.syntax import parse_operation
from moot.lab.model.selectors import parse_selector, select
from moot.lab.model.spec import NetworkKind
from moot.lab.model.spec_file import locate_recipe, read_cluster
from moot.lab.model.tables import TomlValue
from moot.lab.model.views import Views

SIZE: Final = 3
TIMEOUT: Final = 60.0
"""Default time limit for startup and for `until`, in seconds."""
RECONNECT_INTERVAL: Final = 2.0
"""Seconds between attempts to reach a failed member. Serf waits 30 s, which would slow down tests."""
POLL_INTERVAL: Final = 0.05
Condition: TypeAlias = str | Callable[[Views], bool]
"""A lab scenario goal such as `agreed`, `3 failed` or `groups 2`, or a predicate on the agents' views."""


class NotReached(AssertionError):
    """The agents did not reach a goal in time. The message shows their actual views."""


def _plain(value: object) -> object:
    return str(value) if isinstance(value, Path) else value


class BlockingCluster:
    """A cluster of real agents named `moot-1`, `moot-2` and so on. Entering it waits until they all see each other.

    `program` is `moot`, `serf`, a built-in recipe such as `consul`, or a recipe's path. `group` has one table per
    group, as in a cluster file, and replaces `size` and `program`. `real_serf` is how many agents, counted from the
    end, run the serf binary. `timing` has keys of the `moot.timing` block, and `engine` any fields of SwimConfig and
    SerfConfig; both apply only to moot's agents. Raises GossipError if the start fails.
    """

    def __init__(
        self,
        size: int | None = None,
        *,
        program: str | Path = "moot",
        group: Sequence[Mapping[str, object]] = (),
        network: NetworkKind | None = None,
        real_serf: int = 0,
        profile: Literal["local", "lan", "wan"] = "local",
        pool: Literal["serf", "nomad"] = "serf",
        encrypt: bool = False,
        label: str = "",
        tags: Mapping[str, str] | None = None,
        timing: Mapping[str, Any] | None = None,
        engine: Mapping[str, Any] | None = None,
        timeout: float = TIMEOUT,
    ) -> None:
        table: dict[str, object] = {
            "network": network,
            "profile": profile,
            "pool": pool,
            "keys": [base64.b64encode(secrets.token_bytes(32)).decode()] if encrypt else [],
            "label": label,
            "tags": dict(tags or {}),
            "settings": {"reconnect_interval": RECONNECT_INTERVAL, **(timing or {}), **(engine or {})},
        }
        if group:
            table["group"] = [{key: _plain(value) for key, value in entry.items()} for entry in group]
        if size is not None or not group:
            table["size"] = SIZE if size is None else size
        if program != "moot":
            table["program"] = str(program)
        if real_serf:
            table["serf"] = real_serf
        self._spec = read_cluster(TomlValue(table), Path()).for_interactive_use()
        self._spec.check_for_processes()
        self._timeout = timeout

    def __enter__(self) -> Self:
        self.cluster = Cluster.start(self._spec, "testing", numbered=True)
        try:
            self.cluster.start_agents(self._timeout)
            if self.cluster.wait(Agreed(), self._timeout, starting=True) is None:
                raise ClusterError(f"the agents do not agree after {self._timeout:g} s: {json.dumps(self.views())}")
        except BaseException:  # leave no agents behind, even on Ctrl-C
            self.cluster.end()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        self.cluster.end()

    @property
    def agents(self) -> Sequence[ClusterAgent]:
        """All agents with their addresses and processes, including those that have exited."""
        return self.cluster.status().agents

    def agent(self, member: str | int) -> ClusterAgent:
        """Look up an agent by name or by its 1-based number."""
        agents = {agent.name: agent for agent in self.agents}
        (name,) = select(parse_selector(str(member)), list(agents))
        return agents[name]

    def client(self, member: str | int, *, timeout: float = 10.0) -> ApiClient:
        """A client for an agent's HTTP API. Raises ConfigError for a program that has none."""
        agent = self.agent(member)
        if not agent.url:
            raise ConfigError(f"{agent.name} runs {agent.program}, which has no HTTP API")
        return ApiClient(agent.url, token=self.token(member), timeout=timeout)

    def token(self, member: str | int = 1) -> str:
        """The access token for a running agent's HTTP API or RPC. It is empty unless the cluster is encrypted."""
        return self.cluster.token_for(self.agent(member).rpc)

    def log(self, member: str | int) -> str:
        """The log of an agent."""
        path = Path(self.cluster.status().directory) / f"{self.agent(member).name}.log"
        return path.read_text(errors="replace")

    def do(self, operation: str) -> OperationResult:
        """Run a `moot chaos` operation such as `kill 3`, and return once it has taken effect."""
        return self.cluster.do(locate_recipe(parse_operation(operation)))

    def views(self) -> Views:
        """The status of each member as each running agent sees it."""
        return self.cluster.status().views

    def history(self) -> History:
        """Everything that has happened so far, for checkers."""
        history = self.cluster.history()
        history.add(Ended(self.cluster.status().age))
        return history

    def until(self, condition: Condition, within: float = TIMEOUT) -> float:
        """Wait until the views meet a condition, and return the elapsed seconds. Raises NotReached."""
        __tracebackhide__ = True  # point pytest's traceback at the test
        began = time.monotonic()
        if isinstance(condition, str):
            reached = self.cluster.wait(parse_goal(condition), within) is not None
        else:
            while not (reached := condition(self.views())) and time.monotonic() - began < within:
                time.sleep(POLL_INTERVAL)
        if not reached:
            status = self.cluster.status()
            views = [f"  {name}: {json.dumps(view)}" for name, view in status.views.items()]
            faults = f"  faults: {'; '.join(status.faults) or 'none'}"
            label = f"`{condition}`" if isinstance(condition, str) else "the condition"
            raise NotReached("\n".join([f"timed out after {within:g} s waiting for {label}", *views, faults]))
        return time.monotonic() - began


class LocalCluster:
    """A BlockingCluster for async tests: `async with LocalCluster(5) as c: await c.do("kill 3")`.

    It takes the same arguments. `blocking` gives access to agents, clients and logs.
    """

    def __init__(self, size: int | None = None, **options: Any) -> None:
        self.blocking = BlockingCluster(size, **options)

    @classmethod
    def of(cls, blocking: BlockingCluster) -> "LocalCluster":
        """Wrap a cluster that has started."""
        cluster = cls.__new__(cls)
        cluster.blocking = blocking
        return cluster

    async def __aenter__(self) -> Self:
        with anyio.CancelScope(shield=True):  # otherwise the thread would continue and leave agents behind
            await to_thread.run_sync(self.blocking.__enter__)
        return self

    async def __aexit__(self, *_: object) -> None:
        with anyio.CancelScope(shield=True):
            await to_thread.run_sync(self.blocking.__exit__)

    async def do(self, operation: str) -> OperationResult:
        """Async version of `BlockingCluster.do`."""
        return await to_thread.run_sync(self.blocking.do, operation)

    async def views(self) -> Views:
        """Async version of `BlockingCluster.views`."""
        return await to_thread.run_sync(self.blocking.views)

    async def history(self) -> History:
        """Async version of `BlockingCluster.history`."""
        return await to_thread.run_sync(self.blocking.history)

    async def until(self, condition: Condition, within: float = TIMEOUT) -> float:
        """Async, cancellable version of `BlockingCluster.until`."""
        __tracebackhide__ = True
        return await to_thread.run_sync(self.blocking.until, condition, within, abandon_on_cancel=True)
