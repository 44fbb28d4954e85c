"""Changes the number of members in a scenario, without changing what its steps mean."""

from collections.abc import Sequence

from msgspec.structs import replace

from moot.gossip.errors import ConfigError
from moot.gossip.text import count
from moot.lab.model.goals import MemberGoal
from moot.lab.model.operations import Add, Clone, Operation, Partition, selectors_in
from moot.lab.model.operations.syntax import format_operation
from moot.lab.model.roster import Roster
from moot.lab.model.scenario import AnyStep, RandomFaults, Scenario, Step
from moot.lab.model.selectors import CLONE, Selector, format_selector, numbered, select, value_names
from moot.lab.model.spec import SIZE_MAX, ClusterSpec


def resized(scenario: Scenario, size: int) -> tuple[Scenario, list[str]]:
    """A copy with `size` members, and a sentence about the new sides of each partition. Raises ConfigError.

    Steps keep their members. If a partition names all members, its sides share the new ones in proportion.
    """
    cluster = scenario.cluster
    if size == cluster.size:
        return scenario, []
    _check_cluster(cluster, size)
    resizer = _Resizer(cluster, cluster.with_size(size))
    steps = []
    for number, step in enumerate(scenario.steps, 1):
        try:
            steps.append(resizer.step(step, number))
        except ConfigError as error:
            raise ConfigError(f"cannot resize to {count(size, 'member')}: step {number}: {error}") from None
    return replace(scenario, cluster=cluster.with_size(size), steps=tuple(steps)), resizer.notes


def _check_cluster(cluster: ClusterSpec, size: int) -> None:
    if not 1 <= size <= SIZE_MAX:
        raise ConfigError(f"choose a size between 1 and {SIZE_MAX}")
    if len(cluster.groups) > 1:
        raise ConfigError("cannot resize a scenario with groups; change their sizes in the file")
    if cluster.islands:
        raise ConfigError("cannot resize a scenario with islands; change `size` and `islands` in the file")


class _Resizer:
    """Adapts the steps of one scenario, which must be passed in order, because steps can create members."""

    def __init__(self, old: ClusterSpec, new: ClusterSpec) -> None:
        self._old_names = old.names
        self._new_names = new.names
        self._clients = {agent.name for agent in old.agents() if not agent.is_server}
        self._old = Roster(old)
        self._new = Roster(new)
        self.notes: list[str] = []

    def step(self, step: AnyStep, number: int) -> AnyStep:
        if isinstance(step, Step):
            return replace(step, do=tuple(self._operation(operation, number) for operation in step.do))
        if isinstance(step, RandomFaults):
            self._check(step.members)
        elif isinstance(step.until, MemberGoal):
            self._check(step.until.members)
        return step

    def _operation(self, operation: Operation, number: int) -> Operation:
        for selector in selectors_in(operation):
            self._check(selector)
        if value_names(selectors_in(operation)):  # its members are known only during the run
            return operation
        if isinstance(operation, Add | Clone):
            for roster in (self._old, self._new):
                resolved = roster.resolve(operation)
                assert isinstance(resolved, Add | Clone)
                roster.add(roster.new_agents(resolved))
        if isinstance(operation, Partition):
            operation = self._partition(operation)
            *others, last = (str(len(side)) for side in _sides(operation, self._new))
            sizes = f"{', '.join(others)} and {last}" if others else last
            self.notes.append(f"step {number}: `{format_operation(operation)}` has sides of {sizes} members")
        return operation

    def _check(self, selector: Selector) -> None:
        """Raises ConfigError if a selector would lose a member, or would mean another one."""
        selector = self._old.with_agent_names(selector)
        for item in (item.removeprefix("!") for item in selector):
            before, after = (_selected((item,), roster.names) for roster in (self._old, self._new))
            if self._clients.intersection(before) - set(after):
                raise ConfigError(f"`{item}` selects a client, whose number would change; use its name")
            if _selected((item,), self._old_names):
                if not _selected((item,), self._new_names):
                    raise ConfigError(f"`{item}` names a member that would not exist; choose a larger size")
            elif CLONE not in item and _selected((item,), self._old.members):
                raise ConfigError(f"`{item}` names an added member, whose number would change; edit the file")
        if _selected(selector, self._old.names) and not _selected(selector, self._new.names):
            raise ConfigError(f"`{format_selector(selector)}` would select no member; choose a larger size")

    def _partition(self, partition: Partition) -> Partition:
        before = _sides(partition, self._old)
        after = _sides(partition, self._new)
        if len(after) < len(before):
            raise ConfigError(f"`{format_operation(partition)}` would lose a side; choose a larger size")
        if len(after) == len(before):
            return partition
        *named, unnamed = after
        numbers = {name: number for number, name in enumerate(self._new.members, 1)}
        groups = []
        placed = named_so_far = 0
        for side in named:
            named_so_far += len(side)
            end = round(len(unnamed) * named_so_far / (len(numbers) - len(unnamed)))
            groups.append(numbered(sorted(numbers[name] for name in (*side, *unnamed[placed:end]))))
            placed = end
        return Partition(tuple(groups))


def _selected(selector: Selector, names: Sequence[str]) -> Selector:
    """Like `select`, but the result is empty if a member does not exist."""
    try:
        return select(selector, names)
    except ConfigError:
        return ()


def _sides(partition: Partition, roster: Roster) -> list[Selector]:
    """The members on each side. The last side has those that the partition does not name, if there are any."""
    sides = [select(roster.with_agent_names(group), roster.members) for group in partition.groups]
    named = {name for side in sides for name in side}
    unnamed = tuple(name for name in roster.members if name not in named)
    return [*sides, unnamed] if unnamed else sides
