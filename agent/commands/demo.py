"""`moot demo`: a join, a crash and a force-leave in a real pool."""

import shutil
import time
from collections.abc import Callable

import click

from moot.agent.cluster.client import Cluster
from moot.agent.cluster.model import ClusterAgent, ClusterConfig, ClusterError
from moot.agent.commands.cluster_tables import groups, table
from moot.agent.commands.console import exit_on_signal, json_option, print_json, print_table
from moot.agent.serf_rpc.client import RpcClient
from moot.gossip.errors import GossipError
from moot.http.client import ApiClient, ApiError

AGENTS = 5
TIMEOUT = 60.0
"""Seconds after which a step fails."""


@click.command("demo")
@json_option
def demo(as_json: bool) -> None:
    """Watch a pool of real agents form, lose a member, and agree about it. This takes a few seconds.

    Five agents form a pool, and another one joins it over HTTP. One is killed: all agents see it as failed, and after
    a force-leave as left. If `serf` is installed, a real serf agent takes part and must agree with the others. The
    exit code is 1 if a step fails.
    """
    session = _Demo(quiet=as_json)
    reason = ""
    with exit_on_signal("the cluster has ended"):
        try:
            session.run()
        except (GossipError, ApiError) as error:
            reason = str(error)
    if as_json:
        print_json({"ok": not reason, "reason": reason, "steps": session.steps})
    if reason:
        raise click.ClickException(f"the demo failed: {reason}")


class _Demo:
    """One run of the demo. `steps` lists the steps that have passed."""

    def __init__(self, *, quiet: bool) -> None:
        self.steps: list[dict[str, object]] = []
        self._quiet = quiet
        self._began = time.monotonic()

    def run(self) -> None:
        """Raises ClusterError when a step fails."""
        serf_agents = 1 if shutil.which("serf") else 0
        config = ClusterConfig(
            size=AGENTS + serf_agents, serf=serf_agents, name="demo", numbered=True, pool="serf", prefix="demo"
        )
        self._log(f"starting {AGENTS} agents{' and a real serf agent' * serf_agents}, each with its own address")
        with Cluster.start(config) as cluster:
            cluster.start_agents()
            size = AGENTS + serf_agents
            self._await(cluster, "form", dict.fromkeys([f"demo-{number + 1}" for number in range(size)], "alive"))
            self._show(cluster)

            (name,) = cluster.do("add 1 alone").agents
            first, *_, newcomer = cluster.status().agents
            self._log(f"PUT {newcomer.url}/v1/agent/join?address={first.gossip}")
            ApiClient(newcomer.url).join([first.gossip])
            self._await(cluster, "join", {name: "alive"})

            self._log("kill -9 of demo-3")
            cluster.do("kill 3")
            self._await(cluster, "crash", {"demo-3": "failed"})

            self._log(f"PUT {first.url}/v1/agent/force-leave?node=demo-3")
            ApiClient(first.url).force_leave("demo-3")
            self._await(cluster, "force-leave", {"demo-3": "left"})
            self._show(cluster)
        self._log(f"all steps passed in {time.monotonic() - self._began:.1f} s")

    def _await(self, cluster: Cluster, step: str, expected: dict[str, str]) -> None:
        """Wait until all running agents report the expected statuses, over HTTP or Serf's RPC."""
        agents = [agent for agent in cluster.status().agents if agent.state == "running"]
        began = time.monotonic()
        (status,) = set(expected.values())
        names = next(iter(expected)) if len(expected) == 1 else f"all {len(expected)}"
        claim = f"{names} {status} in the answers of all {len(agents)} agents"
        _wait_until(claim, lambda: all(expected.items() <= _members(agent).items() for agent in agents))
        elapsed = time.monotonic() - began
        self.steps.append({"step": step, "what": claim, "took": round(elapsed, 3)})
        self._log(f"  ok: {claim}, {elapsed:.1f} s later")

    def _log(self, line: str) -> None:
        if not self._quiet:
            click.echo(f"[{time.monotonic() - self._began:5.1f} s] {line}")

    def _show(self, cluster: Cluster) -> None:
        _wait_until("the supervisor has all views", lambda: len(groups(cluster.status())) == 1)
        if not self._quiet:
            print_table(*table(cluster.status()))


def _wait_until(claim: str, check: Callable[[], bool]) -> None:
    deadline = time.monotonic() + TIMEOUT
    while not check():
        if time.monotonic() >= deadline:
            raise ClusterError(f"after {TIMEOUT:g} s this is not true: {claim}")
        time.sleep(0.02)


def _members(agent: ClusterAgent) -> dict[str, str]:
    """The statuses of the members as an agent lists them; empty if it does not answer."""
    try:
        if agent.kind == "serf":
            with RpcClient(agent.rpc, timeout=TIMEOUT) as client:
                return {member.name: member.status for member in client.members()}
        return {member["Name"]: member["Status"] for member in ApiClient(agent.url).members()["Members"]}
    except (OSError, GossipError, ApiError):
        return {}
