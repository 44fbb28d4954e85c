"""The three ways in which a cluster ends: it is stopped, it is shut down, or it dies."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress

import trio

from moot.lab.cluster.control import STOP_TIMEOUT
from moot.lab.cluster.discovery import Purpose
from moot.lab.cluster.folder_lifecycle import ClusterFolder, describe_write_error
from moot.lab.language.errors import ClusterError, Refused
from moot.lab.processes.processes import TERMINATE_TIMEOUT
from moot.lab.supervisor.supervisor import Supervisor


class Shutdown:
    """Ends a supervisor's cluster once. `is_new` is false if the cluster had been stopped, or had died."""

    def __init__(self, supervisor: Supervisor, folder: ClusterFolder, *, is_new: bool) -> None:
        self.is_detached = False
        self.is_over = False
        """Whether the cluster has ended. The supervisor then only has to respond, and to set `may_exit`."""
        self.may_exit = trio.Event()
        self._supervisor = supervisor
        self._store = supervisor.store
        self._folder = folder
        self._is_new = is_new
        self._lock = trio.Lock()

    @property
    def _has_run(self) -> bool:
        """Whether agents have ever started in the folder. If not, there is nothing to keep. Ask before `close`."""
        return self._store.is_open or not self._is_new

    async def detach(self) -> None:
        """Let the cluster outlive its parent. From now on, it no longer counts as stopped. Raises ClusterError."""
        async with self._turn():
            await self._store.open()
            await trio.to_thread.run_sync(self._folder.set_purpose, Purpose.USER)
            self.is_detached = True

    async def stop(self, within: float) -> list[str]:
        """Keep all files, and return the agents that had to be killed. After a ClusterError, the cluster runs on."""
        async with self._turn():
            if self._supervisor.interpreter.is_busy or not self._store.is_open:
                raise Refused("the start or an operation is still in progress; wait until it has finished")
            try:
                await self._store.save()
            except ClusterError as error:
                raise ClusterError(f"the cluster keeps running, because its state is not saved: {error}") from None
            await self._store.close()
            self.is_over = True
            await trio.to_thread.run_sync(self._folder.mark_stopped)
            killed = await self._supervisor.stop(within)
            self._folder.release()
            return killed

    async def shut_down(self, *, keeps_run: bool) -> None:
        """Discard the agents' files. With `keeps_run`, the logs and the history remain. Raises ClusterError."""
        # A start that fails because the switch has died ends with this request, and must not discard anything.
        if cause := await self._supervisor.breakdown():
            await self.die(cause)
        async with self._turn():
            has_run = self._has_run
            await self._store.try_to_save()
            await self._store.close()
            self.is_over = True
            await self._supervisor.stop(TERMINATE_TIMEOUT)
            end = self._folder.end_as_old_run if keeps_run and has_run else self._folder.remove
            await trio.to_thread.run_sync(end)

    async def die(self, cause: str) -> None:
        """End without a request. This is a stop, except that a temporary cluster becomes an old run."""
        async with self._lock:
            if self.is_over:
                return
            self.is_over = True
            has_run = self._has_run
            await self._store.close(cause)
            has_folder = await trio.to_thread.run_sync(lambda: self._folder.exists)
            keeps_files = has_folder and self._folder.purpose is Purpose.USER
            with suppress(ClusterError, OSError):  # the next cluster that starts tidies up
                await self._supervisor.stop(STOP_TIMEOUT if keeps_files else TERMINATE_TIMEOUT)
                if not has_run:
                    await trio.to_thread.run_sync(self._folder.remove)
                elif keeps_files:
                    self._folder.release()
                else:
                    await trio.to_thread.run_sync(self._folder.end_as_old_run)
            self.may_exit.set()

    @asynccontextmanager
    async def _turn(self) -> AsyncIterator[None]:
        async with self._lock:
            if not self.is_over:
                try:
                    yield
                except OSError as error:
                    raise ClusterError(describe_write_error(self._folder.path, error)) from None
                return
        await trio.sleep_forever()  # the client learns what has happened from the folder, once the supervisor exits
