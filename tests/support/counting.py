"""Measures work without a clock, so that the load of the machine does not matter."""

import sys
import tracemalloc
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import asynccontextmanager, contextmanager
from types import FrameType

import trio


def calls_in(work: Callable[[], object]) -> int:
    """How many calls of Python functions the work makes."""
    count = 0

    def count_calls(frame: FrameType, event: str, argument: object) -> None:
        nonlocal count
        count += event == "call"

    former = sys.getprofile()
    sys.setprofile(count_calls)
    try:
        work()
    finally:
        sys.setprofile(former)
    return count


@contextmanager
def memory_below(limit: int) -> Iterator[None]:
    """Check that the block never allocates more than `limit` bytes."""
    tracemalloc.start()
    try:
        yield
        _, peak = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert peak < limit, f"{peak / 2**20:.1f} MiB"


@asynccontextmanager
async def another_task() -> AsyncIterator[list[float]]:
    """Run a task that is always ready. Yields the times of its turns."""
    turns: list[float] = []

    async def run() -> None:
        while True:
            turns.append(trio.current_time())
            await trio.lowlevel.checkpoint()

    async with trio.open_nursery() as nursery:
        nursery.start_soon(run)
        yield turns
        nursery.cancel_scope.cancel()
