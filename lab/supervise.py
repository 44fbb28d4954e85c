"""The supervisor's entry point, which puts a cluster together from its network, its programs and the live page.

    python -m moot.lab.supervise

The first line of standard input describes the cluster; see `moot.lab.cluster.control`. The first line of standard
output has the cluster's name once the control socket is ready, or a failure. The cluster shuts down when standard
input closes, unless a client has detached it.
"""

import contextlib
import os
import secrets
import signal
import socket
import sys
from pathlib import Path
from typing import Final

import trio

from moot.gossip.errors import ConfigError, GossipError
from moot.gossip.system import raise_file_limit
from moot.lab.cluster import archive, directory
from moot.lab.cluster.control import Failure, NewCluster, Response
from moot.lab.cluster.lines import decode_line, encode_line
from moot.lab.cluster.model import Endpoint
from moot.lab.cluster.network import Network
from moot.lab.cluster.network.addresses import AddressAllocator
from moot.lab.cluster.network.loopback import Loopback
from moot.lab.cluster.network.namespaces.network import Namespaces
from moot.lab.cluster.network.namespaces.permission import enter_user_namespace
from moot.lab.cluster.network.namespaces.switch_process import SwitchProcess
from moot.lab.cluster.network.shared_host import PortAllocator
from moot.lab.cluster.processes.fork_server import start_fork_server
from moot.lab.cluster.program import Program
from moot.lab.cluster.server.control_server import ControlServer
from moot.lab.cluster.server.scheduler import TrioScheduler
from moot.lab.cluster.server.shutdown import Shutdown
from moot.lab.cluster.server.supervisor import Supervisor
from moot.lab.model.errors import ClusterError
from moot.lab.model.spec import USE_NAMESPACES
from moot.lab.page.live import LivePage
from moot.lab.programs.files import ClusterFiles
from moot.lab.programs.moot import MootProgram
from moot.lab.programs.moot.group_file import with_group_files
from moot.lab.programs.recipe.file import load_recipe
from moot.lab.programs.recipe.model import Recipe
from moot.lab.programs.recipe.program import RecipeProgram
from moot.lab.programs.recipe.requirements import check_recipe, check_together
from moot.lab.programs.serf import SerfProgram

SETTINGS_PREFIX: Final = "MOOT_"
"""Environment variables with this prefix configure an agent. The agents of a cluster do not inherit them."""


def create_supervisor(
    request: NewCluster,
    path: Path,
    fork_server: socket.socket,
    switch: SwitchProcess | None,
    scheduler: TrioScheduler,
    token: str,
) -> Supervisor:
    """Raises GossipError."""
    spec = request.spec if request.stopped is None else request.stopped.original
    network = _create_network(request, switch, scheduler)
    files = ClusterFiles(path, spec.keys)

    loaded: dict[str, Program] = {}
    recipes: list[Recipe] = []

    def programs(name: str) -> Program:
        if name not in loaded:
            check_together([name], recipes)
            loaded[name] = load_program(name)
        return loaded[name]

    def load_program(name: str) -> Program:
        if name in ("moot", "client"):
            return MootProgram(spec, files, network, token=token, measure_http=request.measure_http)
        if name == "serf":
            return SerfProgram(spec, files, network, scheduler, token=token)
        recipe = load_recipe(name)
        check_together(loaded, [recipe])
        check_recipe(recipe, spec)
        recipes.append(recipe)
        return RecipeProgram(recipe, spec, files.folder, network, scheduler, lambda: supervisor)

    supervisor = Supervisor(
        request.spec,
        path,
        programs=programs,
        network=network,
        fork_server=fork_server,
        scheduler=scheduler,
        token=token,
        not_started=() if request.stopped is None else request.stopped.exited,
    )
    return supervisor


def _create_network(request: NewCluster, switch: SwitchProcess | None, scheduler: TrioScheduler) -> Network:
    former = {} if request.stopped is None else request.stopped.endpoints
    avoid: list[Endpoint] = []
    for name in directory.stopped_clusters():
        with contextlib.suppress(ConfigError):  # a damaged cluster cannot start again anyway
            avoid += archive.load_stopped(name).endpoints.values()
    if directory.SHARED_HOST:
        return Loopback(PortAllocator(directory.SHARED_HOST, former, avoid), scheduler)
    addresses = AddressAllocator(former, [endpoint.host for endpoint in avoid])
    return Loopback(addresses, scheduler) if switch is None else Namespaces(switch, addresses, scheduler)


