"""The ways in which a cluster ends, and what it leaves behind; see `archive`."""

import contextlib
import copy
import os

import trio

from moot.lab.cluster import archive
from moot.lab.cluster.control import NewCluster
from moot.lab.cluster.model import Endpoint, StoppedCluster
from moot.lab.cluster.server.supervisor import Supervisor
from moot.lab.model.errors import ClusterError, Refused
from moot.lab.model.selectors import CLONE


class Shutdown:
    """`request` has created the cluster, and `token` protects its agents."""

    def __init__(self, supervisor: Supervisor, request: NewCluster, token: str) -> None:
        self.is_detached = False
        self._supervisor = supervisor
        self._request = request
        self._token = token
        self._working_directory = _working_directory()
        self._keeps_run = request.keeps_run
        self._saving = trio.Lock()
        self._unsaved: tuple[archive.FinalState, StoppedCluster] | None = None
        """The state from before the agents were stopped, until it has been saved."""

    async def detach(self) -> None:
        """Let the cluster outlive its parent. A cluster that was stopped before now counts as running again."""
        self.is_detached = True
        self._keeps_run = True
        if self._request.stopped is not None:
            await trio.to_thread.run_sync(archive.discard_state, self._supervisor.directory.name)

    async def stop(self) -> None:
        """End the agents, and save their state. Raises ClusterError, after which this can be tried again."""
        async with self._saving:
            if self._unsaved is None:
                if self._supervisor.interpreter.is_busy:
                    raise Refused("an operation is still in progress; wait until it has finished")
                self._unsaved = (await self._final_state(), self._describe())
            await self._supervisor.launcher.stop()
            try:
                await trio.to_thread.run_sync(archive.keep, self._supervisor.directory, *self._unsaved)
            except OSError as error:
                raise ClusterError(
                    f"the agents have stopped, but their state could not be saved: {error}. Correct that and run "
                    "`moot cluster stop` again, or discard the state with `moot cluster down`"
                ) from None
            self._keeps_run = False

    async def finish(self) -> None:
        """End everything, and keep the logs and the history if that is wanted and possible."""
        async with self._saving:
            final = await self._final_state() if self._unsaved is None else self._unsaved[0]
            await self._supervisor.stop()
            if self._keeps_run:
                with contextlib.suppress(OSError):  # the client notices that the run is missing
                    await trio.to_thread.run_sync(archive.keep, self._supervisor.directory, final)

    async def _final_state(self) -> archive.FinalState:
        """The history must end here, because checkers would take the shutdown for a crash of all agents."""
        supervisor = self._supervisor
        status = copy.deepcopy(supervisor.status())
        try:
            return archive.FinalState(status, list(supervisor.commands), await supervisor.flush_history())
        except ClusterError as error:
            return archive.FinalState(status, list(supervisor.commands), str(error))

    def _describe(self) -> StoppedCluster:
        interpreter = self._supervisor.interpreter
        agents = [agent for name, agent in self._supervisor.agents.items() if CLONE not in name]
        exited = [agent.name for agent in agents if agent.has_ended]
        has_members_left = any(agent.is_member and not agent.has_ended for agent in agents)
        return StoppedCluster(
            original=self._request.spec if self._request.stopped is None else self._request.stopped.original,
            spec=interpreter.roster.as_spec(interpreter.pools),
            endpoints={agent.name: Endpoint(agent.host, agent.ports) for agent in agents},
            exited=exited if has_members_left else [],
            token=self._token,
            working_directory=self._working_directory,
        )


def _working_directory() -> str:
    try:
        return os.getcwd()
    except FileNotFoundError:
        return "/"
