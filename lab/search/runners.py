"""The places where a search runs its trials: the simulator or real agents, on this machine or on Dask workers."""

import itertools
import tempfile
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple

from moot.lab.runs.processes import RunOptions, run_trial_on_agents
from moot.lab.runs.remote import run_on_worker
from moot.lab.runs.results import Result, Trial
from moot.lab.runs.simulated import run_trial
from moot.lab.runs.workers import dask_threads, workers

START_SPACING: Final = 1.5
"""Seconds between the starts of clusters on one machine. Most programs are busiest when they start."""


class Runner(NamedTuple):
    """Takes up to `slots` trials at a time, which should be `spacing` seconds apart."""

    submit: Callable[[Trial], Future[Result]]
    slots: int
    spacing: float = 0.0

    def discard(self, result: Result) -> None:
        """Delete a run's logs. Those of the other runs last as long as the runner."""
        for log in result.logs.values():
            log.unlink(missing_ok=True)


@contextmanager
def simulator(jobs: int, dask: str | None) -> Iterator[Runner]:
    """`jobs` and `dask` are as for `workers`."""
    with workers(jobs, dask) as executor:
        processes = dask_threads(dask) if dask else jobs
        # with a second trial in the queue, a worker need not wait while the search looks at a result
        yield Runner(lambda trial: executor.submit(run_trial, trial), 1 if processes == 1 else 2 * processes)


@contextmanager
def real_agents(jobs: int, dask: str | None, speed: float) -> Iterator[Runner]:
    """Run `jobs` clusters at a time, or one per thread of the Dask workers. Runs end with the block."""
    slots = dask_threads(dask) if dask else jobs
    names = (f"run-{number}" for number in itertools.count(1))
    stop = threading.Event()
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="moot-")))
        options = RunOptions(report=folder, speed=speed, keeps_failed=False)
        threads = stack.enter_context(ThreadPoolExecutor(slots))
        stack.callback(stop.set)
        if dask:
            run = partial(run_on_worker, stack.enter_context(workers(1, dask)), options=options)
        else:
            run = partial(run_trial_on_agents, options=options, progress=lambda line: None, stop=stop)
        yield Runner(lambda trial: threads.submit(run, trial, next(names)), slots, 0.0 if dask else START_SPACING)
