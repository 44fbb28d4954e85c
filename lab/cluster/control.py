"""The messages on a supervisor's control socket. Each request and each response is a line of JSON."""

from typing import Generic, Literal, TypeAlias, TypeVar

from msgspec import Struct

from moot.lab.model.goals import Goal
from moot.lab.model.operations import Operation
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


class CheckSteps(_Request):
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
    port: int


class Detach(_Request): ...


class ShutDown(_Request): ...


Request: TypeAlias = (
    StartAgents
    | GetStatus
    | GetToken
    | GetHost
    | Do
    | Begin
    | CheckSteps
    | WaitFor
    | GetObstacles
    | GetFaults
    | GetHistory
    | GetCommands
    | OpenPage
    | Detach
    | ShutDown
)


class Envelope(Struct):
    request: Request


class HistoryLocation(Struct):
    """The response to GetHistory: the first `size` bytes of the file at `path` are the records so far."""

    path: str
    size: int
    names: list[str]
    began: float


class HostLocation(Struct):
    """The response to GetHost: an agent's name, and the paths of its namespaces in /proc."""

    name: str
    user_namespace: str
    network_namespace: str


class Failure(Struct):
    """`kind` is `refused` if an operation has changed nothing."""

    kind: Literal["refused", "failed"]
    message: str


class Response(Struct, Generic[T]):
    """`result` is None if there is a failure."""

    result: T | None = None
    failure: Failure | None = None
