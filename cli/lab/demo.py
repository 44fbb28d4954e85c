"""`moot demo`: a join, a crash and a force-leave in a real pool."""

import shutil
import time
from collections.abc import Callable

import click

from moot.agent.serf_rpc.client import RpcClient
from moot.cli.interruptions import exit_on_signal
from moot.cli.lab.cluster.tables import print_members
from moot.common.errors import MootError
from moot.http.client.api import ApiClient, ApiError
from moot.lab.cluster.client import Cluster
from moot.lab.cluster.discovery import Purpose
from moot.lab.cluster.status import ClusterAgent
from moot.lab.language.errors import ClusterError
from moot.lab.language.operations import Add, Kill
from moot.lab.language.program_kinds import kind_of_program
from moot.lab.programs.description import local_spec

AGENTS = 5
TIMEOUT = 60.0
"""Time limit for each step, in seconds."""


@click.command("demo")
def demo() -> None:
    """Watch real agents form a pool, lose a member, and agree that it is gone. This takes a few seconds.

    Five agents form a pool, and an HTTP request tells another agent to join it. Then an agent is killed. The others
    list it as failed and, after a force-leave, as left. If `serf` is installed, a real serf agent takes part and must
    agree with the others. The exit code is 1 if a step fails.
    """
    began = time.monotonic()
    serf = 1 if shutil.which("serf") else 0
    spec = local_spec(size=AGENTS + serf, serf=serf, prefix="demo", pool="serf", network="loopback")
    agents = f"{AGENTS} agents and a real serf agent" if serf else f"{AGENTS} agents"
    click.echo(f"starting {agents}, each with its own address")
    with (
        exit_on_signal("the cluster has ended"),
        Cluster.start(spec, "demo", Purpose.EXPERIMENT, numbered=True) as cluster,
    ):
        try:
            _run_steps(cluster)
        except (MootError, ApiError) as error:
            raise click.ClickException(f"the demo failed: {error}") from None
    click.echo(f"all steps passed in {time.monotonic() - began:.1f} s")


def _run_steps(cluster: Cluster) -> None:
    cluster.start_agents()
    _expect(cluster, [agent.name for agent in cluster.status().agents], "alive")
    _print_current_views(cluster)

    cluster.do(Add(alone=True))
    first, *_, newcomer = cluster.status().agents
    click.echo(f"PUT {newcomer.url}/v1/agent/join?address={first.gossip}")
    ApiClient(newcomer.url).join([first.gossip])
    _expect(cluster, [newcomer.name], "alive")

    click.echo("killing demo-3 with SIGKILL")
    cluster.do(Kill(("demo-3",)))
    _expect(cluster, ["demo-3"], "failed")

    click.echo(f"PUT {first.url}/v1/agent/force-leave?node=demo-3")
    ApiClient(first.url).force_leave("demo-3")
    _expect(cluster, ["demo-3"], "left")
    _print_current_views(cluster)


def _expect(cluster: Cluster, names: list[str], status: str) -> None:
    """Poll all running agents, over HTTP or Serf's RPC, until they report this status for the named members."""
    agents = [agent for agent in cluster.status().agents if agent.is_running]
    began, expected = time.monotonic(), dict.fromkeys(names, status)
    goal = f"all {len(agents)} agents list {names[0] if len(names) == 1 else 'each other'} as {status}"
    _wait_until(goal, lambda: all(expected.items() <= _members(agent).items() for agent in agents))
    click.echo(f"  ok: {goal} after {time.monotonic() - began:.1f} s")


def _print_current_views(cluster: Cluster) -> None:
    def has_all_views() -> bool:
        status = cluster.status()
        return all(status.views.get(agent.name) == _members(agent) for agent in status.members if agent.is_running)

    _wait_until("the supervisor has all views", has_all_views)
    print_members(cluster.status())


def _wait_until(goal: str, check: Callable[[], bool]) -> None:
    deadline = time.monotonic() + TIMEOUT
    while not check():
        if time.monotonic() >= deadline:
            raise ClusterError(f"timed out after {TIMEOUT:g} s while waiting until {goal}")
        time.sleep(0.02)


def _members(agent: ClusterAgent) -> dict[str, str]:
    """The status of each member in an agent's view. The result is empty if the agent does not respond."""
    try:
        if kind_of_program(agent.program).has_serf_rpc:
            with RpcClient(agent.rpc, timeout=TIMEOUT) as client:
                return {member.name: member.status for member in client.members()}
        return {member["Name"]: member["Status"] for member in ApiClient(agent.url).members()["Members"]}
    except OSError, MootError, ApiError:
        return {}
