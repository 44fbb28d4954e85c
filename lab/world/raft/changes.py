"""Records each change of the voters, and finds the times at which few of them were left."""

from collections.abc import Callable, Collection, Iterator
from itertools import pairwise
from math import inf
from typing import Final, NamedTuple

from moot.common.text import count
from moot.lab.language.views import Status
from moot.lab.world.processes import Process
from moot.lab.world.raft.configuration import Configuration, Count, place_of
from moot.lab.world.world import World

SHOWN_VOTERS_MAX: Final = 7
"""With more voters than this, a change gets no row. Such a pool tests gossip, and one step would cause dozens."""


class VoterChange(NamedTuple):
    """At a time in seconds, the voters of one place ceased to be those `before`."""

    at: float
    before: frozenset[str]
    after: Count
    newcomer: Process | None = None
    """The added server whose start has caused the change, if any. Of several, it is the latest."""

    @property
    def added(self) -> frozenset[str]:
        return self.after.voters - self.before

    @property
    def removed(self) -> frozenset[str]:
        return self.before - self.after.voters

    def describe(self, listed: Callable[[Collection[str]], str]) -> str:
        """A text such as `voters: 1,2 (3 was removed)`."""
        parts = (
            f"{listed(agents)} {'was' if len(agents) == 1 else 'were'} {verb}"
            for verb, agents in (("removed", self.removed), ("added", self.added))
            if agents
        )
        return f"voters{place_of(self.after.oldest)}: {listed(self.after.voters)} ({'; '.join(parts)})"


class Dip(NamedTuple):
    """The voters of one place were fewer than a majority of their first number: `fewest` for so many `seconds`."""

    fewest: Count
    seconds: float
    lasts_to_end: bool

    def __str__(self) -> str:
        length = f"for {self.seconds:.1f}s" + (", until the end" if self.lasts_to_end else "")
        return f"Raft{place_of(self.fewest.oldest)} had only {count(len(self.fewest.voters), 'voter')} {length}"


class VoterChanges:
    """Call `follow` whenever the configuration may have changed."""

    def __init__(self, world: World, configuration: Configuration) -> None:
        self.all: list[VoterChange] = []
        """In order. The first votes of the servers with which the cluster began are no change."""
        self.shown: list[VoterChange] = []
        """Those that the timeline and the page show."""
        self._world = world
        self._configuration = configuration
        self._has_vote: dict[str, bool] = {}
        """Whether each agent that has ever had a vote still has it."""
        self._forced_out: set[Process] = set()
        """The processes that were listed as left when they lost their votes. No start brings such a vote back."""

    def follow(self, at: float) -> None:
        ready_at = self._world.ready_at or inf
        for after in filter(self._configuration.is_founded, self._configuration.counts()):
            founders = {
                each for each in after.voters - self._has_vote.keys() if after.servers[each].began <= ready_at
            }
            change = VoterChange(at, frozenset(filter(self._has_vote.get, after.servers)) | founders, after)
            self._has_vote |= dict.fromkeys(change.removed, False) | dict.fromkeys(after.voters, True)
            if change.before != after.voters:
                self._forced_out.update(
                    after.servers[each] for each in change.removed if self._is_listed_as_left(each, after)
                )
                added = {after.servers[each] for each in change.added} - self._forced_out
                newcomers = (each for each in added if each.began > ready_at)
                change = change._replace(newcomer=max(newcomers, key=lambda each: each.began, default=None))
                self.all.append(change)
                if len(after.voters) <= SHOWN_VOTERS_MAX:
                    self.shown.append(change)

    def _is_listed_as_left(self, agent: str, after: Count) -> bool:
        return any(self._world.claims.current(voter).get(agent) is Status.LEFT for voter in after.connected)

    def dips(self) -> Iterator[Dip]:
        """Yield the deepest dip of each place. A place whose last voters have left was closed, and has none."""
        by_place: dict[str, list[VoterChange]] = {}
        for change in self.all:
            by_place.setdefault(change.after.oldest.agent, []).append(change)
        for changes in by_place.values():
            first = len(changes[0].before or changes[0].after.voters)  # a place that was added had none before
            sizes = [len(each.after.voters) for each in changes]
            fewest = min(sizes)
            is_closed = all(self._world.latest[voter].has_left for voter in changes[-1].after.voters)
            if 2 * fewest <= first and not is_closed:
                periods = pairwise([*(each.at for each in changes), self._world.end])
                seconds = sum(
                    end - began for size, (began, end) in zip(sizes, periods, strict=True) if size == fewest
                )
                yield Dip(changes[sizes.index(fewest)].after, seconds, lasts_to_end=sizes[-1] == fewest)
