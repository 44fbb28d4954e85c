"""Runs scenarios on simulated members in virtual time. The same seed gives the same history."""

import traceback
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from math import inf
from typing import Final, TypeVar

from msgspec.structs import replace

from moot.gossip.errors import GossipError
from moot.gossip.faults.model import LinkFault
from moot.lab.model.backend import ProcessState
from moot.lab.model.goals import Goal
from moot.lab.model.history import History
from moot.lab.model.history.records import SAMPLE_INTERVAL, Ended
from moot.lab.model.interpreter import Outcome
from moot.lab.model.operations import Operation
from moot.lab.model.scenario import Scenario
from moot.lab.model.symptoms import Obstacle
from moot.lab.runs.results import Crash, Result, Trial, judge
from moot.lab.runs.runner import POLL_INTERVAL, TIME_DIGITS, ScenarioRunner
from moot.lab.runs.simulated.simulator import Simulator

T = TypeVar("T")
ENGINE_BUGS: Final = (AssertionError, ArithmeticError, AttributeError, LookupError, TypeError, ValueError)


def run(scenario: Scenario, seed: int = 0, *, wire: bool = False, baseline: LinkFault | None = None) -> Result:
    """Simulate a scenario and judge the run. `Simulator` describes `wire` and `baseline`."""
    return Simulation(scenario, seed, wire=wire, baseline=baseline).play()


def run_trial(trial: Trial, baseline: LinkFault | None = None) -> Result:
    """Like `run`, but catch exceptions from the engine and report them in the Result."""
    try:
        return run(trial.scenario, trial.seed, baseline=baseline)
    except GossipError as error:
        return Result(trial.scenario, History(seed=trial.seed), error=str(error))
    except ENGINE_BUGS as error:
        function = traceback.extract_tb(error.__traceback__)[-1].name
        crash = Crash(f"{type(error).__name__} in {function}", str(error))
        text = f"{crash}\n{traceback.format_exc()}"
        return Result(trial.scenario, History(seed=trial.seed), error=text, crash=crash)


class Simulation:
    """Drives a simulated cluster for a ScenarioRunner."""

    def __init__(
        self, scenario: Scenario, seed: int = 0, *, wire: bool = False, baseline: LinkFault | None = None
    ) -> None:
        self.scenario = scenario
        self.seed = seed
        self.history = History(scenario.cluster.names, scenario.name, seed, "simulator")
        self._simulator = Simulator(scenario.cluster, seed, self.history.add, wire=wire, baseline=baseline)
        self._scheduler = self._simulator.scheduler
        self.cluster = self._simulator.cluster
        self.interpreter = self._simulator.interpreter
        self._next_sample = 0.0

    def play(self, *, trusted: bool = True) -> Result:
        """Start the members, play the scenario, and go on until no checker needs more time.

        Unless the scenario is `trusted`, its own checkers are not imported.
        """
        runner = ScenarioRunner(self.scenario, self.seed, self)
        self.boot()
        runner.await_ready()
        runner.play()
        played_until = self.now
        while True:
            history = replace(self.history_so_far(), records=[*self.history.records, Ended(self.now)])
            verdicts = judge(self.scenario, history, trusted=trusted)
            needed = max((verdict.decided_at or 0.0 for _, verdict in verdicts), default=0.0)
            overtime = self.now - played_until
            if needed < self.now or overtime >= self.scenario.timeout:
                self.end()
                return Result(self.scenario, history, verdicts)
            # double the overtime at each step, because judging a large run takes long
            self.pass_time(round(min(self.now + max(1.0, overtime), needed + POLL_INTERVAL), TIME_DIGITS))

    def boot(self) -> None:
        """Start all members. Raises GossipError."""
        self._complete(self.interpreter.start_cluster)

    def end(self) -> None:
        """Stop all tasks, and check the members' invariants."""
        self._scheduler.close()
        self._simulator.check_invariants()

    def history_so_far(self) -> History:
        """The history, with the current members, metrics and keys."""
        self._simulator.sample()
        self.history.names = self.interpreter.roster.members
        return self.history

    def run(self, operation: Operation) -> Outcome:
        """Let time pass until an operation has finished. Raises GossipError."""
        return self._complete(partial(self.interpreter.run, operation))

    def state(self, name: str) -> ProcessState:
        return self._simulator.state(name)

    # the Driver protocol

    @property
    def now(self) -> float:
        return self.cluster.now

    @property
    def names(self) -> Sequence[str]:
        return self.interpreter.roster.members

    @property
    def busy(self) -> bool:
        return self.interpreter.is_busy

    def is_reached(self, goal: Goal) -> bool:
        return self.interpreter.state().is_reached(goal)

    def obstacles(self, goal: Goal) -> Sequence[Obstacle]:
        return self.interpreter.state().obstacles(goal)

    def pass_time(self, until: float) -> None:
        while True:
            next_poll = self.now + POLL_INTERVAL if self._scheduler.has_tasks else inf
            self.cluster.run_for(max(0.0, min(until, self._next_sample, next_poll) - self.now))
            self._scheduler.run_ready()
            if self.now >= self._next_sample:
                self._simulator.sample()
                self._next_sample = self.now + SAMPLE_INTERVAL
            if self.now >= until:
                return

    def do(self, operation: Operation, *, lenient: bool = False) -> Sequence[str]:
        self._complete(partial(self.interpreter.begin, operation, lenient=lenient))
        return ()

    def _complete(self, task: Callable[[], Awaitable[T]]) -> T:
        """Let time pass until a task has finished, and return its result. Raises the task's GossipError."""
        outcomes: list[T | GossipError] = []

        async def run_task() -> None:
            try:
                outcomes.append(await task())
            except GossipError as error:
                outcomes.append(error)

        self._scheduler.spawn(run_task)
        self._scheduler.run_ready()
        while not outcomes:
            self.pass_time(self.now + POLL_INTERVAL)
        if isinstance(outcomes[0], GossipError):
            raise outcomes[0]
        return outcomes[0]
