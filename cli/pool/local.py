"""The agent that a command calls, if moot has started it. The supervisor can then act on any program."""

import os
from collections.abc import Iterator
from contextlib import contextmanager
from typing import NamedTuple, get_args

import click

from moot.cli.connection import inspected, note_override
from moot.cli.names import Target, agent_at, check_running, clusters_for, find_target
from moot.cli.pool.serf import serf_members
from moot.common.errors import ConfigError, MootError
from moot.common.text import natural
from moot.http.client.api import Product, TokenRefused
from moot.http.client.inspection import MemberList, member_list
from moot.http.client.nomad import Member
from moot.lab.cluster.client import Cluster, find
from moot.lab.cluster.discovery import selected_cluster
from moot.lab.cluster.status import ClusterAgent, ClusterStatus
from moot.lab.language.program_kinds import kind_of_program
from moot.lab.language.selectors import AmbiguousNumber, parse_selector


class LocalAgent(NamedTuple):
    """A running agent of a local cluster. `is_chosen` is false if the user has named only the cluster, or nothing."""

    cluster: Cluster
    status: ClusterStatus
    agent: ClusterAgent
    is_chosen: bool

    @property
    def has_agent_api(self) -> bool:
        """Whether `inspected` can ask it. That reveals more than the supervisor records, such as tags."""
        return self.agent.program in get_args(Product) or not self.agent.is_member

    @property
    def has_serf_rpc(self) -> bool:
        """Whether `serf_members` can ask it."""
        return kind_of_program(self.agent.program).has_serf_rpc

    def select(self, text: str) -> list[ClusterAgent]:
        """The cluster's agents that an argument selects. Raises ConfigError for an invalid or ambiguous number."""
        try:
            return self.status.select(parse_selector(text))
        except ConfigError as error:
            if text.isdecimal() or isinstance(error, AmbiguousNumber):
                raise
            return []

    def member_list(self) -> MemberList:
        """The members that the agent sees, including clients that do not gossip. Raises ClickException."""
        if self.has_agent_api:
            with self.explaining_denial(), inspected(self.agent.url) as client:
                listed = member_list(client)
            return listed._replace(members=[*listed.members, *self.clients_of(listed.observer)])
        if self.has_serf_rpc:
            return serf_members(self.agent.rpc, f"{self.agent.name} does not answer at {self.agent.rpc}")
        if reason := self.status.unobservable.get(self.agent.name):
            raise click.ClickException(f"{self.agent.name} cannot be observed: {reason}")
        if self.agent.name not in self.status.views:
            raise click.ClickException(
                f"{self.agent.name} runs {self.agent.program}, and reports no member list; "
                "`moot cluster status` shows the processes, their values and the faults"
            )
        names = sorted(self.status.views[self.agent.name], key=natural)
        return MemberList(self.agent.member, "", "", [self._row(self.agent.name, name) for name in names])

    @contextmanager
    def explaining_denial(self) -> Iterator[None]:
        """Replace the advice to set a token, because requests to a local cluster already carry the right one."""
        try:
            yield
        except click.ClickException as error:
            if not isinstance(error.__cause__, TokenRefused):
                raise
            raise click.ClickException(
                f"{self.agent.name} denies access with the cluster's own token. It may be unable to check tokens "
                "until the servers have a quorum; `moot cluster status` shows which are down or cut off"
            ) from error

    def clients_of(self, server: str) -> list[Member]:
        """The clients that a server knows from their heartbeats. `server` is its name in the pool."""
        clients = [agent.name for agent in self.status.members if agent.sends_heartbeats]
        observer = next((agent.name for agent in self.status.members if agent.member == server), "")
        return [self._row(observer, name) for name in clients if name in self.status.views.get(observer, ())]

    def pool_of(self, member: str) -> list[str]:
        """The members that have ever been joined with a member. All names are those in the pool."""
        in_pool = {agent.name: agent.member for agent in self.status.members}
        pools = (list(dict.fromkeys(in_pool[name] for name in pool if name in in_pool)) for pool in self.status.pools)
        return next((pool for pool in pools if member in pool), [])

    def _row(self, observer: str, name: str) -> Member:
        """The supervisor has no address for a member that the cluster did not start."""
        status = self.status.views[observer][name].value
        for agent in self.status.members:
            if agent.name == name:
                tags: dict[str, str] = {"role": agent.role} if agent.role else {}
                return Member(Name=agent.member, Addr=agent.host, Port=agent.peer_port, Status=status, Tags=tags)
        return Member(Name=name, Addr="", Port=0, Status=status, Tags={})


def local_agent(address: str | None) -> LocalAgent | None:
    """The agent that `--address` or its default means, or None if no local cluster has it.

    Raises ConfigError if that agent or its cluster is not running.
    """
    target = find_target(address)
    if target.cluster:
        cluster = find(target.cluster)
        status = cluster.status()
        chosen = agent_at(status, target.address)
        if chosen and chosen.is_running:  # the agent from `moot cluster env` may have exited since
            return LocalAgent(cluster, status, chosen, is_chosen=True)
        return LocalAgent(cluster, status, _default_agent(status), is_chosen=False)
    for name in clusters_for(target):
        try:
            status = Cluster(name).status()
        except MootError:  # the cluster has just ended
            continue
        chosen = agent_at(status, target.address)
        if chosen and not chosen.is_running and _may_be_exported(target, name, chosen):
            return LocalAgent(Cluster(name), status, _default_agent(status), is_chosen=False)
        if chosen and not chosen.has_ended:  # any program can take the port of an agent that has exited
            note_override(target.address, target.source)
            return LocalAgent(Cluster(name), status, check_running(chosen), is_chosen=True)
    return None


def _may_be_exported(target: Target, cluster: str, agent: ClusterAgent) -> bool:
    """Whether the address can be from `moot cluster env`. That sets MOOT_ADDR, and the program's own variable."""
    if target.source != "MOOT_ADDR" or cluster != selected_cluster():
        return False
    return not agent.address_variable or os.environ.get(agent.address_variable) == agent.command_address


def _default_agent(status: ClusterStatus) -> ClusterAgent:
    """The first running agent, preferably one with a member list and an HTTP API. Raises ConfigError."""
    running = [agent for agent in status.agents if agent.is_running]
    if not running:
        raise ConfigError(f"no agent of cluster {status.name} is running; see `moot cluster status`")
    return min(running, key=lambda agent: (agent.name not in status.views, not agent.url))
