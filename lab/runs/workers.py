"""Runs many simulations in parallel, on local cores or on Dask workers."""

import importlib
import sys
import time
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import BrokenExecutor, Executor, Future, wait
from contextlib import contextmanager
from math import ceil
from typing import Any, Final

import click

from moot.common.durations import go_duration
from moot.common.errors import ConfigError, MootError
from moot.lab.runs.process_pool import process_pool

PROGRESS_INTERVAL: Final = 10.0
"""Seconds between the lines of progress if stderr is not a terminal."""
SIGNAL_INTERVAL: Final = 0.1
"""The longest that `wait_interruptibly` delays a signal's handler, in seconds."""


@contextmanager
def workers(jobs: int, dask: str | None = None) -> Iterator[Executor]:
    """Yield an executor that uses `jobs` processes, or a Dask cluster if `dask` is its scheduler's address.

    With one job, calls run in this process. Raises MootError when workers die.
    """
    if dask:
        with _dask_client(dask) as client:
            if not client.nthreads():
                click.echo(f"waiting for a worker; start one with `dask worker {dask}`", err=True)
            yield client.get_executor(pure=False)
    elif jobs == 1:
        yield _InThisProcess()
    else:
        try:
            with process_pool(jobs) as executor:
                yield executor
        except BrokenExecutor:
            raise MootError("a worker process died; if memory ran out, try fewer --jobs") from None


def wait_interruptibly[R](future: Future[R]) -> None:
    """Wait until a future is done, and let signal handlers run meanwhile."""
    # Only the main thread runs handlers, and it is not woken if another thread receives the signal. That often
    # happens to the SIGHUP of a closed terminal.
    while not future.done():
        wait([future], SIGNAL_INTERVAL)


def with_progress[R](results: Iterator[R], total: int, title: str) -> Iterator[R]:
    """Yield the results of `Executor.map`, and show the progress and the remaining time on stderr.

    Closing the iterator cancels the calls that have not started.
    """
    if not sys.stderr.isatty():
        yield from _with_progress_lines(results, total, title)
        return
    with click.progressbar(results, length=total, label=title, show_pos=True, file=sys.stderr) as progress:
        yield from progress


def _with_progress_lines[R](results: Iterator[R], total: int, title: str) -> Iterator[R]:
    began = printed_at = time.monotonic()
    for done, result in enumerate(results, 1):
        now = time.monotonic()
        if now - printed_at >= PROGRESS_INTERVAL and done < total:
            printed_at = now
            left = go_duration(ceil((now - began) / done * (total - done)))
            click.echo(f"{title}: {done} of {total} runs, about {left} left", err=True)
        yield result


class _InThisProcess(Executor):
    """Runs a submitted call at once, and each call of `map` when its result is needed."""

    def submit[R](self, fn: Callable[..., R], /, *arguments: Any, **keywords: Any) -> Future[R]:
        future: Future[R] = Future()
        future.set_result(fn(*arguments, **keywords))
        return future

    def map[R](self, fn: Callable[..., R], *iterables: Iterable[Any], **_: Any) -> Iterator[R]:
        return map(fn, *iterables, strict=False)


def dask_threads(address: str) -> int:
    """How many calls the workers of a Dask scheduler can run at a time, and at least 1. Raises ConfigError."""
    with _dask_client(address) as client:
        threads: dict[str, int] = client.nthreads()
    return max(1, sum(threads.values()))


@contextmanager
def _dask_client(address: str) -> Iterator[Any]:
    try:
        distributed: Any = importlib.import_module("distributed")
    except ImportError:
        raise ConfigError("--dask needs Dask's package `distributed`: pip install distributed") from None
    try:
        client = distributed.Client(address, timeout=30, set_as_default=False)
    except (OSError, ValueError) as error:
        raise ConfigError(f"no Dask scheduler answers at {address}: {error}") from None
    with client:
        try:
            yield client
        except distributed.KilledWorker as error:
            raise MootError(f"Dask abandoned a run that killed several workers: {error}") from None
