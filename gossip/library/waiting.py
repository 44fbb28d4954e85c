"""Lets a trio or asyncio task wait for a future that another thread completes."""

import asyncio
from concurrent.futures import Future
from contextlib import suppress

import trio


async def wait[T](future: Future[T]) -> T:
    """The future's result. Cancelling the task does not cancel the future."""
    done: trio.Event | asyncio.Event
    if trio.lowlevel.in_trio_task():
        done = trio.Event()
        call_soon = trio.lowlevel.current_trio_token().run_sync_soon
    else:
        done = asyncio.Event()
        call_soon = asyncio.get_running_loop().call_soon_threadsafe  # type: ignore[assignment]  # returns a handle

    def wake(_: Future[T]) -> None:
        with suppress(RuntimeError):  # the task was cancelled, and its loop has ended
            call_soon(done.set)

    future.add_done_callback(wake)
    await done.wait()
    return future.result()


async def wait_shielded(future: Future[None]) -> None:
    """Wait until the future is done. A cancellation takes effect only afterwards."""
    if trio.lowlevel.in_trio_task():
        with trio.CancelScope(shield=True):
            await wait(future)
        return
    cancelled = None
    waiter = asyncio.wrap_future(future)
    while not waiter.done():
        try:
            await asyncio.shield(waiter)
        except asyncio.CancelledError as error:
            cancelled = error
    if cancelled is not None:
        raise cancelled


async def checkpoint() -> None:
    """Let other tasks run, and raise a pending cancellation."""
    if trio.lowlevel.in_trio_task():
        await trio.lowlevel.checkpoint()
    else:
        await asyncio.sleep(0)