def _token_for(request: NewCluster) -> str:
    if request.stopped is not None:
        return request.stopped.token
    return secrets.token_hex(16) if request.spec.keys else ""


async def supervise(
    request: NewCluster, path: Path, listener: socket.socket, fork_server: socket.socket, switch: SwitchProcess | None
) -> None:
    """Run a cluster until a signal arrives. A ShutDown request and the end of standard input both raise SIGTERM."""
    listener.setblocking(False)
    with trio.open_signal_receiver(signal.SIGINT, signal.SIGTERM, signal.SIGHUP) as signals:
        async with trio.open_nursery() as nursery:
            scheduler = TrioScheduler(nursery)
            token = _token_for(request)
            try:
                if request.stopped is None:
                    request.spec = with_group_files(request.spec)
                supervisor = create_supervisor(request, path, fork_server, switch, scheduler, token)
            except GossipError as error:
                directory.release(path)
                _respond(Response(failure=Failure.of(error)))
                return
            shutdown = Shutdown(supervisor, request, token)
            server = ControlServer(supervisor, shutdown, LivePage(supervisor, scheduler).open)
            nursery.start_soon(_run_until_failure, supervisor, nursery.cancel_scope)
            nursery.start_soon(server.shut_down_on_eof)
            clients = trio.SocketListener(trio.socket.from_stdlib_socket(listener))
            nursery.start_soon(trio.serve_listeners, server.serve, [clients])
            _respond(Response(path.name))
            await anext(signals)
            await shutdown.finish()
            directory.release(path)  # skipped after a crash, so that clients can read the supervisor's log
            nursery.cancel_scope.cancel()


async def _run_until_failure(supervisor: Supervisor, everything: trio.CancelScope) -> None:
    """Log the reason before the connections close, because that is when the clients read it."""
    try:
        await supervisor.run()
    except* ClusterError as failures:
        sys.stderr.write(f"{failures.exceptions[0]}\n")
        sys.stderr.flush()
        everything.cancel()


def _prepare_network(request: NewCluster) -> SwitchProcess | None:
    """Do what must happen before any thread starts. Only namespaces have a switch. Raises ConfigError."""
    if request.spec.network_kind == "namespaces":
        enter_user_namespace()
        return SwitchProcess(None if request.capture is None else Path(request.capture))
    if request.capture is not None:
        raise ConfigError(f"packets cannot be captured on the loopback network; {USE_NAMESPACES}")
    return None


def _respond(response: Response[str]) -> None:
    """Send the cluster's name, or a failure, to the parent process."""
    sys.stdout.buffer.write(encode_line(response))
    sys.stdout.buffer.flush()


def main() -> None:
    signal.pthread_sigmask(signal.SIG_SETMASK, ())  # the parent process may have blocked signals
    line = sys.stdin.buffer.readline()
    if not line:  # the parent process was interrupted
        return
    for name in [name for name in os.environ if name.startswith(SETTINGS_PREFIX)]:
        del os.environ[name]
    try:
        request = decode_line(line, NewCluster)
        path, listener = directory.claim(
            request.name, numbered=request.numbered, was_stopped=request.stopped is not None
        )
    except (GossipError, ValueError) as error:
        _respond(Response(failure=Failure("failed", str(error))))
        return
    log = os.open(path / directory.LOG, os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o600)
    os.dup2(log, 2)
    try:
        if request.stopped is not None:
            archive.restore(path)
            with contextlib.suppress(OSError):  # only relative paths need it
                os.chdir(request.stopped.working_directory)
        switch = _prepare_network(request)
    except (GossipError, OSError) as error:
        directory.release(path)
        _respond(Response(failure=Failure("failed", str(error))))
        return
    if sys.platform != "linux":
        raise_file_limit()  # macOS allows 256 files by default, which is too few for the fork server
    fork_server = start_fork_server()
    raise_file_limit()  # each agent needs several
    trio.run(supervise, request, path, listener, fork_server, switch)


if __name__ == "__main__":
    main()
