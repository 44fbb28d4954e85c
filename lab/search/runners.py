"""The places where a search runs its trials: the simulator or real agents, on this machine or on Dask workers."""

import itertools
import tempfile
import threading
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple

from moot.common.system import usable_cores
from moot.lab.checks.results import FailFast, Result, Trial
from moot.lab.cluster.resources import Resources
from moot.lab.runs.dask import run_on_worker
from moot.lab.runs.real import RunOptions, run_trial_on_agents
from moot.lab.runs.simulated import run_trial
from moot.lab.runs.workers import dask_threads, workers
from moot.lab.search.throttle import Throttle
from moot.lab.session.session import LongWait

START_TIME: Final = 3.0
"""Without a throttle, each core starts one cluster in this many seconds. Most programs are busiest at their start."""
CLUSTERS_PER_CORE: Final = 3
"""The default at normal speed on a machine whose load cannot be read. A faster clock needs a core for each."""
CLUSTERS_MAX: Final = 128


class Runner(NamedTuple):
    """Takes up to `slots` trials at a time, which should be `spacing` seconds apart.

    If there is a `throttle`, it must also admit each trial.
    """

    submit: Callable[[Trial], Future[Result]]
    slots: int
    spacing: float = 0.0
    throttle: Throttle | None = None
    long_waits: Sequence[LongWait] = ()
    """Real runs on this machine add to it while they go on."""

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
def real_agents(jobs: int | None, dask: str | None, speed: float) -> Iterator[Runner]:
    """Run one cluster per thread of the Dask workers, or `jobs`, or as many as fit. Runs end with the block."""
    spacing, throttle = 0.0, None
    if dask:
        slots = dask_threads(dask)
    elif jobs is None and Resources().is_readable():
        slots, throttle = CLUSTERS_MAX, Throttle()
    else:
        slots = jobs or usable_cores() * (CLUSTERS_PER_CORE if speed == 1 else 1)
        spacing = START_TIME / usable_cores()
    names = (f"run-{number}" for number in itertools.count(1))
    stop = threading.Event()
    long_waits: list[LongWait] = []
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="moot-")))
        options = RunOptions(report=folder, speed=speed, keeps_failed=False, fail_fast=FailFast.INVARIANTS)
        threads = stack.enter_context(ThreadPoolExecutor(slots))
        stack.callback(stop.set)
        if dask:
            run = partial(run_on_worker, stack.enter_context(workers(1, dask)), options=options)
        else:
            run = partial(
                run_trial_on_agents,
                options=options,
                progress=lambda line: None,
                stop=stop,
                on_long_wait=long_waits.append,
            )
        yield Runner(lambda trial: threads.submit(run, trial, next(names)), slots, spacing, throttle, long_waits)
