"""Runs scenarios on real agents on Dask workers. Each run has its whole cluster on one worker's machine."""

import importlib
import socket
import tempfile
import threading
from collections.abc import Generator, Iterator, Sequence
from concurrent.futures import Executor
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import Any, Final, NamedTuple

from msgspec.structs import replace

from moot.common.errors import ConfigError
from moot.gossip.net.disk.files import replace_file
from moot.lab.checks.results import Result, Trial
from moot.lab.runs.library import run_names
from moot.lab.runs.real import RunOptions, run_trial_on_agents
from moot.lab.runs.workers import workers

CANCEL_INTERVAL: Final = 0.5
"""Seconds between checks of whether a run has been cancelled."""


class _Returned(NamedTuple):
    """A result, and the content of its logs and capture. All paths are relative to the report's folder."""

    result: Result
    files: dict[Path, bytes]


def run_on_workers(trials: Sequence[Trial], scheduler: str, options: RunOptions) -> Generator[Result]:
    """Like `run_on_agents`, on the workers of the Dask scheduler at an address. Raises MootError.

    Closing the generator ends the runs that are in progress, without results.
    """
    names = run_names((scenario.name, "real", seed) for scenario, seed in trials)
    with workers(1, scheduler) as executor:
        for returned in executor.map(partial(_run, options), trials, names):
            yield _received(returned, options.report)


def run_on_worker(executor: Executor, trial: Trial, name: str, options: RunOptions) -> Result:
    """Like `run_trial_on_agents`, on one of the Dask workers behind an executor."""
    return _received(executor.submit(_run, options, trial, name).result(), options.report)


def _received(returned: _Returned, report: Path | None) -> Result:
    result, files = returned
    if report is None:
        return result
    _write(files, report)
    return replace(result, logs={agent: report / log for agent, log in result.logs.items()})


def _write(files: dict[Path, bytes], report: Path) -> None:
    try:
        for path, content in files.items():
            (report / path).parent.mkdir(parents=True, exist_ok=True)
            replace_file(report / path, content)
    except OSError as error:
        raise ConfigError(f"cannot write the report: {error.filename or report}: {error.strerror}") from None


# on a worker


def _run(options: RunOptions, trial: Trial, name: str) -> _Returned:
    """The report's folder is on another machine, so its files go back with the result."""
    with tempfile.TemporaryDirectory(prefix="moot-") as temporary, _cancellation() as stop:
        folder = Path(temporary)
        here = replace(options, report=None if options.report is None else folder)
        result = run_trial_on_agents(trial, name, here, lambda line: None, stop)
        files = {path.relative_to(folder): path.read_bytes() for path in folder.rglob("*") if path.is_file()}
    logs = {agent: log.relative_to(folder) for agent, log in result.logs.items()}
    error = f"on {socket.gethostname()}: {result.error}" if result.error else ""
    return _Returned(replace(result, logs=logs, error=error), files)


@contextmanager
def _cancellation() -> Iterator[threading.Event]:
    """Yield an event that is set if the current task is cancelled. Dask itself would let the task run to its end."""
    distributed: Any = importlib.import_module("distributed")
    worker = distributed.get_worker()
    task = worker.state.tasks[worker.get_current_task()]
    stop = threading.Event()

    def watch() -> None:
        while not stop.wait(CANCEL_INTERVAL):
            if task.state == "cancelled":
                stop.set()

    threading.Thread(target=watch, daemon=True).start()
    try:
        yield stop
    finally:
        stop.set()
