"""Answers the requests on a supervisor's control socket. `control` defines them, and `client` sends them."""

import os
import signal
import traceback
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import assert_never

import trio

from moot.gossip.errors import GossipError
from moot.lab.cluster import control
from moot.lab.cluster.control import Failure, Response
from moot.lab.cluster.lines import decode_line, encode_line, read_lines
from moot.lab.cluster.server.shutdown import Shutdown
from moot.lab.cluster.server.supervisor import Supervisor
from moot.lab.model.errors import ClusterError


class ControlServer:
    """`open_page` starts the live page on a host and port, unless it is running already, and returns its URL."""

    def __init__(
        self, supervisor: Supervisor, shutdown: Shutdown, open_page: Callable[[str, int], Awaitable[str]]
    ) -> None:
        self._supervisor = supervisor
        self._open_page = open_page
        self._shutdown = shutdown

    async def serve(self, stream: trio.SocketStream) -> None:
        """Handle a connection's requests in order until the client disconnects."""
        with suppress(trio.BrokenResourceError):
            async with stream:
                async for lines in read_lines(stream):
                    for line in lines:
                        await stream.send_all(await self._respond(line))

    async def shut_down_on_eof(self) -> None:
        """Shut down the cluster when standard input closes, which means that the parent process has exited."""
        async with trio.lowlevel.FdStream(os.dup(0)) as stream:
            while await stream.receive_some():
                continue
        if not self._shutdown.is_detached:
            signal.raise_signal(signal.SIGTERM)

    async def _respond(self, line: bytes) -> bytes:
        try:
            return encode_line(Response(await self._handle(_decode(line))))
        except (GossipError, OSError) as error:
            failure = Failure.of(error)
        except Exception as error:  # a bug in one request must not kill all agents
            traceback.print_exc()
            failure = Failure("failed", f"internal error: {error!r}; see the logs in {self._supervisor.directory}")
        return encode_line(Response(failure=failure))

    async def _handle(self, request: control.Request) -> object:
        supervisor = self._supervisor
        match request:
            case control.StartAgents(within):
                await supervisor.start_cluster(within)
            case control.GetStatus():
                return supervisor.status()
            case control.GetToken(address):
                return supervisor.token_for(address)
            case control.GetHost(agent):
                return supervisor.host_of(agent)
            case control.Do(operation):
                return await supervisor.do(operation)
            case control.Begin(operation, lenient):
                await supervisor.interpreter.begin(operation, lenient=lenient)
                return supervisor.warnings(operation)
            case control.CheckScenario():
                supervisor.check_scenario(request)
            case control.WaitFor(goal, within, starting):
                return await supervisor.wait(goal, within, starting=starting)
            case control.GetObstacles(goal):
                return supervisor.interpreter.state().obstacles(goal)
            case control.GetFaults():
                return supervisor.interpreter.faults
            case control.GetHistory():
                return await supervisor.flush_history()
            case control.GetCommands():
                return supervisor.commands
            case control.OpenPage(host, port):
                return await self._open_page(host, port)
            case control.Detach():
                await self._shutdown.detach()
            case control.SaveState():
                await self._shutdown.stop()
                await _exit()
            case control.ShutDown():
                await _exit()
            case _:
                assert_never(request)
        return None


async def _exit() -> None:
    signal.raise_signal(signal.SIGTERM)
    await trio.sleep_forever()  # the client waits for the connection to close


def _decode(line: bytes) -> control.Request:
    try:
        return decode_line(line, control.Envelope).request
    except (ValueError, RecursionError) as error:
        raise ClusterError(f"invalid request ({error}); did another version of moot start this cluster?") from None
