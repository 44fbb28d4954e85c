"""The supervisor's entry point and control socket.

    python -m moot.lab.supervise

The first line of standard input describes the cluster (`ClusterConfig`). The first line of standard output is
`{"name": ...}` when the socket is ready, or `{"error": ...}`. The cluster shuts down when standard input closes,
unless a client has sent `detach`.

On the socket, each request is a line of JSON, such as `{"call": "do", "operation": "kill 3"}`. The response is a
line with either `{"result": ...}` or `{"error": ...}`.
"""

import os
import signal
import socket
import sys
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

import trio
from msgspec import MsgspecError
from msgspec.json import decode, encode

from moot.gossip.errors import ConfigError, GossipError
from moot.lab.cluster import directory
from moot.lab.cluster.fork_server import start_fork_server
from moot.lab.cluster.model import ClusterConfig
from moot.lab.cluster.records import scenario_of
from moot.lab.cluster.supervisor import Supervisor
from moot.lab.model.history import Life
from moot.lab.model.scenario import Goal
from moot.lab.page.live import LivePage
from moot.lab.page.server import Page, listen
from moot.lab.programs.moot_process import read_lines

SETTINGS_PREFIX: Final = "MOOT_"
"""Environment variables with this prefix configure an agent. The agents of a cluster do not inherit them."""


class ControlServer:
    """Handles requests on the supervisor's control socket until the cluster shuts down."""

    def __init__(self, supervisor: Supervisor, nursery: trio.Nursery) -> None:
        self._supervisor = supervisor
        self._nursery = nursery
        self._page = ""
        self._detached = False

    async def serve(self, stream: trio.SocketStream) -> None:
        """Handle a connection's requests in order until the client disconnects."""
        with suppress(trio.BrokenResourceError):
            async with stream:
                async for lines in read_lines(stream):
                    for line in lines:
                        try:
                            response = {"result": await self._respond(decode(line, type=dict[str, Any]))}
                        except (GossipError, MsgspecError, OSError) as error:
                            response = {"error": str(error)}
                        await stream.send_all(encode(response) + b"\n")

    async def _respond(self, request: Mapping[str, Any]) -> object:
        """Handle a request and return its result. Raises GossipError."""
        supervisor = self._supervisor
        match request:
            case {"call": "start"}:
                await supervisor.start_all()
            case {"call": "status"}:
                return supervisor.status()
            case {"call": "token", "address": str(address)}:
                return supervisor.token_for(address)
            case {"call": "do", "operation": str(operation)}:
                return await supervisor.do(operation)
            case {"call": "begin", "operation": str(operation)}:
                supervisor.begin(operation)
            case {"call": "wait", "until": str(goal), "within": within, "starting": bool(starting)}:
                return await supervisor.wait(Goal(goal), within, starting=starting)
            case {"call": "history"}:
                return self._history()
            case {"call": "scenario"}:
                return scenario_of(supervisor.status(), supervisor.records.records)
            case {"call": "page", "port": int(port)}:
                return await self._open_page(port)
            case {"call": "detach"}:
                self._detached = True
            case {"call": "down"}:
                signal.raise_signal(signal.SIGTERM)
                await trio.sleep_forever()  # the client waits for the connection to close
            case _:
                raise ConfigError("unknown request: the cluster was started by another version of moot")
        return None

    async def _open_page(self, port: int) -> str:
        """Start serving the live page if necessary, and return its URL. Raises OSError."""
        if not self._page:
            page = Page(LivePage(self._supervisor).handlers)
            server, address = await listen(page, port=port)
            self._nursery.start_soon(server.serve)
            self._page = f"http://{address}/#{page.token}"
        return self._page

    def _history(self) -> str:
        """The text of a history file. It omits client agents, which checkers would mistake for missing members."""
        history = self._supervisor.records.history([agent.name for agent in self._supervisor.members])
        history.records = [
            record for record in history.records if not isinstance(record, Life) or record.agent in history.names
        ]
        return "".join(f"{line}\n" for line in history.dump())

    async def shut_down_on_eof(self) -> None:
        """Shut down the cluster when standard input closes, which means that the parent process has exited."""
        async with trio.lowlevel.FdStream(os.dup(0)) as stream:
            while await stream.receive_some():
                continue
        if not self._detached:
            signal.raise_signal(signal.SIGTERM)


async def supervise(config: ClusterConfig, path: Path, listener: socket.socket, control: socket.socket) -> None:
    """Run a cluster until a signal arrives. A `down` request and the end of standard input both raise SIGTERM."""
    listener.setblocking(False)
    with trio.open_signal_receiver(signal.SIGINT, signal.SIGTERM, signal.SIGHUP) as signals:
        async with trio.open_nursery() as nursery:
            try:
                supervisor = Supervisor(config, path, control, nursery)
            except GossipError as error:
                directory.release(path)
                _report_start({"error": str(error)})
                return
            server = ControlServer(supervisor, nursery)
            nursery.start_soon(supervisor.processes.follow)
            nursery.start_soon(server.shut_down_on_eof)
            clients = trio.SocketListener(trio.socket.from_stdlib_socket(listener))
            nursery.start_soon(trio.serve_listeners, server.serve, [clients])
            _report_start({"name": path.name})
            await anext(signals)
            await supervisor.processes.end(list(supervisor.agents.values()))
            directory.release(path)  # skipped after a crash, so that clients can read the supervisor's log
            nursery.cancel_scope.cancel()


def _report_start(message: Mapping[str, str]) -> None:
    """Send the cluster's name, or an error, to the parent process."""
    print(encode(message).decode(), flush=True)


def main() -> None:
    signal.pthread_sigmask(signal.SIG_SETMASK, ())  # the parent process may have blocked signals
    line = sys.stdin.buffer.readline()
    if not line:  # the parent process was interrupted
        return
    config = decode(line, type=ClusterConfig)
    for name in [name for name in os.environ if name.startswith(SETTINGS_PREFIX)]:
        del os.environ[name]
    try:
        path, listener = directory.claim(config.name, numbered=config.numbered)
    except GossipError as error:
        _report_start({"error": str(error)})
        return
    log = os.open(path / directory.LOG, os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o600)
    os.dup2(log, 2)
    trio.run(supervise, config, path, listener, start_fork_server())


if __name__ == "__main__":
    main()
