"""Keeps file operations off the event loop, because any of them can block for as long as a disk stalls."""

from collections.abc import Callable

import trio

from moot.gossip.net.threads import thread_errors_as_os_errors


class DiskThread:
    """Runs blocking functions in a thread, one at a time and in order.

    A cancelled call returns at once. If its function has started, it continues, and later calls wait for it. A
    stalled disk thus occupies one thread, and delays neither the exit nor other users of trio's threads.
    """

    def __init__(self) -> None:
        self._limiter = trio.CapacityLimiter(1)

    async def run[T, *Args](self, work: Callable[[*Args], T], *args: *Args) -> T:
        """Return the result of `work(*args)`. Raises its exception, or OSError if no thread can be started."""
        with thread_errors_as_os_errors():
            return await trio.to_thread.run_sync(work, *args, abandon_on_cancel=True, limiter=self._limiter)
