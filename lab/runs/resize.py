"""Changes the number of members in a scenario, without changing what its steps mean."""

from collections.abc import Sequence

from msgspec.structs import replace

from moot.common.errors import ConfigError
from moot.common.text import count
from moot.lab.language.operations import Partition
from moot.lab.language.roster import Roster
from moot.lab.language.scenario import Scenario
from moot.lab.language.selectors import CLONE, Selector, format_selector, select, selector_for, value_names
from moot.lab.language.spec import SIZE_MAX, ClusterSpec
from moot.lab.language.syntax import format_operation
from moot.lab.language.walk import Part, Visit, rewrite, selectors_of, walk


def resized(scenario: Scenario, size: int) -> tuple[Scenario, list[str]]:
    """A copy with `size` members, and a sentence about the new sides of each partition. Raises ConfigError.

    Steps keep their members. If a partition names all members, its sides share the new ones in proportion.
    """
    cluster = scenario.cluster
    if size == cluster.size:
        return scenario, []
    _check_cluster(cluster, size)
    target = replace(scenario, cluster=cluster.with_size(size))
    new_rosters = (visit.roster for visit in walk(target))
    notes = []

    def resize(visit: Visit) -> Part:
        part, old, new = visit.part, visit.roster, next(new_rosters)
        try:
            for selector in selectors_of(part):
                _check_selector(old.with_agent_names(selector), old, new, cluster.size, size)
            # the members of a selector by value are known only during the run
            if isinstance(part, Partition) and not value_names(part.sides):
                part = _partition(part, old, new)
                notes.append(f"step {visit.number}: {_describe(part, new)}")
        except ConfigError as error:
            raise ConfigError(f"cannot resize to {count(size, 'member')}: step {visit.number}: {error}") from None
        return part

    return replace(rewrite(scenario, resize), cluster=target.cluster), notes


def _check_cluster(cluster: ClusterSpec, size: int) -> None:
    if not 1 <= size <= SIZE_MAX:
        raise ConfigError(f"choose a size between 1 and {SIZE_MAX}")
    if len(cluster.groups) > 1:
        raise ConfigError("cannot resize a scenario with groups; change their sizes in the file")
    if cluster.islands:
        raise ConfigError("cannot resize a scenario with islands; change `size` and `islands` in the file")


def _check_selector(selector: Selector, old: Roster, new: Roster, old_size: int, new_size: int) -> None:
    """Raises ConfigError if a selector would lose a member, or would mean another one. Sizes exclude clients."""
    for item in (item.removeprefix("!") for item in selector):
        lost = set(_selected((item,), old.names)).difference(_selected((item,), new.names))
        if any(not old.agents[name].is_server for name in lost):
            raise ConfigError(f"`{item}` selects a client, whose number would change; use its name")
        if _selected((item,), old.members[:old_size]):
            if not _selected((item,), new.members[:new_size]):
                raise ConfigError(f"`{item}` names a member that would not exist; choose a larger size")
        elif CLONE not in item and any(old.agents[name].is_server for name in _selected((item,), old.members)):
            raise ConfigError(f"`{item}` names an added member or a client, whose number would change; edit the file")
    if _selected(selector, old.names) and not _selected(selector, new.names):
        raise ConfigError(f"`{format_selector(selector)}` would select no member; choose a larger size")


def _partition(partition: Partition, old: Roster, new: Roster) -> Partition:
    """A partition with as many sides as before. Raises ConfigError."""
    before = _sides(partition, old)
    after = _sides(partition, new)
    if len(after) < len(before):
        raise ConfigError(f"`{format_operation(partition)}` would lose a side; choose a larger size")
    if len(after) == len(before):
        return partition
    *named, unnamed = after
    sides = []
    placed = named_so_far = 0
    for side in named:
        named_so_far += len(side)
        end = round(len(unnamed) * named_so_far / (len(new.members) - len(unnamed)))
        sides.append(selector_for((*side, *unnamed[placed:end]), new.members))
        placed = end
    return Partition(tuple(sides))


def _describe(partition: Partition, roster: Roster) -> str:
    *others, last = (str(len(side)) for side in _sides(partition, roster))
    sizes = f"{', '.join(others)} and {last}" if others else last
    return f"`{format_operation(partition)}` has sides of {sizes} members"


def _selected(selector: Selector, names: Sequence[str]) -> Selector:
    """Like `select`, but the result is empty if a member does not exist."""
    try:
        return select(selector, names)
    except ConfigError:
        return ()


def _sides(partition: Partition, roster: Roster) -> list[Selector]:
    """The members on each side. The last side has those that the partition does not name, if there are any."""
    sides = [select(roster.with_agent_names(side), roster.members) for side in partition.sides]
    named = {name for side in sides for name in side}
    unnamed = tuple(name for name in roster.members if name not in named)
    return [*sides, unnamed] if unnamed else sides
