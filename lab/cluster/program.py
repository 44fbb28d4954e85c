"""What the supervisor needs from a program in order to run it in a cluster. See `moot.lab.programs`."""

from collections.abc import Callable, Sequence
from typing import Protocol, TypeAlias

from moot.lab.cluster.model import ClusterAgent
from moot.lab.cluster.processes import Launch
from moot.lab.model.backend import Startup
from moot.lab.model.history.records import Record
from moot.lab.model.operations import Operation, Reply, Request

Report: TypeAlias = Callable[[Record], None]
"""Receives what an agent observes. Times are on the machine's monotonic clock, and names are those in the pool."""


class Program(Protocol):
    """For each process, the supervisor calls `launch`, starts it, and then runs `observe` and `ready` together."""

    @property
    def serves_http(self) -> bool:
        """Whether the program answers on its agents' HTTP port."""

    def check(self, operation: Operation) -> None:
        """Raise Unsupported if an operation on agents of this program, or one that adds them, cannot take effect."""

    async def launch(self, agent: ClusterAgent, startup: Startup, peers: Sequence[ClusterAgent]) -> Launch:
        """Prepare an agent's files, and describe its process. Raises GossipError or OSError."""

    async def ready(self, agent: ClusterAgent) -> None:
        """Wait until the agent is listening. The supervisor cancels this if the process exits."""

    async def observe(self, agent: ClusterAgent, report: Report) -> None:
        """Report what the agent observes, and return once its process has exited."""

    async def call(self, agent: ClusterAgent, request: Request) -> Reply:
        """Carry out a request. The targets of a join are addresses. Raises GossipError or OSError."""
