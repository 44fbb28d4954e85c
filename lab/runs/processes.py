"""Runs scenarios on real agents. Each run starts its own cluster, and shuts it down at the end."""

import shutil
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Final

from moot.gossip.errors import GossipError
from moot.lab.cluster.client import Cluster
from moot.lab.model.errors import ClusterError
from moot.lab.model.goals import Goal
from moot.lab.model.history import History
from moot.lab.model.history.records import Ended
from moot.lab.model.operations import Operation
from moot.lab.model.scenario import Scenario
from moot.lab.runs.library import run_names
from moot.lab.runs.results import Result, Trial, judge
from moot.lab.runs.runner import ScenarioRunner

DRAIN_TIME: Final = 0.5
"""How long to wait for the agents' final records, in seconds."""


def _copy_logs(cluster: Cluster, folder: Path) -> dict[str, Path]:
    folder.mkdir(parents=True, exist_ok=True)
    logs = sorted(Path(cluster.status().directory).glob("*.log"))
    return {log.stem: Path(shutil.copy(log, folder)) for log in logs if log.stat().st_size}


class ProcessDriver:
    """Drives a real cluster for a ScenarioRunner. Setting the `stop` event aborts the run."""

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
        """Seconds since the cluster started, on the clock that its records use."""
        return time.monotonic() - self._began

    @property
    def names(self) -> Sequence[str]:
        return [agent.name for agent in self._cluster.status().members]

    @property
    def busy(self) -> bool:
        return self._cluster.status().busy

    def pass_time(self, until: float) -> None:
        """Sleep until the given time. Raises ClusterError if the run times out or is aborted."""
        if self._stop.wait(max(0.0, min(until - self.now, self._deadline - time.monotonic()))):
            raise ClusterError("the run was stopped")
        if time.monotonic() >= self._deadline:
            raise ClusterError("the run took longer than --timeout")

    def do(self, operation: Operation) -> None:
        self._cluster.begin(operation)

    def is_reached(self, goal: Goal) -> bool:
        return self._cluster.wait(goal, 0.0) is not None

    def run(self, scenario: Scenario, progress: Callable[[str], None]) -> None:
        """Start the agents, run a scenario, and add the agents' records to the history. Raises GossipError."""
        progress(f"starting {scenario.cluster.size} agents; `moot ui --name {self._cluster.name}` shows them")
        self._cluster.start_agents()
        runner = ScenarioRunner(scenario, self.history.seed, self, progress)
        if not runner.await_ready():
            raise ClusterError(f"the agents of {scenario.name} did not find each other")
        runner.play()
        end = self.now
        time.sleep(DRAIN_TIME)
        observed = self._cluster.history()
        records = [record for record in (*self.history.records, *observed.records, Ended(end)) if record.at <= end]
        self.history.records = sorted(records, key=lambda record: record.at)
        self.history.names = observed.names
        self.history.began = observed.began


def run_on_agents(
    trials: Sequence[Trial],
    jobs: int,
    progress: Callable[[str], None],
    *,
    keep: bool = False,
    logs: Path | None = None,
    timeout: float = 600.0,
) -> Iterator[Result]:
    """Run trials on real agents, with up to `jobs` running in parallel. `progress` receives a line for each step.

    If `keep` is true, the clusters are left running. The agents' logs are copied to one folder per run below `logs`.
    A run fails after `timeout` seconds.
    """
    stop = threading.Event()

    def run(trial: Trial, name: str) -> Result:
        scenario, seed = trial
        history = History(scenario.cluster.names, scenario.name, seed, "processes")
        prefix = f"{scenario.name} (seed {seed}): " if len(trials) > 1 else ""
        try:
            with Cluster.start(scenario.cluster, "lab", numbered=True, measure_http=True) as cluster:
                driver = ProcessDriver(cluster, history, timeout, stop)
                driver.run(scenario, lambda line: progress(f"{prefix}{driver.now:6.1f}s  {line}"))
                copied = _copy_logs(cluster, logs / name) if logs else {}
                if keep:
                    cluster.detach()
                    progress(f"the cluster keeps running; `moot cluster down --name {cluster.name}` ends it")
            return Result(scenario, history, judge(scenario, history), logs=copied)
        except GossipError as error:
            return Result(scenario, history, error=str(error))

    names = run_names((scenario.name, "processes", seed) for scenario, seed in trials)
    with ThreadPoolExecutor(jobs) as threads:
        try:
            yield from threads.map(run, trials, names)
        finally:
            stop.set()
