"""Runs the steps of a scenario through a driver, which controls simulated members or real processes."""

import heapq
from collections.abc import Callable, Sequence
from contextlib import suppress
from itertools import count
from math import inf
from typing import Final, Protocol

from msgspec.structs import replace

from moot.gossip.durations import format_duration
from moot.gossip.errors import ConfigError, GossipError
from moot.lab.model.errors import Refused, Unsupported
from moot.lab.model.goals import Goal, HasStatus, format_goal
from moot.lab.model.history import History
from moot.lab.model.history.records import Command, Waited
from moot.lab.model.operations import Operation, Resume, Start, inverse
from moot.lab.model.operations.keys import without_key
from moot.lab.model.operations.syntax import format_operation
from moot.lab.model.scenario import Scenario, Step, Wait
from moot.lab.model.selectors import select, select_with_external
from moot.lab.model.symptoms import Obstacle
from moot.lab.runs.variations import expand_random_steps

POLL_INTERVAL: Final = 0.1
"""Seconds between checks of a goal."""
TIME_DIGITS: Final = 6
"""Times are rounded to this many decimal places, so that a sum of delays does not depend on their order."""


class Driver(Protocol):
    """Controls the members during a run. Times are seconds since the run began."""

    history: History

    @property
    def now(self) -> float: ...

    @property
    def names(self) -> Sequence[str]:
        """The members that selectors refer to, in order."""

    @property
    def busy(self) -> bool:
        """Whether any operation is still in progress."""

    def pass_time(self, until: float) -> None:
        """Wait until the given time."""

    def do(self, operation: Operation, *, lenient: bool = False) -> Sequence[str]:
        """Begin an operation, and return any warnings. Raises Refused or another GossipError.

        With `lenient`, a failure is recorded as excused.
        """

    def is_reached(self, goal: Goal) -> bool:
        """Whether the goal holds in the view of every running member."""

    def obstacles(self, goal: Goal) -> Sequence[Obstacle]:
        """Why the goal is not reached."""


class ScenarioRunner:
    """Runs a scenario once. `progress` receives a line of text for each action."""

    def __init__(
        self, scenario: Scenario, seed: int, driver: Driver, progress: Callable[[str], None] = lambda text: None
    ) -> None:
        self._scenario = scenario
        self._seed = seed
        self._driver = driver
        self._progress = progress
        self._undo_queue: list[tuple[float, int, Operation, bool]] = []
        """A heap of (due time, sequence number, operation, lenient) for the operations that undo timed faults."""
        self._order = count()
        self.omitted: list[str] = []
        """The operations of optional steps that were not supported, each with the reason."""

    def await_ready(self) -> bool:
        """Wait until each initial pool has formed. Returns False on timeout."""
        return self._wait(self._scenario.cluster.formed, self._scenario.start_within, is_startup=True)

    def play(self) -> None:
        """Run all steps, and wait for their operations to finish."""
        driver = self._driver
        began = last = driver.now
        for step in expand_random_steps(self._scenario, self._seed, driver.names).steps:
            due = last + step.after if step.at is None else max(last, began + step.at)
            self._advance(due)
            if isinstance(step, Wait):
                self._wait(step.until, step.within)
            elif isinstance(step, Step):
                self._run_step(step, due)
            last = driver.now
        if self._scenario.settle:
            self._progress(f"observing for {format_duration(self._scenario.settle)}")
        self._advance(driver.now + self._scenario.settle)
        while self._undo_queue or driver.busy:
            self._advance(max(driver.now + POLL_INTERVAL, self._undo_queue[0][0] if self._undo_queue else 0.0))

    def _run_step(self, step: Step, due: float) -> None:
        for operation in step.do:
            undo = inverse(operation)
            has_begun = self._do(operation, lenient=step.lenient, optional=step.optional)
            if has_begun and step.lasts is not None and undo is not None:
                # count from `due`, not from now, because a late undo could cancel the next fault of the same kind
                end = round(due + step.lasts, TIME_DIGITS)
                heapq.heappush(self._undo_queue, (end, next(self._order), undo, step.lenient))

    def _wait(self, goal: Goal, within: float, *, is_startup: bool = False) -> bool:
        driver = self._driver
        text = "ready" if is_startup else format_goal(goal)
        if isinstance(goal, HasStatus):
            goal = replace(goal, members=select_with_external(goal.members, driver.names))
        began = driver.now
        deadline = round(began + within, TIME_DIGITS)  # rounded so that the simulated clock can reach it exactly
        self._progress(f"waiting until {text}, {format_duration(within)} at most")
        while not (reached := driver.is_reached(goal)) and driver.now < deadline:
            self._advance(min(driver.now + POLL_INTERVAL, deadline))
        obstacles = () if reached else tuple(driver.obstacles(goal))
        driver.history.add(Waited(driver.now, goal, driver.now - began, reached, is_startup, obstacles))
        self._progress(f"{'' if reached else 'not '}{text} after {format_duration(round(driver.now - began, 1))}")
        return reached

    def _do(self, operation: Operation, *, lenient: bool, optional: bool = False, is_undo: bool = False) -> bool:
        """Begin an operation, and return whether it may have had an effect.

        A refusal is recorded, unless the step is lenient, or there is nothing left to undo.
        """
        text = format_operation(without_key(operation))
        self._progress(text)
        try:
            for warning in self._driver.do(operation, lenient=lenient):
                self._progress(f"warning: {warning}")
        except Refused as error:
            self._progress(f"{text}: {error}")
            if optional and isinstance(error, Unsupported):
                self.omitted.append(f"{text}: {error}")
            elif not lenient and not is_undo:
                self._driver.history.add(Command(self._driver.now, without_key(operation), error=str(error)))
            return False
        except GossipError as error:  # the interpreter has recorded this
            self._progress(f"{text}: {error}")
        return True

    def _undo(self, undo: Operation, *, lenient: bool) -> None:
        """Undo a fault. If that is refused, retry member by member, because some may have started or exited since."""
        if self._do(undo, lenient=lenient, is_undo=True) or not isinstance(undo, Start | Resume):
            return
        with suppress(ConfigError):  # the selector names clients
            names = select(undo.members, self._driver.names)
            if len(names) > 1:
                for name in names:
                    self._do(replace(undo, members=(name,)), lenient=lenient, is_undo=True)

    def _advance(self, until: float) -> None:
        """Let time pass, and end the faults that expire meanwhile."""
        until = round(until, TIME_DIGITS)
        while True:
            while self._undo_queue and self._undo_queue[0][0] <= self._driver.now:
                _, _, undo, lenient = heapq.heappop(self._undo_queue)
                self._undo(undo, lenient=lenient)
            if self._driver.now >= until:
                return
            self._driver.pass_time(min(until, self._undo_queue[0][0] if self._undo_queue else inf))
