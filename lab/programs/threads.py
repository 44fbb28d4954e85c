"""Runs the blocking API clients of programs without blocking the supervisor."""

import math
from collections.abc import Callable

import trio


async def in_thread[T](work: Callable[[], T]) -> T:
    """Run a function in its own thread, which is abandoned on cancellation.

    There is no limit on these threads, because requests to paused agents must not delay the others.
    """
    return await trio.to_thread.run_sync(work, abandon_on_cancel=True, limiter=trio.CapacityLimiter(math.inf))
