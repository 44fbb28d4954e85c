"""Runs scenarios on real agents. Each run starts its own cluster, and shuts it down at the end."""

import shutil
import threading
import time
from collections import deque
from collections.abc import Callable, Generator, Sequence
from concurrent.futures import Future, ThreadPoolExecutor, wait
from contextlib import suppress
from math import ceil
from pathlib import Path
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from moot.gossip.durations import format_duration
from moot.gossip.errors import ConfigError, GossipError
from moot.lab.cluster.client import Cluster
from moot.lab.cluster.directory import Purpose
from moot.lab.model.errors import ClusterError, Unsupported
from moot.lab.model.goals import Goal
from moot.lab.model.history import History
from moot.lab.model.history.records import Ended, Life, Overload, Waited
from moot.lab.model.operations import Operation, Request
from moot.lab.model.operations.syntax import format_operation
from moot.lab.model.scenario import Scenario
from moot.lab.model.symptoms import Obstacle
from moot.lab.runs.library import run_names
from moot.lab.runs.results import Result, Trial, judge, not_started, result_of
from moot.lab.runs.runner import ScenarioRunner
from moot.lab.runs.variations import expand_random_steps

DRAIN_TIME: Final = 0.5
"""How long to wait for the agents' final records, in seconds."""
JUDGE_INTERVAL: Final = 1.5
"""Seconds between attempts to judge a run that continues for an undecided checker."""
REQUEST_INTERVAL: Final = 0.25
"""Seconds between the checks for failed requests, while requests are in progress."""
STOP_INTERVAL: Final = 0.25
"""Seconds between the checks of the `stop` event, while the agents start."""
INTERRUPTED: Final = "the run was interrupted"


def _copy_logs(cluster: Cluster, folder: Path) -> dict[str, Path]:
    folder.mkdir(parents=True, exist_ok=True)
    logs = sorted(Path(cluster.status().directory).glob("*.log"))
    return {log.stem: Path(shutil.copy(log, folder)) for log in logs if log.stat().st_size}


def _capture_path(report: Path, name: str) -> Path:
    try:
        report.mkdir(parents=True, exist_ok=True)
    except OSError as error:
        raise ConfigError(f"cannot write the report: {error.filename}: {error.strerror}") from None
    return report.absolute() / f"{name}.pcap"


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
        self._progress: Callable[[str], None] = lambda text: None
        self._has_open_requests = False
        self._announced_until = 0.0
        self._has_formed = False
        self.omitted: Sequence[str] = ()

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
        while True:
            self._announce_failed_requests()
            seconds = min(until - self.now, self._deadline - time.monotonic())
            if self._has_open_requests:
                seconds = min(seconds, REQUEST_INTERVAL)
            if self._stop.wait(max(0.0, seconds)):
                raise ClusterError(INTERRUPTED)
            if time.monotonic() >= self._deadline:
                raise ClusterError("the run took longer than --timeout")
            if self.now >= until:
                return

    def do(self, operation: Operation, *, lenient: bool = False) -> Sequence[str]:
        self._has_open_requests |= isinstance(operation, Request)
        return self._cluster.begin(operation, lenient=lenient)

    def _announce_failed_requests(self) -> None:
        """Requests finish in the background, so `do` cannot raise their errors."""
        if not self._has_open_requests:
            return
        self._has_open_requests = self.busy
        finished = [command for command in self._cluster.commands() if command.at > self._announced_until]
        for command in finished:
            self._announced_until = max(self._announced_until, command.at)
            if command.error and isinstance(command.operation, Request):
                self._progress(f"{format_operation(command.operation)} failed: {command.error}")

    def is_reached(self, goal: Goal) -> bool:
        return self._cluster.wait(goal, 0.0) is not None

    def obstacles(self, goal: Goal) -> Sequence[Obstacle]:
        return self._cluster.obstacles(goal)

    def run(self, scenario: Scenario, progress: Callable[[str], None]) -> None:
        """Start the agents, run a scenario, and replace `history` with the complete one. Raises GossipError."""
        self._progress = progress
        expanded = expand_random_steps(scenario, self.history.seed)
        self._cluster.check_scenario(expanded)
        progress(f"starting {scenario.cluster.size} agents; `moot ui --name {self._cluster.name}` shows them")
        self._start_agents(scenario.start_within)
        runner = ScenarioRunner(scenario, self.history.seed, self, progress)
        self.omitted = runner.omitted
        has_views = bool(self._cluster.status().views)
        if has_views and not runner.await_ready():
            obstacles = "; ".join(map(str, self.history.of(Waited)[-1].obstacles))
            raise ClusterError(f"the agents of {scenario.name} did not find each other: {obstacles}")
        self._cluster.check_scenario(expanded)  # the members' transports are known now
        self._has_formed = True
        runner.play()
        self._announce_failed_requests()
        self.history = self._observe_until_decided(scenario, progress)

    def abort(self, reason: str) -> None:
        """After `run` has failed, replace `history` with the records so far, if the cluster still provides them."""
        with suppress(ClusterError):
            unobservable = tuple(self._cluster.status().unobservable) if self._has_formed else ()
            history = self._history_so_far(reason, unobservable)
            if history.of(Life):
                self.history = history

    def _start_agents(self, within: float) -> None:
        thread = ThreadPoolExecutor(1)
        started = thread.submit(self._cluster.start_agents, within)
        thread.shutdown(wait=False)  # after an interruption, the call returns when the cluster ends
        while not wait([started], STOP_INTERVAL).done:
            if self._stop.is_set():
                raise ClusterError(INTERRUPTED)
        started.result()

    def _observe_until_decided(self, scenario: Scenario, progress: Callable[[str], None]) -> History:
        """Return the history once no checker needs more time, or shortly before the run would time out."""
        announced: set[str] = set()
        while True:
            history = self._history_so_far()
            for name, reason in self._cluster.status().unobservable.items():
                raise ClusterError(f"{name} cannot be observed: {reason}")
            end = history.records[-1].at
            waiting = {
                expect.name: verdict.decided_at
                for expect, verdict in judge(scenario, history)
                if verdict.decided_at is not None and verdict.decided_at > end
            }
            if not waiting or time.monotonic() + 2 * JUDGE_INTERVAL > self._deadline:
                return history
            for name in waiting.keys() - announced:
                progress(f"observing until {name} is decided, {format_duration(ceil(waiting[name] - end))} at most")
            announced.update(waiting)
            self.pass_time(self.now + JUDGE_INTERVAL)

    def _history_so_far(self, abort_reason: str = "", unobservable: tuple[str, ...] = ()) -> History:
        """The runner's records and those of the agents, as if the run ended now."""
        end = self.now
        time.sleep(DRAIN_TIME)
        observed = self._cluster.history()
        records = [record for record in (*self.history.records, *observed.records) if record.at <= end]
        # After a stall, this process may wake up before the supervisor does.
        ongoing = [overload for overload in observed.of(Overload) if overload.began < end < overload.at]
        records += [replace(overload, at=end, seconds=end - overload.began) for overload in ongoing]
        records.append(Ended(end, abort_reason, unobservable))
        records.sort(key=lambda record: record.at)
        return replace(self.history, names=observed.names, began=observed.began, records=records)


