"""Runs scenarios on real agents. A run has a cluster of its own, which ends with it."""

import shutil
import threading
import time
import traceback
from base64 import b64encode
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import field
from functools import partial
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from moot.agent.cluster.client import Cluster
from moot.agent.cluster.model import ClusterConfig, ClusterError
from moot.agent.history import Ended, History, load
from moot.agent.lab import simulation
from moot.agent.lab.finding import BUGS
from moot.agent.lab.library import run_names
from moot.agent.lab.runner import ScenarioRunner
from moot.agent.lab.search import workers
from moot.agent.lab.simulation import Result, judge
from moot.agent.scenario import ClusterSpec, Goal, Scenario
from moot.gossip.errors import GossipError
from moot.gossip.faults.operations import Operation, key_of
from moot.gossip.record import frozen

LONG_VERBS: Final = ("leave", "join", "force-leave", "prune", "event", "query", "key")
"""Operations that run in the background while the scenario continues."""
DRAIN: Final = 0.5
"""Seconds to wait for the last records of the agents."""


@frozen
class Task:
    """A scenario to play with a seed, in the `simulator` or on `processes`. The command `replay` repeats the run."""

    scenario: Scenario
    seed: int
    driver: str = "processes"
    replay: str = ""

    def __str__(self) -> str:
        return f"{self.scenario.name} (seed {self.seed})"


@frozen
class TaskResult:
    """The result of a task, or the error that stopped it. An engine crash (`crashed`) counts as a violation.

    `logs` has the log file of each real agent.
    """

    task: Task
    result: Result | None = None
    error: str = ""
    crashed: bool = False
    logs: Mapping[str, Path] = field(default_factory=dict)

    @property
    def exit_code(self) -> int:
        """The exit code of `moot lab run`."""
        if self.result is None:
            return 1 if self.crashed else 2
        return self.result.exit_code


def config_of(spec: ClusterSpec) -> ClusterConfig:
    """Convert a scenario's cluster to a ClusterConfig. Raises ConfigError if it can only be simulated."""
    return ClusterConfig(
        size=spec.size,
        serf=spec.serf,
        name="lab",
        numbered=True,
        prefix="moot",
        profile=spec.profile,
        pool=spec.pool,
        keys=[b64encode(key_of(word)).decode() for word in spec.keys],
        engine=dict(spec.settings or {}),
        latency=spec.latency,
        islands=spec.groups[: len(spec.islands)],
        labels=spec.member_labels,
        timing={},  # use the profile's timing, as the simulator does
        restart_with="snapshot" if spec.snapshots else "peers",
        measure_http=True,
    )


def _play(
    task: Task, progress: Callable[[str], None], keep: bool, logs: Path | None, timeout: float, stop: threading.Event
) -> TaskResult:
    """Play a task on a new cluster, and judge it. Raises GossipError."""
    scenario, seed = task.scenario, task.seed
    with Cluster.start(config_of(scenario.cluster)) as cluster:
        driver = ProcessDriver(cluster, History(scenario.cluster.names, scenario.name, seed), timeout, stop)
        progress(f"starting {scenario.cluster.size} agents; `moot ui --name {cluster.name}` shows them")
        cluster.start_agents()
        runner = ScenarioRunner(scenario, seed, driver, lambda line: progress(f"{driver.now:6.1f}s  {line}"))
        if not runner.await_ready():
            raise ClusterError(f"the agents of {scenario.name} did not find each other")
        runner.play()
        history = driver.whole_history()
        copied = _copy_logs(cluster, logs) if logs is not None else {}
        if keep:
            cluster.detach()
            progress(f"the cluster keeps running; `moot cluster down --name {cluster.name}` ends it")
    return TaskResult(task, Result(scenario, history, judge(scenario, history)), logs=copied)


def _copy_logs(cluster: Cluster, folder: Path) -> dict[str, Path]:
    folder.mkdir(parents=True, exist_ok=True)
    logs = sorted(Path(cluster.status().directory).glob("*.log"))
    return {log.stem: Path(shutil.copy(log, folder)) for log in logs if log.stat().st_size}


class ProcessDriver:
    """Drives a real cluster for a ScenarioRunner. `history` contains only the runner's own records."""

    def __init__(
        self,
        cluster: Cluster,
        history: History,
        timeout: float = float("inf"),
        stop: threading.Event | None = None,
    ) -> None:
        self.history = history
        self._cluster = cluster
        self._began = time.monotonic() - cluster.status().age
        self._deadline = time.monotonic() + timeout
        self._stop = stop or threading.Event()

    @property
    def now(self) -> float:
        """Seconds since the cluster began, as in its own records."""
        return time.monotonic() - self._began

    @property
    def names(self) -> Sequence[str]:
        return [agent.name for agent in self._cluster.status().members]

    @property
    def busy(self) -> bool:
        return self._cluster.status().busy

    def pass_time(self, until: float) -> None:
        """Raises ClusterError when the run takes too long, or is stopped."""
        if self._stop.wait(max(0.0, min(until - self.now, self._deadline - time.monotonic()))):
            raise ClusterError("the run was stopped")
        if time.monotonic() >= self._deadline:
            raise ClusterError("the run took longer than --timeout")

    def do(self, operation: Operation) -> None:
        if operation.verb in LONG_VERBS:
            self._cluster.begin(operation)
        else:
            self._cluster.do(operation)

    def is_reached(self, goal: Goal) -> bool:
        return self._cluster.wait(goal, 0.0) is not None

    def whole_history(self) -> History:
        """The runner's and the agents' records so far, in chronological order."""
        end = self.now
        time.sleep(DRAIN)
        observed = load(self._cluster.history().splitlines())
        records = [record for record in (*self.history.records, *observed.records, Ended(end)) if record.at <= end]
        records.sort(key=lambda record: record.at)
        return replace(self.history, source="processes", began=observed.began, records=records)


def simulate(tasks: Sequence[Task], jobs: int) -> Iterator[TaskResult]:
    """Play tasks in the simulator, with `jobs` processes."""
    with workers(min(jobs, len(tasks))) as executor:
        yield from executor.map(_simulate, tasks)


def _simulate(task: Task) -> TaskResult:
    try:
        return TaskResult(task, simulation.run(task.scenario, task.seed))
    except BUGS:
        return TaskResult(task, error=traceback.format_exc(), crashed=True)


def run_on_agents(
    tasks: Sequence[Task],
    jobs: int,
    progress: Callable[[Task, str], None],
    *,
    keep: bool = False,
    logs: Path | None = None,
    timeout: float = 600.0,
) -> Iterator[TaskResult]:
    """Play tasks on real agents, `jobs` at a time. `progress` receives a line for each step.

    With `keep` their clusters keep running. `logs` gets a folder for each run, named like its page in a report.
    A run fails after `timeout` seconds.
    """
    stop = threading.Event()
    names = run_names((task.scenario.name, task.driver, task.seed) for task in tasks)

    def play(task: Task, name: str) -> TaskResult:
        try:
            return _play(task, partial(progress, task), keep, logs and logs / name, timeout, stop)
        except GossipError as error:
            return TaskResult(task, error=str(error))

    with ThreadPoolExecutor(jobs) as threads:
        try:
            yield from threads.map(play, tasks, names)
        finally:
            stop.set()
