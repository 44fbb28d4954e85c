"""A test cluster of simulated agents."""

from typing import Unpack

from moot.lab.checks.results import FailFast
from moot.lab.session.simulated import SimulatedSession
from moot.lab.testing.base import BaseCluster
from moot.lab.testing.options import SimulatedGroup, SimulatedOptions, check_names, spec_of


class SimulatedCluster(BaseCluster):
    """A cluster of simulated agents, 3 by default: `with SimulatedCluster(50, seed=7) as cluster: ...`.

    The agents run moot's protocol code in virtual time, which passes only during this cluster's methods. The same
    seed and the same calls give the same history. The agents have no sockets, HTTP API or logs, so other programs
    cannot reach them. `SimulatedOptions` describes the keyword arguments. Raises ConfigError if they are invalid.
    """

    _fail_fast = FailFast.NEVER

    def __init__(self, size: int | None = None, *, seed: int = 1, **options: Unpack[SimulatedOptions]) -> None:
        check_names("a simulated cluster", options, ["seed", *SimulatedOptions.__annotations__])
        for group in options.get("group", ()):
            check_names("a simulated group", group, SimulatedGroup.__annotations__)
        super().__init__(spec_of(size, options), options.get("timeout"))
        self.seed = seed

    def _open(self) -> SimulatedSession:
        return SimulatedSession(self._spec, self.seed)

    def _end(self, error: BaseException | None) -> None:
        if isinstance(self._started, SimulatedSession):
            self._started.end()

    def _notes(self) -> list[str]:
        return [f"simulated with seed {self.seed}"]
