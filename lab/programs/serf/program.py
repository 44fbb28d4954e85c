"""The real `serf` agent as a program in a cluster."""

import json
import shutil
from collections.abc import Mapping, Sequence
from contextlib import suppress
from functools import partial
from typing import Final

import trio
from msgspec.structs import replace

from moot.common.errors import ConfigError, MootError
from moot.gossip.net.disk.files import replace_file
from moot.lab.cluster.status import ClusterAgent, HostNeeds
from moot.lab.history.capabilities import Capabilities, Observable
from moot.lab.history.records import Record
from moot.lab.interpreter.backend import Scheduler, Startup
from moot.lab.language import operations as op
from moot.lab.language.errors import Unsupported
from moot.lab.language.selectors import original_of
from moot.lab.language.spec import AgentSpec, ClusterSpec, Group
from moot.lab.network.network import Network
from moot.lab.processes.fork_server import Execute
from moot.lab.processes.processes import Launch
from moot.lab.programs.builds import build_of, checked_binary
from moot.lab.programs.files import ClusterFiles
from moot.lab.programs.program import Report, Traits
from moot.lab.programs.serf.group_file import SerfFile
from moot.lab.programs.serf.rpc import POLL_INTERVAL, observe_events, observe_members, send_request
from moot.lab.programs.threads import in_thread

RETRY_INTERVAL: Final = "1s"
READY_POLL_INTERVAL: Final = 0.02
"""Seconds between attempts to connect to an agent that is starting."""


