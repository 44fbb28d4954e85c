"""The messages on a supervisor's control socket. Each request and each response is a line of JSON."""

from typing import Generic, Literal, Self, TypeAlias, TypeVar

from msgspec import Struct

from moot.lab.cluster.model import StoppedCluster
from moot.lab.model.errors import ClusterError, Refused, Unsupported
from moot.lab.model.goals import Goal
from moot.lab.model.operations import Operation
from moot.lab.model.scenario import Need
from moot.lab.model.spec import ClusterSpec

T = TypeVar("T")


class NewCluster(Struct):
    """The first line of a new supervisor's standard input. It responds with the cluster's name."""

    spec: ClusterSpec
    name: str
    numbered: bool
    """If the name is taken, use `NAME-2` and so on."""
    measure_http: bool
    """Record the HTTP response time of each agent every second."""
    capture: str | None = None
    """The path of a pcap file for all packets between the agents."""
    keeps_run: bool = False
    """Keep the logs and the history when the cluster ends. A detached cluster always does."""
    stopped: StoppedCluster | None = None
    """Start this stopped cluster again. `spec` is its `spec`."""


class _Request(Struct, tag=True, tag_field="call"): ...


class StartAgents(_Request):
    within: float


class GetStatus(_Request): ...


class GetToken(_Request):
    address: str


class GetHost(_Request):
    agent: str


class Do(_Request):
    operation: Operation


class Begin(_Request):
    operation: Operation
    lenient: bool = False


class CheckScenario(_Request):
    spec: ClusterSpec
    needs: list[Need]
    operations: list[Operation]
    goals: list[Goal]


class WaitFor(_Request):
    goal: Goal
    within: float
    starting: bool


class GetObstacles(_Request):
    goal: Goal


class GetFaults(_Request): ...


class GetHistory(_Request): ...


class GetCommands(_Request): ...


class OpenPage(_Request):
    host: str
    port: int


class Detach(_Request): ...


class SaveState(_Request):
    """End the agents, and save their state for the next start. Once that has succeeded, the supervisor exits."""


class ShutDown(_Request): ...


Request: TypeAlias = (
    StartAgents
    | GetStatus
    | GetToken
    | GetHost
    | Do
    | Begin
    | CheckScenario
    | WaitFor
    | GetObstacles
    | GetFaults
    | GetHistory
    | GetCommands
    | OpenPage
    | Detach
    | SaveState
    | ShutDown
)


class Envelope(Struct):
    request: Request


class HostLocation(Struct):
    """The response to GetHost: an agent's name, and the paths of its namespaces in /proc."""

    name: str
    user_namespace: str
    network_namespace: str


class Failure(Struct):
    """`kind` is `refused` if an operation has changed nothing, and `unsupported` if it could never take effect."""

    kind: Literal["unsupported", "refused", "failed"]
    message: str

    @classmethod
    def of(cls, error: Exception) -> Self:
        if isinstance(error, Unsupported):
            return cls("unsupported", str(error))
        return cls("refused" if isinstance(error, Refused) else "failed", str(error))

    def as_error(self) -> ClusterError:
        return {"unsupported": Unsupported, "refused": Refused, "failed": ClusterError}[self.kind](self.message)


class Response(Struct, Generic[T]):
    """`result` is None if there is a failure."""

    result: T | None = None
    failure: Failure | None = None
