"""The methods that all test clusters share, whether their agents are real or simulated."""

import threading
import warnings
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Final, ParamSpec, Self, TypeAlias, overload

from msgspec.structs import replace

from moot.gossip.errors import ConfigError
from moot.lab.checks.checker import Checker
from moot.lab.checks.own import OwnChecker
from moot.lab.checks.timeline import Timeline
from moot.lab.checks.verdicts import Verdict
from moot.lab.cluster.model import OperationResult
from moot.lab.model import operations as op
from moot.lab.model.backend import ProcessState
from moot.lab.model.errors import ClusterError
from moot.lab.model.goals import Goal, parse_goal
from moot.lab.model.history import History
from moot.lab.model.history.records import Ended, Waited
from moot.lab.model.operations import Operation
from moot.lab.model.operations.faults import ActiveFaults, steps_to_end
from moot.lab.model.operations.syntax import format_operation, parse_operation
from moot.lab.model.spec import ClusterSpec
from moot.lab.model.spec_file import locate_recipe
from moot.lab.model.symptoms import Obstacle
from moot.lab.model.views import Views
from moot.lab.model.waiting import describe_views

P = ParamSpec("P")
Condition: TypeAlias = str | Callable[[Views], bool]
"""A goal such as `agreed`, `3 failed` or `groups 2`, or a predicate on the agents' views."""
WITHIN: Final = 60.0
"""The default time limit of `until` in seconds, as in a scenario."""
POLL_INTERVAL: Final = 0.05
JUDGE_INTERVAL: Final = 1.0
"""Seconds between attempts to judge a history that is too short for a checker."""
JUDGE_TIMEOUT: Final = 600.0
"""How long a checker may stay undecided, in seconds."""


class NotReached(AssertionError):
    """The agents did not reach a goal in time. The message names the obstacles, and shows the views and faults."""


class CheckFailed(AssertionError):
    """A checker's `verdict` is not `holds`. The message shows its summary and its evidence."""

    def __init__(self, message: str, verdict: Verdict) -> None:
        super().__init__(message)
        self.verdict = verdict


@dataclass(eq=False)
class _Injection:
    """The changes that the operation of a `fault` block has made."""

    undo: Operation
    faults: list[op.Fault]
    replaced: list[op.Fault]
    """The earlier faults on the same links or members."""
    processes: Mapping[str, ProcessState]
    """The new states of the processes that it has paused or ended."""