class RunOptions(Struct, frozen=True, kw_only=True):
    """How to run trials on real agents. Raises ConfigError."""

    keep: bool = False
    """Leave the clusters running."""
    report: Path | None = None
    """The folder that receives the agents' logs."""
    capture: bool = False
    """Also save each run's packets there, as `NAME.pcap`."""
    timeout: float | None = None
    """Overrides the scenarios' own timeouts, in seconds."""

    def __post_init__(self) -> None:
        if self.capture and self.report is None:
            raise ConfigError("packets are saved in the report; add --report DIR")


def run_trial_on_agents(
    trial: Trial, name: str, options: RunOptions, progress: Callable[[str], None], stop: threading.Event
) -> Result:
    """Run one trial, whose files in the report have this name. Setting `stop` aborts it."""
    scenario, seed = trial
    report = options.report
    history = History(scenario.cluster.names, scenario.name, seed, "processes")
    logs = report / "logs" / name if report else None
    try:
        pcap = _capture_path(report, name) if report and options.capture else None
        with Cluster.start(
            scenario.cluster, "lab", Purpose.EXPERIMENT, numbered=True, measure_http=True, capture=pcap
        ) as cluster:
            driver = ProcessDriver(cluster, history, options.timeout or scenario.timeout, stop)
            try:
                driver.run(scenario, lambda line: progress(f"{driver.now:6.1f}s  {line}"))
            except Unsupported:
                raise
            except GossipError as error:
                return _aborted(scenario, cluster, driver, error, logs)
            copied = _copy_logs(cluster, logs) if logs else {}
            if options.keep:
                cluster.detach()
                progress(f"the cluster keeps running; `moot cluster down --name {cluster.name}` ends it")
        return result_of(scenario, driver.history, logs=copied, omitted=driver.omitted)
    except Unsupported as error:
        return Result(scenario, replace(history, records=[]), skip_reason=str(error))
    except GossipError as error:
        return Result(scenario, history, error=str(error))


def run_on_agents(
    trials: Sequence[Trial], jobs: int, progress: Callable[[str], None], options: RunOptions | None = None
) -> Generator[Result, None, None]:
    """Run trials on real agents, with up to `jobs` running in parallel. `progress` receives a line for each step.

    After Ctrl-C, the remaining results still follow, aborted or not started. Then KeyboardInterrupt is raised.
    """
    stop = threading.Event()

    def run(trial: Trial, name: str) -> Result:
        if stop.is_set():
            return not_started(trial, "processes")
        prefix = f"{trial.scenario.name} (seed {trial.seed}): " if len(trials) > 1 else ""
        return run_trial_on_agents(trial, name, options or RunOptions(), lambda line: progress(prefix + line), stop)

    names = run_names((scenario.name, "processes", seed) for scenario, seed in trials)
    with ThreadPoolExecutor(jobs) as threads:
        pending: deque[Future[Result]] = deque()
        try:
            pending.extend(threads.submit(run, trial, name) for trial, name in zip(trials, names, strict=True))
            while pending:
                wait([pending[0]])
                yield pending.popleft().result()
        except KeyboardInterrupt:
            stop.set()
            yield from (future.result() for future in pending)
            raise
        finally:
            stop.set()


def _aborted(
    scenario: Scenario, cluster: Cluster, driver: ProcessDriver, error: GossipError, logs: Path | None
) -> Result:
    """The result of a run that ended early, with as much of its history and logs as the cluster still provides."""
    driver.abort(str(error))
    copied = {}
    with suppress(ClusterError):
        copied = _copy_logs(cluster, logs) if logs and driver.history.records else {}
    if not driver.history.of(Ended):
        return Result(scenario, driver.history, error=str(error))
    return result_of(scenario, driver.history, logs=copied, omitted=driver.omitted)
