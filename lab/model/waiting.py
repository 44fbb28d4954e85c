"""Whether a cluster has reached a goal, and if it has not, what stands in the way."""

from collections.abc import Iterator, Mapping, Sequence, Set
from dataclasses import dataclass, field
from typing import Final, assert_never

from msgspec.structs import replace

from moot.gossip.errors import ConfigError
from moot.gossip.faults.model import FORGED_NAMES
from moot.gossip.record import Transport
from moot.gossip.text import count, natural, printable
from moot.lab.model.backend import ProcessState
from moot.lab.model.connectivity import Connectivity
from moot.lab.model.coverage import MOOT, Coverage, Observable
from moot.lab.model.errors import Unsupported
from moot.lab.model.goals import (
    NO_VIEWS,
    Agreed,
    Goal,
    Groups,
    HasStatus,
    HasValue,
    ValueGoal,
    value_name_of,
)
from moot.lab.model.operations.faults import ActiveFaults
from moot.lab.model.selectors import (
    ALL,
    LEADER,
    format_selector,
    original_of,
    select,
    select_with_external,
    with_agent_names,
)
from moot.lab.model.symptoms import Claim, Obstacle, Symptom, Truth
from moot.lab.model.values import CurrentValues, no_values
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
class Situation:
    """The views, processes and faults of a cluster at one moment.

    The methods raise ConfigError for a number or pattern that selects no member, and Unsupported if no member has the
    view or the values that a goal needs.
    """

    views: Views
    """The views of the members that are running and not paused."""
    members: Sequence[str]
    processes: Mapping[str, ProcessState]
    """The state of each member and client."""
    coverage: Mapping[str, Coverage] = field(default_factory=dict)
    """The coverage of each member. The default is that of moot's agents."""
    left: Set[str] = frozenset()
    """The members whose latest process has left."""
    strangers: Set[str] = frozenset()
    """The members that an agent has listed at some time, but that the cluster did not start."""
    external: Set[str] = frozenset()
    """The strangers that can be real agents. The others were forged or invented."""
    unreadable: Set[str] = frozenset()
    """The members whose lists cannot be read at the moment."""
    outdated: Mapping[tuple[str, str], Claim] = field(default_factory=dict)
    """The entries that say `alive` but do not count as such, by observer and subject."""
    faults: ActiveFaults = ()
    transports: Mapping[str, Sequence[Transport]] = field(default_factory=dict)
    with_quorum: Set[str] = frozenset()
    """The agents that belong to a connected majority. It may be empty if no list depends on that."""
    pool_of: Mapping[str, Set[str]] = field(default_factory=dict)
    """The pool of each running agent. It may be empty in the same case."""
    agent_names: Mapping[str, str] = field(default_factory=dict)
    """The agent for each name in the pool, such as `moot-3.global`."""
    values: CurrentValues = field(default_factory=CurrentValues)

    def is_reached(self, goal: Goal) -> bool:
        """Whether all agents have started, all lists can be read, and the goal holds in them."""
        return next(self._obstacles(goal), None) is None

    def obstacles(self, goal: Goal) -> list[Obstacle]:
        """The first reasons why a goal is not reached. The list is empty if it is reached."""
        found = [replace(obstacle, text=printable(obstacle.text)) for obstacle in self._obstacles(goal)]
        if len(found) > LINES_MAX:
            found[LINES_MAX - 1 :] = [replace(found[LINES_MAX - 1], text=f"and {len(found) - LINES_MAX + 1} more")]
        return found

    def _obstacles(self, goal: Goal) -> Iterator[Obstacle]:
        viewless = {name for name, each in self.coverage.items() if Observable.MEMBERS not in each.observables}
        if isinstance(goal, ValueGoal):
            if not any(Observable.VALUES in each.observables for each in self.coverage.values()):
                raise no_values(value_name_of(goal))
        elif len(viewless) == len(self.members):
            raise Unsupported(NO_VIEWS)
        if starting := [name for name, state in self.processes.items() if state is ProcessState.NEW]:
            yield Obstacle(f"still starting: {_some(starting)}", Symptom("", starting[0], Truth.RUNNING, Claim.LATE))
        if isinstance(goal, ValueGoal):
            yield from self._wrong_values(goal) if isinstance(goal, HasValue) else self._missing_leader()
            return
        if unreadable := [name for name in self.views if name in self.unreadable]:
            text = f"the member list of {_some(unreadable)} cannot be read"
            yield Obstacle(text, Symptom("", unreadable[0], Truth.RUNNING, Claim.UNREADABLE))
        if not self.views:
            yield Obstacle("no agent with a view is running", Symptom("", "", Truth.DEAD, Claim.MISSING))
            return
        match goal:
            case Agreed():
                views = self._counted_views(viewless)
                yield from self._disagreements(self._with_minorities_updated(views) if self.with_quorum else views)
                yield from self._wrong_clients()
            case Groups(wanted):
                yield from self._wrong_groups(self._with_minorities_updated(self._counted_views(viewless)), wanted)
            case HasStatus(members, status):
                for name in select_with_external(with_agent_names(members, self.agent_names), self.members):
                    yield from self._wrong_statuses(name, status)
            case _:
                assert_never(goal)

    def _wrong_values(self, goal: HasValue) -> Iterator[Obstacle]:
        values = self.values.of(goal.name)
        if not values:
            yield _unreported(goal.name)
            return
        selector = with_agent_names(goal.members, self.agent_names)
        agents = list(values) if selector == ALL else select(selector, self.members)
        if not agents:
            raise ConfigError(f"{format_selector(goal.members)} selects no member")
        for agent in agents:
            if agent not in values:
                text = f"{self._describe(agent)}, and reports no {goal.name}"
                yield Obstacle(text, Symptom(agent, goal.name, Truth.CONNECTED, Claim.EMPTY))
            elif values[agent] is None:
                text = f"the {goal.name} of {agent} cannot be read"
                yield Obstacle(text, Symptom(agent, goal.name, Truth.CONNECTED, Claim.UNREADABLE))
            elif values[agent] != goal.value:
                text = f"{agent} has the {goal.name} {values[agent]!r}"
                yield Obstacle(text, Symptom(agent, goal.name, Truth.CONNECTED, Claim.DIFFERENT))

    def _missing_leader(self) -> Iterator[Obstacle]:
        votes = self.values.of(LEADER)
        links = Connectivity(self.faults, self.members, self.transports)
        if not votes:
            yield _unreported(LEADER)
        elif self.values.leader(lambda voter, named: named not in links.cuts(voter).either_way) is None:
            text = f"no majority has a leader that is running and within reach: {self.values.describe(LEADER)}"
            is_hidden = 2 * sum(value is None for value in votes.values()) >= len(votes)
            claim = Claim.UNREADABLE if is_hidden else Claim.DIFFERENT
            yield Obstacle(text, Symptom("", LEADER, Truth.CONNECTED, claim))

    def _counted_views(self, viewless: Set[str]) -> Views:
        """The views without outdated entries, and without viewless members, which may not be part of the pool."""
        ignored = dict.fromkeys(self.views, viewless)
        running = set(map(original_of, self.views))
        for observer, subject in self.outdated:
            if observer in ignored and subject in running:
                ignored[observer] = ignored[observer] | {subject}
        return {
            observer: {name: view[name] for name in view.keys() - ignored[observer]} if ignored[observer] else view
            for observer, view in self.views.items()
        }

    def _with_minorities_updated(self, views: Views) -> Views:
        """A list that changes only with a majority may be out of date without one, so take the truth instead."""
        frozen = [name for name in views if self._needs_majority(name) and name not in self.with_quorum]
        links = Connectivity(self.faults if frozen else (), views, self.transports)
        updated = dict(views)
        for name in frozen:
            reached = links.connected_to([name], views.keys() & self.pool_of.get(name, views.keys()))
            updated[name] = dict.fromkeys(map(original_of, reached), Status.ALIVE)
        return updated

    def _needs_majority(self, observer: str) -> bool:
        return self.coverage.get(observer, MOOT).needs_majority

    def _disagreements(self, views: Views) -> Iterator[Obstacle]:
        if agreed(views, self.external):
            return
        running = set(map(original_of, views))
        named: set[str] = set()
        for view in views.values():  # one view at a time, because `is_reached` needs only the first obstacle
            for name in sorted((alive_in(view) ^ running) - named, key=natural):
                named.add(name)
                wrong = [agent for agent in views if (views[agent].get(name) is Status.ALIVE) != (name in running)]
                if name in self.views and name not in running:
                    text = f"{name} is in another group, but {self._opinions(name, wrong)}"
                    yield Obstacle(text, self._symptom(wrong[0], name))
                elif name not in self.external:
                    yield self._obstacle(name, "but", wrong)
                elif len(wrong) < len(views):
                    yield self._obstacle(name, "and the agents disagree:", list(views))

    def _wrong_groups(self, views: Views, wanted: int) -> Iterator[Obstacle]:
        pools = groups(views)
        if len(pools) != wanted:
            listed = "; ".join(_some(pool) for pool in pools[:NAMES_MAX])
            text = f"the agents form {count(len(pools), 'group')}, not {wanted}: {listed}"
            if len(pools) > wanted:
                yield Obstacle(text, self._symptom(pools[0][0], pools[-1][0]))
            else:
                yield Obstacle(text, Symptom(pools[0][0], pools[0][-1], Truth.UNREACHABLE, Claim.ALIVE))
            return
        links = Connectivity(self.faults, views, self.transports)
        for first, *others in pools:
            yield from self._disagreements({name: views[name] for name in (first, *others)})
            reached = links.reached_from([first], views.keys())
            if cut_off := [name for name in others if name not in reached]:
                text = f"{first} cannot reach {_some(cut_off)}, but {self._opinions(first, cut_off)}"
                yield Obstacle(text, Symptom(cut_off[0], first, Truth.UNREACHABLE, Claim.ALIVE))

    def _wrong_statuses(self, name: str, status: Status) -> Iterator[Obstacle]:
        if name not in self.members and name not in self.strangers:  # a misspelt name must not count as `gone`
            text = f"{name} is not an agent of this cluster, and no agent has ever listed it"
            yield Obstacle(text, Symptom("", name, Truth.NONEXISTENT, Claim.UNLISTED))
            return
        if self.coverage.get(name, MOOT).sends_heartbeats:
            observers = self._quorum(name)
        else:
            observers = [each for each in self.views if each in self.with_quorum or not self._needs_majority(each)]
        if wrong := [observer for observer in observers or self.views if not self._shows(observer, name, status)]:
            yield self._obstacle(name, "and" if observers else "there is no connected majority, and", wrong)

    def _wrong_clients(self) -> Iterator[Obstacle]:
        clients = [name for name, coverage in self.coverage.items() if coverage.sends_heartbeats]
        running = {original_of(name) for name in clients if self.processes[name] is ProcessState.RUNNING}
        for name in dict.fromkeys(map(original_of, clients)):
            is_running = name in running
            if wrong := [each for each in self._quorum(name) if self._shows(each, name, Status.ALIVE) != is_running]:
                yield self._obstacle(name, "but", wrong)

    def _quorum(self, client: str) -> list[str]:
        """The servers whose lists can follow the heartbeats of a client."""
        program = self.coverage[client].program
        return [name for name in self.views if name in self.with_quorum and self.coverage[name].program == program]

    def _shows(self, observer: str, name: str, status: Status) -> bool:
        equivalents = self.coverage.get(observer, MOOT).equivalents(status)
        return self.views[observer].get(name, Status.NONE) in equivalents and (observer, name) not in self.outdated

    def _obstacle(self, name: str, conjunction: str, observers: Sequence[str]) -> Obstacle:
        text = f"{self._describe(name)}, {conjunction} {self._opinions(name, observers)}"
        return Obstacle(text, self._symptom(observers[0], name))

    def _describe(self, name: str) -> str:
        if name in self.processes:
            has_running_clone = name not in self.views and name in map(original_of, self.views)
            return f"a clone of {name} is running" if has_running_clone else f"{name} {_STATES[self.processes[name]]}"
        if name in self.external:
            return f"{name} was not started by this cluster"
        return f"{name} is a forged member" if name in FORGED_NAMES else f"{name} never existed"

    def _symptom(self, observer: str, name: str) -> Symptom:
        state = self.processes.get(name)
        if state is ProcessState.RUNNING or name in self.external or name in map(original_of, self.views):
            truth = Truth.RUNNING
        elif state is ProcessState.PAUSED:
            truth = Truth.PAUSED
        elif state is None:
            truth = Truth.NONEXISTENT
        else:
            truth = Truth.LEFT if name in self.left else Truth.DEAD
        return Symptom(observer, name, truth, self._claim(observer, name))

    def _claim(self, observer: str, name: str) -> Claim:
        return self.outdated.get((observer, name)) or Claim.of(self.views[observer].get(name, Status.NONE))

    def _opinions(self, name: str, observers: Sequence[str]) -> str:
        by_claim: dict[Claim, list[str]] = {}
        for observer in observers:
            by_claim.setdefault(self._claim(observer, name), []).append(observer)
        return "; ".join(
            claim.sentence(_some(agents), "it", plural=len(agents) > 1) for claim, agents in by_claim.items()
        )


def _unreported(name: str) -> Obstacle:
    return Obstacle(f"no running member reports a value `{name}`", Symptom("", name, Truth.CONNECTED, Claim.EMPTY))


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
    if len(lines) > LINES_MAX:
        lines[LINES_MAX - 1 :] = [f"and {len(lines) - LINES_MAX + 1} more"]
    return [printable(line) for line in lines]


def _some(names: Sequence[str]) -> str:
    if len(names) <= NAMES_MAX + 1:
        return ", ".join(names)
    return f"{', '.join(names[:NAMES_MAX])} and {len(names) - NAMES_MAX} others"