class SerfProgram:
    """Implements `Program`."""

    capabilities = Capabilities("serf", (Observable.MEMBERS, Observable.EVENTS, Observable.KEYS), POLL_INTERVAL)
    ports: Mapping[str, int] = {"rpc": 7373, "gossip": 7946}
    applies_faults = False
    joins_peers = True
    speaks_memberlist = True
    speaks_serf = True
    traits = Traits(address_variable="SERF_RPC_ADDR")
    host_needs = HostNeeds()

    def __init__(
        self,
        spec: ClusterSpec,
        files: ClusterFiles,
        network: Network,
        scheduler: Scheduler,
        *,
        token: str,
        speed: float,
    ) -> None:
        self._spec = spec
        self._files = files
        self._network = network
        self._scheduler = scheduler
        self._token = token
        self._tokens: dict[str, str] = {}
        """The token of each agent: the cluster's, or else the one in the user's file."""
        self._speed = speed
        self._config_file = files.directory / "serf.json"
        self._joins: dict[str, tuple[ClusterAgent, op.Join]] = {}
        """The join with which each agent has last started."""
        self._have_all_joined = False

    def member_name(self, agent: AgentSpec) -> str:
        return self._spec.member_name(agent)

    def check_group(self, group: Group) -> None:
        if group.region or group.datacenter:
            raise ConfigError("serf has no regions or datacenters; use a tag instead")
        serf_path(group.binary)
        if group.config is not None:
            SerfFile(self._spec, group.config)  # this raises if a file cannot be read

    def check(self, operation: op.Operation) -> None:
        if isinstance(operation, op.SetClock):
            raise Unsupported(f"{operation.members[0]} is a real serf agent, which `{operation.verb}` cannot affect")
        op.check_not_custom(operation, "serf")
        if isinstance(operation, op.Add):
            replace(self._spec, groups=(Group(name="serf", program="serf"),)).check_for_processes()

    async def launch(
        self, agent: ClusterAgent, spec: AgentSpec, startup: Startup, peers: Sequence[ClusterAgent]
    ) -> Launch:
        executable = serf_path(spec.group.binary)
        command = [executable, *self._arguments(agent, peers)]
        if peers:
            self._joins[agent.name] = agent, op.Join((agent.name,), tuple(peer.gossip for peer in peers))
        config = spec.group.config
        file = await trio.to_thread.run_sync(SerfFile, self._spec, config) if config else None
        await self._files.prepare(agent, startup, file.keys if file else ())
        command += await trio.to_thread.run_sync(self._configure, spec, file)
        token = self._tokens[agent.name] = self._token or (file.token if file else "")
        if self._token:  # in a private file, because `ps` would show an option
            content = json.dumps({"rpc_auth": self._token}).encode()
            await trio.to_thread.run_sync(replace_file, self._config_file, content)
        build = await trio.to_thread.run_sync(build_of, executable, "version")
        paths = [path for path in (executable, config) if path]
        body = Execute(command, str(self._files.directory), self._files.cluster_selection)
        return Launch(body, build=build, paths=paths, token=token)

    def _configure(self, agent: AgentSpec, file: SerfFile | None) -> list[str]:
        """Copy the user's files for a member, and return the options for them and for its tags. This blocks."""
        folder = self._files.folder(agent.name)
        tags = {**self._spec.tags, **agent.group.tags}
        options = []
        if file is not None:
            file.config.copy_to(folder)
            options.append(f"-config-file={file.config.path_in(folder)}")
            if file.keys:
                options.append(f"-keyring-file={self._files.keyring(agent.name)}")
            if file.saved_tags is not None:  # Serf then refuses the option -tag
                return [*options, f"-tags-file={file.copy_tags_to(folder, tags)}"]
        return [*options, *(f"-tag={name}={value}" for name, value in tags.items())]

    async def ready(self, agent: ClusterAgent) -> None:
        while True:
            with suppress(OSError):
                async with await self._network.connect(agent, agent.rpc_port):
                    return
            await trio.sleep(READY_POLL_INTERVAL)

    async def serving(self, agent: ClusterAgent) -> None:
        """Join a second time, once the agent's peer knows all members, and so get the complete list from it.

        Serf's gossip often misses a member, which would then have to wait for the periodic push/pull.
        """
        if not self._have_all_joined:
            self._have_all_joined = True
            for name in list(self._joins):  # an agent listens before it has joined
                await self._join(name)
        if agent.name in self._joins:
            await self._join(agent.name)

    async def _join(self, name: str) -> None:
        with suppress(MootError, OSError):  # the agent also retries by itself
            await self.call(*self._joins[name])

    async def observe(self, agent: ClusterAgent, report: Report) -> None:
        def report_unless_ended(record: Record) -> None:
            if not agent.has_ended:  # an abandoned thread must not change the view of the next process
                report(record)

        def from_thread(record: Record) -> None:
            with suppress(trio.RunFinishedError):
                loop.run_sync_soon(report_unless_ended, record)

        loop = trio.lowlevel.current_trio_token()
        keyring, token = self._files.keyring(agent.name), self._tokens[agent.name]
        async with trio.open_nursery() as nursery:
            nursery.start_soon(in_thread, partial(observe_members, agent, token, keyring, from_thread, self._speed))
            nursery.start_soon(in_thread, partial(observe_events, agent, token, from_thread))
            await self._scheduler.until(lambda: agent.has_ended)
            nursery.cancel_scope.cancel()

    async def call(self, agent: ClusterAgent, request: op.Request) -> op.Reply:
        return await in_thread(partial(send_request, agent, request, self._tokens.get(agent.name, "")))

    def _arguments(self, agent: ClusterAgent, peers: Sequence[ClusterAgent]) -> list[str]:
        command = [
            "agent",
            f"-node={original_of(agent.name)}",
            f"-bind={agent.gossip}",
            f"-rpc-addr={agent.host}:{agent.rpc_port}",
            f"-profile={self._spec.profile}",
            f"-snapshot={self._files.snapshot(agent.name)}",
            f"-retry-interval={RETRY_INTERVAL}",
        ]
        if self._spec.keys:
            command += [f"-keyring-file={self._files.keyring(agent.name)}", f"-config-file={self._config_file}"]
        command += [f"-retry-join={peer.gossip}" for peer in peers]
        return command


def serf_path(binary: str | None = None) -> str:
    """The path of the real `serf`, unless a group has its own `binary`. Raises ConfigError if it is missing."""
    if binary is not None:
        return checked_binary(binary)
    path = shutil.which("serf")
    if path is None:
        raise ConfigError("`serf` is not installed; on Debian, install the serf package")
    return path
