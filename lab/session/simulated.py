"""A session on simulated members, in virtual time. The same seed and the same calls give the same history."""

import time
from collections.abc import Awaitable, Callable, Mapping, Sequence
from concurrent.futures import Future
from functools import partial
from math import inf
from typing import Any, Final

from msgspec.structs import replace

from moot.common.errors import MootError
from moot.gossip.faults.model import LinkFault
from moot.lab.history.history import History
from moot.lab.history.records import SAMPLE_INTERVAL, Command, Record
from moot.lab.history.symptoms import Obstacle
from moot.lab.interpreter.result import OperationResult
from moot.lab.language.errors import Aborted
from moot.lab.language.faults import Change
from moot.lab.language.goals import Goal
from moot.lab.language.operations import Operation
from moot.lab.language.spec import ClusterSpec
from moot.lab.language.views import Views
from moot.lab.session.session import POLL_INTERVAL, Session
from moot.lab.session.simulator import SimulatedBackend

PROGRESS_INTERVAL: Final = 5.0
"""The seconds of CPU time between two calls of `on_progress`."""


class SimulatedSession(Session):
    """A session on a new `SimulatedBackend`, which describes `wire` and `baseline`. Call `end` when you are done.

    Its waits raise Aborted once it has used `cpu_limit` seconds of CPU time. A long simulation passes its
    virtual time to `on_progress` every few seconds.
    """

    def __init__(
        self,
        spec: ClusterSpec,
        seed: int,
        *,
        wire: bool = False,
        baseline: LinkFault | None = None,
        cpu_limit: float = inf,
        on_progress: Callable[[float], None] = lambda now: None,
    ) -> None:
        super().__init__(spec)
        self.seed = seed
        self._history = History(seed=seed, backend="simulator")
        self.simulator = SimulatedBackend(spec, seed, self._history.add, wire=wire, baseline=baseline)
        self._scheduler = self.simulator.scheduler
        self._interpreter = self.simulator.interpreter
        self._next_sample = 0.0
        self._cpu_limit = cpu_limit
        self._cpu_began = time.thread_time()
        self._on_progress = on_progress
        self._next_progress = PROGRESS_INTERVAL

    def end(self) -> None:
        """Stop all tasks, and check the members' invariants."""
        self._scheduler.close()
        self.simulator.check_invariants()

    @property
    def now(self) -> float:
        return self._scheduler.now

    def members(self) -> Mapping[str, str]:
        roster = self._interpreter.roster
        return {name: roster.member_name(name) for name in roster.members}

    def views(self) -> Views:
        return {name: dict(view) for name, view in self._interpreter.views().items()}

    def changes(self) -> Sequence[Change]:
        return self._interpreter.changes()

    def _start_agents(self, within: float) -> Future[None]:
        return self._spawn(self._interpreter.start_cluster)

    def _submit(self, operation: Operation, *, allow_failure: bool, background: bool) -> Future[OperationResult]:
        return self._spawn(
            partial(self._interpreter.run, operation, allow_failure=allow_failure, background=background)
        )

    def _spawn[T](self, task: Callable[[], Awaitable[T]]) -> Future[T]:
        """Run a task as far as it gets without any time passing."""
        future: Future[T] = Future()

        async def run() -> None:
            try:
                future.set_result(await task())
            except MootError as error:
                future.set_exception(error)

        self._scheduler.spawn(run)
        self._scheduler.run_ready()
        return future

    def _pass_time(self, until: float, pending: Future[Any] | None) -> None:
        next_poll = self.now + POLL_INTERVAL if self._scheduler.has_tasks else inf
        self.simulator.cluster.run_for(max(0.0, min(until, self._next_sample, next_poll) - self.now))
        self._scheduler.run_ready()
        if self.now >= self._next_sample:
            self.simulator.sample()
            self._next_sample = self.now + SAMPLE_INTERVAL
        cpu_time = time.thread_time() - self._cpu_began
        if cpu_time >= self._next_progress:
            self._next_progress = cpu_time + PROGRESS_INTERVAL
            self._on_progress(self.now)
        if cpu_time > self._cpu_limit:
            rate = self.simulator.messages_sent / self.spec.size / max(self.now, SAMPLE_INTERVAL)
            raise Aborted(
                f"the first {self.now:.1f} s took more than --timeout ({self._cpu_limit:g} s) to simulate, "
                f"with {rate:.0f} messages per member and second"
            )

    def _wait_for_polls(self) -> None:
        """Simulated members report each change at once."""

    def _judging_interval(self, first: float, latest: float) -> float:
        # Each attempt reads the whole history, so the longer that is, the fewer attempts there are.
        return max((latest - first) / 4, first / 100)

    def _time_factor(self) -> float:
        return self._interpreter.world.time_factor

    def _is_busy(self) -> bool:
        return self._interpreter.is_busy

    def _commands(self) -> Sequence[Command]:
        return self._interpreter.world.commands

    def _is_reached(self, goal: Goal, *, is_startup: bool) -> bool:
        return self._interpreter.goal_check().is_reached(goal)

    def _obstacles(self, goal: Goal) -> Sequence[Obstacle]:
        return self._interpreter.goal_check().obstacles(goal)

    def _record(self, record: Record) -> None:
        self._history.add(record)

    def _history_until(self, end: float) -> History:
        self.simulator.sample()  # for the current metrics and keys
        return replace(self._history, names=self._interpreter.roster.members)
