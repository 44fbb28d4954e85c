"""Whether a cluster has reached a goal, and if it has not, what stands in the way."""

from collections.abc import Iterator, Mapping, Sequence, Set
from dataclasses import dataclass, field
from typing import Final, assert_never

from msgspec.structs import replace

from moot.gossip.faults.model import FORGED_NAMES
from moot.gossip.text import count, natural, printable
from moot.lab.model import goals
from moot.lab.model.backend import ProcessState
from moot.lab.model.errors import Unsupported
from moot.lab.model.goals import Agreed, Goal, Groups, HasStatus
from moot.lab.model.operations import Pause
from moot.lab.model.operations.faults import ActiveFaults
from moot.lab.model.operations.syntax import format_operation
from moot.lab.model.selectors import original_of, select_with_external, with_agent_names
from moot.lab.model.views import Status, Views, agreed, alive_in, groups

LINES_MAX: Final = 8
NAMES_MAX: Final = 4
"""How many agents a sentence names. It counts the others."""
_STATES: Final = {
    ProcessState.NEW: "is starting",
    ProcessState.RUNNING: "is running",
    ProcessState.PAUSED: "is paused",
    ProcessState.ENDED: "has exited",
}


@dataclass(frozen=True, kw_only=True)
class ClusterState:
    """The views, processes and faults of a cluster at one moment.

    The methods raise ConfigError for a number or pattern that selects no member, and Unsupported if no member has a
    view.
    """

    views: Views
    """The views of the members that are running and not paused."""
    members: Sequence[str]
    processes: Mapping[str, ProcessState]
    """The state of each member and client."""
    external: Set[str] = frozenset()
    """The members that an agent has listed at some time, but that the cluster did not start."""
    viewless: Set[str] = frozenset()
    """The members whose programs reveal no member list."""
    unreadable: Set[str] = frozenset()
    """The members whose lists cannot be read at the moment."""
    faults: ActiveFaults = ()
    agent_names: Mapping[str, str] = field(default_factory=dict)
    """The agent for each name in the pool, such as `moot-3.global`."""

    @property
    def fault_texts(self) -> list[str]:
        """The active faults and pauses, written as operations."""
        pauses = [Pause((name,)) for name, state in self.processes.items() if state is ProcessState.PAUSED]
        return [format_operation(fault) for fault in (*self.faults, *pauses)]

    def is_reached(self, goal: Goal) -> bool:
        """Whether all agents have started, and the goal holds."""
        holds = goals.is_reached(self._renamed(goal), self._views_for(goal), self.members, self.external)
        return holds and ProcessState.NEW not in self.processes.values()

    def obstacles(self, goal: Goal) -> list[str]:
        """Sentences that say why a goal is not reached. The list is empty if it is reached."""
        if self.is_reached(goal):
            return []
        found = []
        if starting := [name for name, state in self.processes.items() if state is ProcessState.NEW]:
            found.append(f"still starting: {_some(starting)}")
        if unreadable := [name for name in self.views if name in self.unreadable]:
            found.append(f"the member list of {_some(unreadable)} cannot be read, so it may be out of date")
        if self.views:
            found += self._differences(self._renamed(goal), self._views_for(goal))
        else:
            found.append("no agent with a view is running")
        return _shortened(found)

    def _renamed(self, goal: Goal) -> Goal:
        if not isinstance(goal, HasStatus):
            return goal
        return replace(goal, members=with_agent_names(goal.members, self.agent_names))

    def _views_for(self, goal: Goal) -> Views:
        if len(self.viewless) == len(self.members):
            raise Unsupported(goals.NO_VIEWS)
        if not self.viewless or isinstance(goal, HasStatus):
            return self.views
        return {  # members without a view may or may not be part of the pool
            observer: {name: view[name] for name in view.keys() - self.viewless}
            for observer, view in self.views.items()
        }

    def _differences(self, goal: Goal, views: Views) -> Iterator[str]:
        match goal:
            case Agreed():
                yield from self._disagreements(views)
            case Groups(wanted):
                pools = groups(views)
                if len(pools) != wanted:
                    yield f"the agents form {count(len(pools), 'group')}, not {wanted}"
                for pool in pools:
                    alive = _some(sorted(alive_in(views[pool[0]]), key=natural)) or "no member"
                    has_agreed = agreed({name: views[name] for name in pool}, self.external)
                    problem = "" if has_agreed else ", but a group must see exactly its own agents"
                    yield f"{_some(pool)} {'sees' if len(pool) == 1 else 'see'} {alive} as alive{problem}"
            case HasStatus(members, status):
                for name in select_with_external(members, self.members):
                    if name not in self.members and name not in self.external:
                        yield f"{name} is not an agent of this cluster, and no agent has ever listed it"
                    elif wrong := [
                        agent for agent, view in views.items() if view.get(name, Status.NONE) is not status
                    ]:
                        yield f"{self._describe(name)}, and {self._opinions(name, wrong)}"
            case _:
                assert_never(goal)

    def _disagreements(self, views: Views) -> Iterator[str]:
        running = set(map(original_of, views))
        alive = {observer: alive_in(view) for observer, view in views.items()}
        for name in sorted(running.union(*alive.values()), key=natural):
            wrong = [observer for observer in views if (name in alive[observer]) != (name in running)]
            if name in self.external and name not in FORGED_NAMES:
                if len(wrong) < len(views):
                    yield f"{self._describe(name)}, and the agents disagree: {self._opinions(name, list(views))}"
            elif wrong:
                yield f"{self._describe(name)}, but {self._opinions(name, wrong)}"

    def _describe(self, name: str) -> str:
        if name in self.processes:
            has_running_clone = name not in self.views and name in map(original_of, self.views)
            return f"a clone of {name} is running" if has_running_clone else f"{name} {_STATES[self.processes[name]]}"
        return f"{name} is a forged member" if name in FORGED_NAMES else f"{name} was not started by this cluster"

    def _opinions(self, name: str, observers: Sequence[str]) -> str:
        by_status: dict[Status, list[str]] = {}
        for observer in observers:
            by_status.setdefault(self.views[observer].get(name, Status.NONE), []).append(observer)
        return "; ".join(_opinion(agents, status) for status, agents in by_status.items())


def describe_views(views: Views) -> list[str]:
    """A line for each distinct view, such as `view of a, b: a, b alive; c failed`."""
    observers: dict[frozenset[tuple[str, Status]], list[str]] = {}
    for observer, view in views.items():
        observers.setdefault(frozenset(view.items()), []).append(observer)
    lines = []
    for names in observers.values():
        view = views[names[0]]
        members = {status: sorted((name for name in view if view[name] is status), key=natural) for status in Status}
        statuses = "; ".join(f"{_some(listed)} {status}" for status, listed in members.items() if listed)
        lines.append(f"view of {_some(names)}: {statuses or 'empty'}")
    return _shortened(lines)


def _shortened(lines: list[str]) -> list[str]:
    if len(lines) > LINES_MAX:
        lines = [*lines[: LINES_MAX - 1], f"and {len(lines) - LINES_MAX + 1} more"]
    return [printable(line) for line in lines]


def _opinion(observers: Sequence[str], status: Status) -> str:
    is_one = len(observers) == 1
    if status is Status.NONE:
        return f"{_some(observers)} {'does' if is_one else 'do'} not list it"
    return f"{_some(observers)} {'sees' if is_one else 'see'} it as {status}"


def _some(names: Sequence[str]) -> str:
    if len(names) <= NAMES_MAX + 1:
        return ", ".join(names)
    return f"{', '.join(names[:NAMES_MAX])} and {len(names) - NAMES_MAX} others"
