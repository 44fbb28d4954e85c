"""A test cluster of simulated agents."""

from collections.abc import Mapping, Sequence
from typing import Unpack

from msgspec.structs import replace

from moot.lab.cluster.model import OperationResult
from moot.lab.cluster.server.force_leave import PATIENCE, ForceLeaveWatch
from moot.lab.model.backend import ProcessState
from moot.lab.model.errors import ClusterError
from moot.lab.model.goals import Goal
from moot.lab.model.history import History
from moot.lab.model.operations import ForceLeave, Operation, Prune
from moot.lab.model.operations.faults import ActiveFaults
from moot.lab.model.scenario import Scenario
from moot.lab.model.symptoms import Obstacle
from moot.lab.model.views import Views
from moot.lab.runs.runner import POLL_INTERVAL, TIME_DIGITS
from moot.lab.runs.simulated.simulation import Simulation
from moot.lab.testing.base import BaseCluster
from moot.lab.testing.options import SimulatedGroup, SimulatedOptions, check_names, spec_of


class SimulatedCluster(BaseCluster):
    """A cluster of simulated agents, 3 by default: `with SimulatedCluster(50, seed=7) as cluster: ...`.

    The agents run moot's protocol code in virtual time, which passes only during this cluster's methods. The same
    seed and the same calls give the same history. The agents have no sockets, HTTP API or logs, so other programs
    cannot reach them. `SimulatedOptions` describes the keyword arguments. Raises ConfigError if they are invalid.
    """

    def __init__(self, size: int | None = None, *, seed: int = 1, **options: Unpack[SimulatedOptions]) -> None:
        check_names("a simulated cluster", options, ["seed", *SimulatedOptions.__annotations__])
        for group in options.get("group", ()):
            check_names("a simulated group", group, SimulatedGroup.__annotations__)
        super().__init__(spec_of(size, options), options.get("timeout"))
        self.seed = seed
        self._started: Simulation | None = None

    @property
    def _simulation(self) -> Simulation:
        if self._started is None:
            raise ClusterError("the cluster is not running; use it inside a `with` block")
        return self._started

    @property
    def now(self) -> float:
        return self._simulation.now

    def sleep(self, seconds: float) -> None:
        if not seconds >= 0:
            raise ValueError("the time to sleep must not be negative")
        self._simulation.pass_time(round(self.now + seconds, TIME_DIGITS))

    def views(self) -> Views:
        return {name: dict(view) for name, view in self._simulation.interpreter.views().items()}

    def _start(self) -> None:
        self._started = Simulation(Scenario(name="test", cluster=self._spec), self.seed)
        self._started.boot()

    def _end(self) -> None:
        if self._started is not None:
            self._started.end()
            self._started = None

    def _await_formed(self, within: float) -> bool:
        return self._await(self._spec.formed, within)

    def _await(self, goal: Goal, within: float) -> bool:
        deadline = round(self.now + within, TIME_DIGITS)
        while not (is_reached := self._simulation.is_reached(goal)) and self.now < deadline:
            self.sleep(min(POLL_INTERVAL, deadline - self.now))
        return is_reached

    def _obstacles(self, goal: Goal) -> Sequence[Obstacle]:
        return self._simulation.obstacles(goal)

    def _run(self, operation: Operation) -> OperationResult:
        if isinstance(operation, ForceLeave | Prune):
            return self._force_leave(operation)
        outcome = self._simulation.run(operation)
        return OperationResult.of(operation, outcome, self._simulation.interpreter.state().fault_texts)

    def _force_leave(self, operation: ForceLeave | Prune) -> OperationResult:
        """Also waits for the effect, because a live member refutes the request."""
        interpreter = self._simulation.interpreter
        request = interpreter.resolve(operation)
        assert isinstance(request, ForceLeave | Prune)
        watch = ForceLeaveWatch(request, interpreter)
        records = self._simulation.history.records
        position = len(records)
        self._simulation.run(watch.request)
        deadline = self.now + PATIENCE
        while not watch.has_settled(records[position:]) and self.now < deadline:
            position = len(records)
            self.sleep(POLL_INTERVAL)
        return watch.result(operation, interpreter.state().fault_texts)

    def _faults(self) -> ActiveFaults:
        return self._simulation.interpreter.faults

    def _processes(self) -> Mapping[str, ProcessState]:
        return self._simulation.interpreter.state().processes

    def _history(self) -> History:
        return replace(self._simulation.history_so_far(), scenario="")  # no scenario file describes this run

    def _notes(self) -> list[str]:
        return [f"simulated with seed {self.seed}"]
