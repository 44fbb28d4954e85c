"""An executor whose worker processes have a pipe each.

The workers of `ProcessPoolExecutor` share one pipe for their results. If one of them is killed while it sends a large
result, such as a history, that executor never stops waiting for the rest.
"""

import multiprocessing
import os
import signal
import traceback
from collections.abc import Callable, Iterator
from concurrent.futures import BrokenExecutor, Executor, Future, ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from functools import partial
from multiprocessing import resource_tracker
from multiprocessing.connection import Connection
from queue import SimpleQueue
from typing import Any, TypeVar

from moot.lab.processes.orphans import die_with

R = TypeVar("R")


@contextmanager
def process_pool(size: int) -> Iterator[Executor]:
    """Yield an executor, and kill its workers after the block. A call raises BrokenExecutor if its worker dies."""
    context = multiprocessing.get_context("spawn")  # forking is unsafe, because this process may have threads
    pool = _Pool(size)
    with ExitStack() as stack:
        pipes = [tuple(map(stack.enter_context, context.Pipe())) for _ in range(size)]
        stack.enter_context(pool)
        for ours, theirs in pipes:
            worker = context.Process(target=_serve, args=(theirs, os.getpid()))
            with _blocking_sigint():
                worker.start()
                stack.callback(worker.join)
                stack.callback(worker.kill)
            theirs.close()
            pool.idle.put(ours)
        try:
            yield pool
        finally:
            # Cancel the waiting calls while the workers live; otherwise those calls would start, and fail.
            pool.shutdown(wait=False, cancel_futures=True)


class _Pool(ThreadPoolExecutor):
    """Each thread passes its call to an idle worker, and waits for the answer."""

    def __init__(self, size: int) -> None:
        super().__init__(size)
        self.idle: SimpleQueue[Connection] = SimpleQueue()

    def submit(self, fn: Callable[..., R], /, *arguments: Any, **keywords: Any) -> Future[R]:
        return super().submit(self._call_in_worker, partial(fn, *arguments, **keywords))

    def _call_in_worker(self, call: Callable[[], R]) -> R:
        pipe = self.idle.get()
        try:
            pipe.send(call)
            answer: R | Exception = pipe.recv()
        except (EOFError, OSError) as error:
            raise BrokenExecutor from error
        finally:
            self.idle.put(pipe)
        if isinstance(answer, Exception):
            raise answer
        return answer


def _serve(pipe: Connection, parent: int) -> None:
    die_with(parent)
    with suppress(EOFError, OSError):  # the parent has exited
        while True:
            pipe.send(_answer(pipe.recv()))


def _answer(call: Callable[[], R]) -> R | Exception:
    try:
        return call()
    except Exception as error:  # the parent raises it
        error.add_note(f"In the worker:\n{traceback.format_exc()}")
        return error


@contextmanager
def _blocking_sigint() -> Iterator[None]:
    """Processes that start in this block inherit the mask, so that Ctrl-C interrupts only their parent."""
    resource_tracker.ensure_running()  # its start would unblock the signal
    mask = signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGINT})
    try:
        yield
    finally:
        signal.pthread_sigmask(signal.SIG_SETMASK, mask)
