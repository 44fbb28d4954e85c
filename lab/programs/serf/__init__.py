"""The real `serf` agent as a program in a cluster."""

import json
import shutil
from collections.abc import Sequence
from contextlib import ExitStack, suppress
from functools import partial
from typing import Final

import trio
from msgspec.structs import replace

from moot.gossip.errors import ConfigError
from moot.gossip.net.disk.files import replace_file
from moot.gossip.record import Address
from moot.lab.cluster.model import ClusterAgent
from moot.lab.cluster.network.loopback import Loopback
from moot.lab.cluster.processes import Launch
from moot.lab.cluster.processes.fork_server import Execute
from moot.lab.cluster.program import Report
from moot.lab.model import operations as op
from moot.lab.model.backend import Scheduler, Startup
from moot.lab.model.errors import Unsupported
from moot.lab.model.history.records import Record
from moot.lab.model.selectors import original_of
from moot.lab.model.spec import ClusterSpec
from moot.lab.programs.files import ClusterFiles
from moot.lab.programs.serf.proxy import SerfProxy
from moot.lab.programs.serf.rpc import observe_events, observe_members, send_request
from moot.lab.programs.threads import in_thread

RETRY_INTERVAL: Final = "1s"
READY_POLL_INTERVAL: Final = 0.02
"""Seconds between attempts to connect to an agent that is starting."""


class SerfProgram:
    """Implements `Program`. Each agent advertises the address of a proxy, which applies its faults."""

    serves_http = False

    def __init__(
        self, spec: ClusterSpec, files: ClusterFiles, network: Loopback, scheduler: Scheduler, *, token: str
    ) -> None:
        self._spec = spec
        self._files = files
        self._network = network
        self._scheduler = scheduler
        self._token = token
        self._config_file = files.directory / "serf.json"
        self._proxies: dict[str, tuple[SerfProxy, ExitStack]] = {}

    def check(self, operation: op.Operation) -> None:
        if isinstance(operation, op.SetClock | op.FillDisk):
            raise Unsupported(f"{operation.members[0]} is a real serf agent, which `{operation.verb}` cannot affect")
        if isinstance(operation, op.Add):
            try:
                serf_path()
                replace(self._spec, serf=1).check_for_processes()
            except ConfigError as error:
                raise Unsupported(str(error)) from None

    async def launch(self, agent: ClusterAgent, startup: Startup, peers: Sequence[ClusterAgent]) -> Launch:
        command = self._command(agent, peers)
        await self._files.prepare(agent, startup)
        if self._token:  # in a private file, because `ps` would show an option
            content = json.dumps({"rpc_auth": self._token}).encode()
            await trio.to_thread.run_sync(replace_file, self._config_file, content)
        cleanup = ExitStack()
        transport = cleanup.enter_context(self._network.proxy(agent))
        self._proxies[agent.name] = SerfProxy(transport, Address.parse(agent.host, agent.http_port)), cleanup
        return Launch(Execute(command))

    async def ready(self, agent: ClusterAgent) -> None:
        while True:
            with suppress(OSError):
                async with await trio.open_tcp_stream(agent.host, agent.rpc_port):
                    return
            await trio.sleep(READY_POLL_INTERVAL)

    async def observe(self, agent: ClusterAgent, report: Report) -> None:
        def report_unless_ended(record: Record) -> None:
            if not agent.has_ended:  # an abandoned thread must not change the view of the next process
                report(record)

        def from_thread(record: Record) -> None:
            with suppress(trio.RunFinishedError):
                loop.run_sync_soon(report_unless_ended, record)

        loop = trio.lowlevel.current_trio_token()
        keyring = self._files.keyring(agent.name)
        proxy, cleanup = self._proxies.pop(agent.name)
        with cleanup:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(proxy.run)
                nursery.start_soon(in_thread, partial(observe_members, agent, self._token, keyring, from_thread))
                nursery.start_soon(in_thread, partial(observe_events, agent, self._token, from_thread))
                await self._scheduler.until(lambda: agent.has_ended)
                nursery.cancel_scope.cancel()

    async def call(self, agent: ClusterAgent, request: op.Request) -> op.Reply:
        return await in_thread(partial(send_request, agent, request, self._token))

    def _command(self, agent: ClusterAgent, peers: Sequence[ClusterAgent]) -> list[str]:
        command = [
            serf_path(),
            "agent",
            f"-node={original_of(agent.name)}",
            f"-bind={agent.http}",  # serf has no HTTP API, so this port is free
            f"-advertise={agent.gossip}",
            f"-rpc-addr={agent.rpc}",
            f"-profile={self._spec.profile}",
            f"-snapshot={self._files.snapshot(agent.name)}",
            f"-retry-interval={RETRY_INTERVAL}",
        ]
        if self._spec.keys:
            command += [f"-keyring-file={self._files.keyring(agent.name)}", f"-config-file={self._config_file}"]
        command += [f"-retry-join={peer.gossip}" for peer in peers]
        command += [f"-tag={name}={value}" for name, value in self._spec.tags.items()]
        return command


def serf_path() -> str:
    """The path of the real `serf`. Raises ConfigError if it is not installed."""
    path = shutil.which("serf")
    if path is None:
        raise ConfigError("`serf` is not installed; on Debian, install the serf package")
    return path
