"""The agents of a cluster, their numbers, and what the selectors of an operation mean."""

import itertools
from collections.abc import Callable, Iterable, Sequence
from copy import copy
from typing import assert_never

from msgspec.structs import replace

from moot.common.errors import ConfigError
from moot.lab.language import operations as op
from moot.lab.language.errors import Refused
from moot.lab.language.goals import Goal, MemberGoal
from moot.lab.language.operations import Operation, map_selectors
from moot.lab.language.pools import Pools
from moot.lab.language.program_kinds import kind_of_program
from moot.lab.language.selectors import (
    ALL,
    CLONE,
    Selector,
    format_selector,
    is_by_value,
    original_of,
    select,
    select_one,
    value_names,
    with_agent_names,
)
from moot.lab.language.spec import AgentSpec, ClusterSpec, Group, clients_of


class Roster:
    """All agents that a cluster has had. Agents are never removed, so their numbers stay valid.

    `member_name` gives an agent's name in the pool. The default is right for moot and serf.
    """

    def __init__(self, spec: ClusterSpec, member_name: Callable[[AgentSpec], str] | None = None) -> None:
        self._spec = spec
        self._member_name = member_name or spec.member_name
        self.agents: dict[str, AgentSpec] = {}
        self.members: list[str] = []
        """The names of the members. Clones come last, so that `moot-4` is always number 4."""
        self.names: list[str] = []
        """The names of all agents: the members, and then the client-only moot agents."""
        self.by_member: dict[str, str] = {}
        """The agent for each name in the pool."""
        self._by_address: dict[str, str] = {}
        self._by_host: dict[str, str] = {}
        self.add(spec.agents())

    def add(self, agents: Iterable[AgentSpec]) -> None:
        for agent in agents:
            self.agents[agent.name] = agent
            self.by_member.setdefault(self._member_name(agent), original_of(agent.name))
        members = [name for name, agent in self.agents.items() if agent.is_member]
        self._has_clients = any(self.agents[name].group.role == "client" for name in members)
        self.members = sorted(members, key=lambda name: CLONE in name)
        self.names = [*self.members, *(name for name, agent in self.agents.items() if not agent.is_member)]

    def place(self, name: str, address: str) -> None:
        """Note that an agent starts at a gossip address, `ip:port`."""
        self._by_address[address] = name
        host = address.rpartition(":")[0]
        if host != "127.0.0.1":  # agents share this address with each other, and with the rest of the machine
            self._by_host[host] = name

    def sender_at(self, address: str) -> str:
        """The agent that last started at an address, or that has its host to itself. Empty if there is none."""
        return self._by_address.get(address) or self._by_host.get(address.rpartition(":")[0], "")

    def new_agents(self, operation: op.Add | op.Clone) -> list[AgentSpec]:
        """The agents that a resolved operation would create. Pass them to `add` once they exist."""
        if isinstance(operation, op.Add):
            group = self.group_for(operation)
            last = max((agent.number for agent in self.agents.values() if agent.group.name == group.name), default=0)
            return [self._spec.agent(group, last + 1 + index) for index in range(operation.count)]
        clones = []
        for original in dict.fromkeys(map(original_of, operation.members)):
            number = 1 + sum(original_of(name) == original for name in self.agents)
            clones.append(replace(self.agents[original], name=f"{original}{CLONE}{number}"))
        return clones

    def restarted(self, operation: op.Restart) -> list[AgentSpec]:
        """The agents of a resolved restart, with its binary and configuration. Raises ConfigError."""
        changed = []
        for agent in (self.agents[name] for name in operation.members):
            binary, config = operation.binary or agent.group.binary, operation.config or agent.group.config
            changed.append(replace(agent, group=replace(agent.group, binary=binary, config=config)))
        return changed

    def after(self, operation: Operation) -> Roster:
        """The roster after an operation, which need not be resolved. This one stays unchanged. Raises ConfigError."""
        if not isinstance(operation, op.Add | op.Clone):
            return self
        try:
            resolved = self.resolve(operation)
        except Refused:  # only a run can tell which member `clone leader` means
            return self
        assert isinstance(resolved, op.Add | op.Clone)
        grown = copy(self)
        grown.agents, grown.by_member = dict(self.agents), dict(self.by_member)
        grown.add(self.new_agents(resolved))
        return grown

    def group_for(self, operation: op.Add) -> Group:
        """The group that gets the new members, with the operation's changes. Raises ConfigError."""
        group = self._find_group(operation.program)
        if operation.clients and group.role != "client":
            clients = (each for each in self._groups() if each.role == "client")
            group = next((each for each in clients if each.program == group.program), None) or clients_of(group)
        return replace(
            group,
            region=operation.region or group.region,
            datacenter=operation.datacenter or group.datacenter,
            config=operation.config or group.config,
            tags={**group.tags, **dict(operation.tags)},
        )

    def _groups(self) -> list[Group]:
        """The groups of the initial members, with the changes that restarts have made."""
        return [self.agents[name].group for name in self._spec.names]

    def _find_group(self, program: str | None) -> Group:
        """A program that no group runs gets a group with the first one's name."""
        groups = self._groups()
        if program is None:
            return groups[0]
        matches = [group for group in groups if group.program == program]
        if not matches and kind_of_program(program).has_recipe:
            matches = [group for group in groups if group.name == program]
        return matches[0] if matches else Group(name=groups[0].name, program=program)

    def as_spec(self, pools: Pools) -> ClusterSpec:
        """A cluster that begins with today's members, in today's pools. Clones are omitted."""
        members = [self.agents[name] for name in self.members if CLONE not in name]
        runs = itertools.groupby(members, key=lambda agent: agent.group)
        islands = pools.split([agent.name for agent in members])
        labels = tuple(self.agents[island[0]].label for island in islands) if self._spec.labels else ()
        join = self._spec.join or len(islands) < len(members)
        is_native = all(agent.group.program_kind.is_native for agent in members)
        return replace(
            self._spec,
            groups=tuple(replace(group, size=len(list(run))) for group, run in runs),
            clients=self._spec.moot_clients,
            join=join,
            start=self._spec.start if self._spec.start == "joins" or is_native else None,
            islands=tuple(islands) if join and (labels or len(islands) > 1) else (),
            labels=labels,
        )

    def agent_name(self, member: str) -> str:
        """The agent with this name in the pool. A member that the cluster did not start keeps its name."""
        return self.by_member.get(member, member)

    def member_name(self, agent: str) -> str:
        """The inverse of `agent_name`."""
        return self._member_name(self.agents[agent]) if agent in self.agents else agent

    def with_agent_names(self, selector: Selector) -> Selector:
        """Apply `agent_name` to the items of a selector."""
        return with_agent_names(selector, self.by_member)

    def resolve(self, operation: Operation) -> Operation:
        """Replace the selectors of an operation with names.

        Raises ConfigError if a member does not exist, and Refused if a member would only join itself, or if a
        fault would affect no link. Selectors by value are refused too, because a roster has no values.
        """
        if value_names(op.selectors_in(operation)):
            for item in op.names_in(operation):
                if not is_by_value(item):
                    self._agents(self.with_agent_names((item.removeprefix("!"),)))
            raise Refused("selectors by value need a running cluster")
        match operation := map_selectors(operation, self.with_agent_names):
            case op.LinkOperation(links=links):
                self._check_links(links)
                return map_selectors(operation, self._members)
            case op.Heal():
                return map_selectors(operation, self._members)
            case op.Partition(sides):
                return op.Partition(self._sides([self._members(side) for side in sides]))
            case op.Slow() | op.SetClock() | op.Flood() | op.Tag():
                return replace(operation, members=self._members(operation.members))
            case op.Kill() | op.Pause() | op.Resume() | op.Leave():
                return replace(operation, members=self._agents(operation.members))
            case op.StartOperation(members, via):
                return replace(operation, members=self._agents(members), via=self._members(via) if via else ())
            case op.Join(members, targets):
                return self._resolve_join(self._members(members), targets)
            case op.ForceLeave(member) | op.Prune(member):
                subject = select_one(member, self.members, has_clients=self._has_clients)
                return replace(operation, member=(subject,), by=self._members(operation.by))
            case op.PoolRequest():
                return replace(operation, by=self._members(operation.by))
            case op.Clear() | op.Add():
                return operation
            case _:
                assert_never(operation)

    def resolve_goal(self, goal: Goal) -> Goal:
        """Replace the selector of a goal with names. Raises ConfigError if a member does not exist."""
        if not isinstance(goal, MemberGoal):
            return goal
        return replace(goal, members=self._members(self.with_agent_names(goal.members)))

    def _members(self, selector: Selector) -> Selector:
        try:
            return _not_empty(selector, select(selector, self.members, has_clients=self._has_clients))
        except ConfigError:
            for item in (each.removeprefix("!") for each in selector):
                named = _selected(item, self.names)
                if named and not _selected(item, self.members) and named[-1] not in self.members:
                    raise ConfigError(
                        f"{named[-1]} is a client-only agent, which does not gossip; name a member of the pool"
                        " instead, or kill or pause the client"
                    ) from None
            raise

    def _agents(self, selector: Selector) -> Selector:
        return _not_empty(selector, select(selector, self.names, has_clients=self._has_clients))

    def _sides(self, sides: Sequence[Selector]) -> tuple[Selector, ...]:
        placed: set[str] = set()
        for side in sides:
            if twice := [name for name in side if name in placed]:
                raise ConfigError(f"{twice[0]} is on two sides of the partition")
            placed.update(side)
        if len(sides) == 1 and len(placed) == len(self.members):
            raise Refused("this partition separates nothing, because its only side has all members; leave some out")
        return tuple(sides)

    def _check_links(self, links: op.Links) -> None:
        if ALL in (links.source, links.to):  # this includes members that are added later
            return
        ends = {*self._members(links.source), *self._members(links.to)}
        if len(ends) == 1:
            raise Refused(f"{ends.pop()} has no link to itself; name another member at one end")

    def _resolve_join(self, members: Selector, targets: Selector) -> op.Join:
        """Targets with a dot or a colon are addresses, and stay as they are."""
        addresses = tuple(target for target in targets if "." in target or ":" in target)
        selector = tuple(target for target in targets if target not in addresses)
        resolved = (*(self._members(selector) if selector else ()), *addresses)
        joining = tuple(name for name in members if resolved != (name,))
        if not joining:
            raise Refused(f"{members[0]} cannot join itself; name another member")
        return op.Join(joining, resolved)


def _selected(item: str, names: Sequence[str]) -> Selector:
    try:
        return select((item,), names)
    except ConfigError:
        return ()


def _not_empty(selector: Selector, names: Selector) -> Selector:
    if not names:
        raise ConfigError(f"{format_selector(selector)} selects no member")
    return names