class BaseCluster(ABC):
    """The interface of `BlockingCluster` and `SimulatedCluster`. Annotate a test with it to run the test on both.

    Members are named `moot-1`, `moot-2` and so on. Entering the cluster starts them, and waits until they agree; it
    raises GossipError if that fails. All times are in seconds, which are virtual in a simulated cluster.
    """

    def __init__(self, spec: ClusterSpec, timeout: float | None) -> None:
        for warning in spec.warnings():
            warnings.warn(warning, stacklevel=3)
        self._spec = spec
        self._timeout = spec.start_timeout if timeout is None else timeout
        self._waits: list[Waited] = []
        self._injections: list[_Injection] = []
        self._injecting = threading.Lock()
        """Keeps the changes of concurrent `fault` blocks apart."""

    def __enter__(self) -> Self:
        self._waits.clear()
        try:
            self._start()
            began = self.now
            has_formed = self._await_formed(max(0.0, self._timeout - began))
            if not has_formed and (obstacles := self._obstacles(self._spec.formed)):
                raise ClusterError(self._report(f"the agents do not agree after {self._timeout:g} s", obstacles))
            self._waits.append(Waited(self.now, self._spec.formed, self.now - began, reached=True, is_startup=True))
        except BaseException:  # leave no agents behind, even on Ctrl-C
            self._end()
            raise
        return self

    def __exit__(self, *_: object) -> None:
        self._end()

    @property
    @abstractmethod
    def now(self) -> float:
        """Seconds since the cluster started, on the clock of its history."""

    @abstractmethod
    def sleep(self, seconds: float) -> None:
        """Let the cluster run for this long."""

    @abstractmethod
    def views(self) -> Views:
        """The status of each member as each running agent sees it: `views()[observer][member]`."""

    def do(self, operation: str) -> OperationResult:
        """Run a `moot chaos` operation such as `kill 3`, and return once it has taken effect.

        The result's `problem` reports a force-leave or a prune that the member has refuted.
        Raises ConfigError if the text is not an operation, and ClusterError if the operation is refused or fails.
        """
        return self._run(locate_recipe(parse_operation(operation)))

    @contextmanager
    def fault(self, operation: str) -> Iterator[OperationResult]:
        """Like `do`, but undo the operation at the end of the `with` block, even if the block raises an exception.

        Other faults stay active, and a fault that this one has replaced returns. `kill` and `leave` are undone by
        `start`. Raises ConfigError, and changes nothing, if the operation has no undo, as with `force-leave`.
        """
        result, injection = self._inject(operation)
        try:
            yield result
        finally:
            self._undo(injection)

    def until(self, condition: Condition, within: float = WITHIN) -> float:
        """Wait until the views meet a condition, and return the elapsed seconds. Raises NotReached."""
        __tracebackhide__ = True  # point pytest's traceback at the test
        began = self.now
        if isinstance(condition, str):
            goal = parse_goal(condition)
            obstacles = () if self._await(goal, within) else tuple(self._obstacles(goal))
            self._waits.append(Waited(self.now, goal, self.now - began, not obstacles, obstacles=obstacles))
            if obstacles:
                raise NotReached(self._report(f"timed out after {within:g} s waiting for `{condition}`", obstacles))
        else:
            while not condition(self.views()):
                if self.now - began >= within:
                    raise NotReached(self._report(f"timed out after {within:g} s waiting for the condition", ()))
                self.sleep(POLL_INTERVAL)
        return self.now - began

    def history(self) -> History:
        """Everything that has happened so far. Its `dump` method yields the lines of a file for `moot lab judge`."""
        history = self._history()
        records = sorted([*history.records, *self._waits], key=lambda record: record.at)
        return replace(history, records=[*records, Ended(self.now)])

    @overload
    def check(self, checker: Checker, /) -> Verdict: ...
    @overload
    def check(self, checker: OwnChecker[P], /, *args: P.args, **kwargs: P.kwargs) -> Verdict: ...
    def check(self, checker: Checker | OwnChecker[...], /, *args: object, **kwargs: object) -> Verdict:
        """Judge the history with a built-in checker such as `Convergence(within=30)`, or with your own checker.

        The other arguments go to your own checker. If it is too early for a verdict, the cluster keeps running until
        there is one. Raises CheckFailed unless the verdict is `holds`, so `unknown` and `not applicable` fail too.
        """
        __tracebackhide__ = True
        name, judge = _prepare(checker, args, kwargs)
        deadline = self.now + JUDGE_TIMEOUT
        while True:
            end = self.now
            verdict = judge(self.history())
            if verdict.decided_at is None or verdict.decided_at < end or end >= deadline:
                break
            self.sleep(JUDGE_INTERVAL)
        if verdict:
            return verdict
        lines = [f"at {piece.at:.1f} s: {piece.text}" for piece in verdict.evidence]
        if verdict.evidence_count > len(lines):
            lines.append(f"and {verdict.evidence_count - len(lines)} more")
        headline = f"{name}: {verdict.outcome}: {verdict.summary}"
        raise CheckFailed("\n  ".join([headline, *lines, *self._notes()]), verdict)

    def _inject(self, text: str) -> tuple[OperationResult, _Injection]:
        operation = parse_operation(text)
        undo = op.inverse(operation)
        if undo is None:
            raise ConfigError(f"`{text}` cannot be undone; use `do` for it")
        with self._injecting:
            faults_before = self._faults()
            processes_before = self._processes()
            result = self._run(operation)
            faults = self._faults()
            processes = self._processes()
            injection = _Injection(
                undo,
                faults=[fault for fault in faults if fault not in faults_before and fault.verb == operation.verb],
                replaced=[fault for fault in faults_before if fault not in faults],
                processes={
                    name: processes[name] for name in result.agents if processes[name] != processes_before[name]
                },
            )
            self._injections.append(injection)
        return result, injection

    def _undo(self, injection: _Injection) -> None:
        with self._injecting:
            self._injections.remove(injection)
            for other in self._injections:  # a later block that is still open must not bring these faults back
                if ended := [fault for fault in other.replaced if fault in injection.faults]:
                    other.replaced = [fault for fault in other.replaced if fault not in ended] + injection.replaced
            for step in steps_to_end(self._faults(), injection.faults, injection.replaced):
                self._run(step)
            processes = self._processes()
            unchanged = tuple(name for name, state in injection.processes.items() if processes[name] is state)
            if unchanged:
                self._run(replace(injection.undo, members=unchanged))

    def _report(self, headline: str, obstacles: Sequence[Obstacle]) -> str:
        paused = [op.Pause((name,)) for name, state in self._processes().items() if state is ProcessState.PAUSED]
        faults = "; ".join(format_operation(fault) for fault in (*self._faults(), *paused))
        views = describe_views(self.views())
        return "\n  ".join([headline, *map(str, obstacles), *views, f"faults: {faults or 'none'}", *self._notes()])

    # what each kind of cluster supplies

    @abstractmethod
    def _start(self) -> None:
        """Start the agents, and wait until all are running."""

    @abstractmethod
    def _end(self) -> None:
        """End all agents, also if `_start` has failed."""

    @abstractmethod
    def _await_formed(self, within: float) -> bool:
        """Wait until the initial pools have formed. Returns False after `within` seconds."""

    @abstractmethod
    def _await(self, goal: Goal, within: float) -> bool:
        """Wait until a goal is reached. Returns False after `within` seconds."""

    @abstractmethod
    def _obstacles(self, goal: Goal) -> Sequence[Obstacle]: ...

    @abstractmethod
    def _run(self, operation: Operation) -> OperationResult: ...

    @abstractmethod
    def _faults(self) -> ActiveFaults: ...

    @abstractmethod
    def _processes(self) -> Mapping[str, ProcessState]: ...

    @abstractmethod
    def _history(self) -> History:
        """The records of the agents and operations."""

    @abstractmethod
    def _notes(self) -> list[str]:
        """Further lines for the message of a failed assertion."""


def _prepare(
    checker: object, args: Sequence[object], kwargs: Mapping[str, object]
) -> tuple[str, Callable[[History], Verdict]]:
    """A checker's name, and a function that applies it. Raises TypeError."""
    if isinstance(checker, OwnChecker):
        return checker.function.__name__, lambda history: checker(history, *args, **kwargs)
    if not isinstance(checker, Checker) or args or kwargs:
        raise TypeError(
            "check takes a built-in checker with its bounds, as in check(Convergence(within=30)), "
            "or a function with the decorator @checker"
        )
    return checker.check_name(), lambda history: checker.verdict(Timeline(history))
