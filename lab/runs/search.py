"""Runs many simulations in parallel, on local cores or on Dask workers."""

import importlib
import multiprocessing
import os
import signal
import sys
import threading
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from concurrent.futures import BrokenExecutor, Executor, ProcessPoolExecutor
from contextlib import contextmanager
from math import inf
from statistics import median
from typing import Any, Final, TypeVar

import click
import msgspec
from msgspec import Struct
from msgspec.structs import replace

from moot.gossip.errors import ConfigError, GossipError
from moot.lab.cluster.processes.orphans import die_with
from moot.lab.model.amounts import decode_seconds, parse_share
from moot.lab.model.operations import Loss
from moot.lab.model.scenario import Scenario, Step
from moot.lab.model.spec import SETTING_TYPES, Setting
from moot.lab.runs import scenario_file
from moot.lab.runs.results import Trial
from moot.lab.runs.simulation import run

T = TypeVar("T")
R = TypeVar("R")
TYPES: Final = {"size": int, "loss": str, **SETTING_TYPES}
"""The settings that a sweep can change."""


@contextmanager
def workers(jobs: int, dask: str | None = None) -> Iterator[Executor]:
    """Yield an executor that uses `jobs` processes, or a Dask cluster if `dask` is its scheduler's address.

    With one job, calls run in this process. Raises GossipError when workers die.
    """
    if dask:
        with _dask(dask) as executor:
            yield executor
    elif jobs == 1:
        yield _InThisProcess()
    else:
        # forking is unsafe, because this process may have threads
        context = multiprocessing.get_context("spawn")
        pool = ProcessPoolExecutor(jobs, mp_context=context, initializer=die_with, initargs=(os.getpid(),))
        with _quiet_threads(), pool as executor:
            try:
                # start the workers with SIGINT blocked, so that Ctrl-C interrupts only this process
                mask = signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGINT})
                for _ in range(jobs):
                    executor.submit(os.getpid)
                signal.pthread_sigmask(signal.SIG_SETMASK, mask)
                yield executor
                executor.shutdown(cancel_futures=True)  # a search that stops early leaves calls in the queue
            except BaseException as error:  # this includes Ctrl-C
                for worker in multiprocessing.active_children():
                    worker.terminate()
                if isinstance(error, BrokenExecutor):
                    raise GossipError("a worker process died; if memory ran out, try fewer --jobs") from None
                raise


def map_with_progress(executor: Executor, call: Callable[[T], R], items: Sequence[T], title: str = "") -> Iterator[R]:
    """Yield `call(item)` for each item in order. Show a progress bar if `title` is given.

    Closing the iterator cancels the calls that have not started.
    """
    results = executor.map(call, items)
    if not (title and sys.stderr.isatty()):
        yield from results
        return
    with click.progressbar(results, length=len(items), label=title, show_pos=True, file=sys.stderr) as progress:
        yield from progress


class _InThisProcess(Executor):
    """Runs each call when its result is needed."""

    def map(self, fn: Callable[..., R], *iterables: Iterable[Any], **_: Any) -> Iterator[R]:
        return map(fn, *iterables)


@contextmanager
def _dask(address: str) -> Iterator[Executor]:
    try:
        distributed: Any = importlib.import_module("distributed")
    except ImportError:
        raise ConfigError("--dask needs an extra package: pip install 'moot[dask]'") from None
    try:
        client = distributed.Client(address, timeout=30, set_as_default=False)
    except (OSError, ValueError) as error:
        raise ConfigError(f"no Dask scheduler answers at {address}: {error}") from None
    with client:
        try:
            yield client.get_executor(pure=False)
        except distributed.KilledWorker as error:
            raise GossipError(f"Dask abandoned a run that killed several workers: {error}") from None


@contextmanager
def _quiet_threads() -> Iterator[None]:
    """Silence uncaught errors in threads. The executor's thread raises one if workers exit during cancellation."""
    before = threading.excepthook
    threading.excepthook = lambda _: None
    try:
        yield
    finally:
        threading.excepthook = before


class Measurement(Struct, frozen=True):
    """A run's summary: whether it went as expected, and the checkers' measurements, such as `detection.last`."""

    as_expected: bool
    figures: dict[str, float]


def axis(text: str) -> tuple[str, list[Setting]]:
    """Parse `size=8,16`, `suspicion_mult=2..8` or `loss=0%,10%` into a name and values. Raises ConfigError."""
    name, _, values = text.partition("=")
    if name not in TYPES:
        raise ConfigError(f"{name!r} is not a setting; use a form such as suspicion_mult=2..8 or loss=0%,10%")
    low, _, high = values.partition("..")
    if low.isdecimal() and high.isdecimal():
        texts = [str(number) for number in range(int(low), int(high) + 1)]
    else:
        texts = values.split(",")
    try:
        return name, [msgspec.convert(value, TYPES[name], strict=False, dec_hook=decode_seconds) for value in texts]
    except msgspec.ValidationError as error:
        raise ConfigError(f"{name}: {error}") from None


def with_settings(scenario: Scenario, settings: Mapping[str, Any]) -> Scenario:
    """Copy a scenario with `settings` applied: `size`, `loss` (constant packet loss) or engine settings.

    Raises ConfigError.
    """
    engine = dict(scenario.cluster.settings)
    for name, value in settings.items():
        if name == "size":
            if scenario.cluster.groups:
                raise ConfigError("size: this scenario has groups; change their sizes in the file")
            scenario = replace(scenario, cluster=replace(scenario.cluster, size=value))
        elif name == "loss":
            scenario = replace(scenario, steps=(Step(do=(Loss(parse_share(value)),)), *scenario.steps))
        else:
            engine[name] = value
    scenario = replace(scenario, cluster=replace(scenario.cluster, settings=engine))
    scenario_file.check(scenario)
    return scenario


def measure(trial: Trial) -> Measurement:
    """Simulate a trial and return only its measurements, because histories are costly to send between processes."""
    result = run(trial.scenario, trial.seed)
    figures = {
        f"{expect.name}.{name}": value
        for expect, verdict in result.verdicts
        for name, value in verdict.figures.items()
    }
    return Measurement(result.as_expected, figures)


def summarize(runs: Sequence[Measurement]) -> dict[str, dict[str, float | None]]:
    """The minimum, median and maximum of each measurement. Infinite values become None."""
    summaries = {}
    for name in dict.fromkeys(name for measurement in runs for name in measurement.figures):
        values = [measurement.figures[name] for measurement in runs if name in measurement.figures]
        summary = {"min": min(values), "median": median(values), "max": max(values)}
        summaries[name] = {key: value if value < inf else None for key, value in summary.items()}
    return summaries
