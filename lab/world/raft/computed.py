"""Computes the voters from the member lists, as the leader of Nomad or Consul would.

This covers the servers that report no `raft_peers`: moot's agents, simulated ones, and those of other recipes.
"""

from collections import Counter
from collections.abc import Iterable
from itertools import islice
from math import inf
from typing import Final

from moot.lab.language.views import Status
from moot.lab.world.processes import Process
from moot.lab.world.raft.configuration import Configuration, Count
from moot.lab.world.values import VOTER
from moot.lab.world.world import World

LISTS_MAX: Final = 9
"""How many voters' lists stand for that of the leader. To ask hundreds after each change would take minutes."""


class ComputedVoters:
    """Changes a configuration as a leader would. A new server gets its vote after `promotion` seconds."""

    def __init__(self, world: World, configuration: Configuration, promotion: float) -> None:
        self._world = world
        self._configuration = configuration
        self._promotion = promotion
        self._due: dict[str, float] = {}
        """When each server without a vote gets one, if a majority keeps listing it as alive."""
        self._out_of_reach: set[str] = set()
        """The agents that no leader could reach when it last looked. They get no vote, even if it is due."""
        self._renewed: set[str] = set()
        """The agents that have lost their files, and with them their ids. A leader takes them for new servers."""
        self._removed: set[Process] = set()
        """The processes that a `force-leave` or a `prune` has named."""

    def note_wipe(self, agent: str) -> None:
        self._renewed.add(agent)

    def note_removal(self, process: Process) -> None:
        self._removed.add(process)

    def note_vote(self, agent: str, at: float) -> None:
        """A server has reported its vote, so it need not wait any longer."""
        if agent in self._due:
            self._due[agent] = at

    def note_leave(self, server: Process, before: Count) -> None:
        """Remove a server that has left in reach of a majority. Polls may show that late, or never."""
        is_polled = not server.start.capabilities.is_observed_in_process
        if is_polled and before.has_majority and before.size < len(before.voters):
            self._configuration.remove(server.agent)

    def promote(self, until: float) -> None:
        """Admit the servers that are due by a time, unless they report that they have no vote."""
        for server in [self._world.latest[agent] for agent, due in self._due.items() if due <= until]:
            has_vote = all(vote.text == "true" for vote in server.values.get(VOTER, [])[-1:])
            if has_vote and server.agent not in self._out_of_reach:
                self._configuration.admit(server)
                del self._due[server.agent]

    def unsettled(self, count: Count) -> list[str]:
        """The servers on which a leader may have to act, even if no list has changed."""
        moved = {agent for agent in count.connected if self._configuration.has_moved(count.servers[agent])}
        return sorted(count.servers.keys() - (count.connected - self._renewed - moved))

    def reconcile(self, count: Count, agents: Iterable[str], at: float) -> None:
        """With a majority, remove each of these servers if it is gone, or prepare a vote for it if it is alive."""
        for agent in agents:
            server, due = count.servers[agent], self._due.pop(agent, None)
            if server.is_awake and count.connected - self._configuration.links.cuts(agent).either_way:
                self._out_of_reach.discard(agent)
            else:
                self._out_of_reach.add(agent)
            if count.has_majority and self._reconcile(count, server):
                self._due[agent] = at + self._time_to_vote(server) if due is None else due

    def _reconcile(self, count: Count, server: Process) -> bool:
        """Return whether the server waits for a vote."""
        agent, configuration = server.agent, self._configuration
        observers = islice((each for each in count.servers if each in count.connected and each != agent), LISTS_MAX)
        statuses, half = Counter(self._status(each, server) for each in observers), min(count.size, LISTS_MAX) / 2
        is_alive = server.exit is None and statuses[Status.ALIVE] > half
        # a voter that has restarted may never have heard of the server
        is_gone = statuses[Status.LEFT] > 0 and statuses[Status.LEFT] + statuses[Status.NONE] > half
        has_others = any(configuration.address_of(each) is not None for each in count.voters - {agent})
        has_moved = configuration.has_moved(server) and (is_alive or not has_others)
        is_new = (has_moved or agent in self._renewed) and agent not in self._out_of_reach
        if is_new:
            self._renewed.discard(agent)
            configuration.set_wiped(agent, False)
        if has_others and (is_gone or is_new):
            configuration.remove(agent)
        elif is_new:  # the only voter cannot remove itself
            configuration.admit(server)
        return is_alive and configuration.address_of(agent) is None

    def _time_to_vote(self, server: Process) -> float:
        """Only autopilot lets a new server wait. A recipe without the value `voter` is taken to have none."""
        reports_vote = VOTER in self._world.value_names.get(server.program, ())
        return self._promotion if reports_vote or server.start.capabilities.is_observed_in_process else 0.0

    def _status(self, observer: str, server: Process) -> Status:
        """A server that the observer has ceased to list counts as left. If no list can say `left`, the steps do."""
        world = self._world
        process = world.latest[observer]
        capabilities = process.start.capabilities
        if not (capabilities.has_list and capabilities.has_left) and (server.has_left or server in self._removed):
            return Status.LEFT
        if status := world.claims.current(observer).get(server.agent):
            return status
        if not capabilities.has_list:
            return Status.ALIVE
        return Status.LEFT if world.has_listed(process, server.agent, inf) else Status.NONE
