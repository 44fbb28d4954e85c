"""The input of a checker: the run, the members whose views it judges, and the excuses that apply."""

from collections.abc import Callable, Collection, Sequence
from copy import copy
from functools import cache, cached_property, partial
from operator import attrgetter

from msgspec.structs import replace

from moot.lab.checks.verdicts import NotApplicable
from moot.lab.history.capabilities import Observable
from moot.lab.history.history import History
from moot.lab.history.records import Overload
from moot.lab.language.pools import Pools
from moot.lab.world.epochs import Epoch, Epochs
from moot.lab.world.excuses import Excuses
from moot.lab.world.processes import Process, Span
from moot.lab.world.splits import sides_of
from moot.lab.world.world import World


class CheckContext:
    """A history, whose records must be in chronological order, and the `World` that was built from it.

    The methods that return a CheckContext make a copy that shares the world, so a history is read only once for all
    checks.
    """

    def __init__(self, history: History, keys: Sequence[str] = ()) -> None:
        self.history = history
        self.keys = keys
        """The `keys` of the scenario's cluster. They may be secret; see `key_name`."""
        self.world = World.of(history)
        self.observers = list(self.world.by_agent)
        """The agents whose views and values are judged."""
        self.is_lenient = False
        """Whether noise, a recent cut, a split that no member can repair, and a name conflict count as excuses."""
        self.excuses_noise = True
        """Whether noise can be an excuse at all. This is only unset to see if a run passes in spite of it."""
        self.excuses_overloads = False
        """Whether overloads count as excuses. This is only set to see if a failure becomes inconclusive."""
        self.slack = 0.0
        """The seconds by which the lab may have seen a change late. This too is only set to judge a failure again.

        A checker's `within` and `grace` then include it. A checker adds it to any other limit itself.
        """
        self.shortest = self.world.shortest
        """A pause, fault or stall that lasts fewer seconds than this excuses nothing."""
        self.overloads = _merged(self.world.overloads)
        self.serious_overloads = [
            each for each in self.overloads if each.dropped or each.clock_jump or each.seconds >= self.shortest
        ]
        """The lab's own stalls, clock jumps and lost packets that may have misled the members."""
        self.sides: Callable[[Epoch], Pools] = cache(partial(sides_of, self.world))
        """The sets of agents that can still find each other at the end of an epoch."""
        self._epochs: Callable[[float], Epochs] = cache(lambda shortest: Epochs(self.world, shortest))
        self._excuses: Callable[[Epochs], Excuses] = cache(partial(Excuses, self.world))

    @property
    def epochs(self) -> Epochs:
        return self._epochs(self.shortest)

    @property
    def excuses(self) -> Excuses:
        return self._excuses(self.epochs)

    def with_shortest(self, seconds: float) -> CheckContext:
        changed = copy(self)
        changed.shortest = seconds
        return changed

    def runs(self, agent: str, span: Span) -> bool:
        """Whether one process of an agent ran throughout an interval, without a lasting pause."""
        process = self.world.process_at(agent, span.began)
        if process is None or process.ended < span.ended:
            return False
        return not any(pause.lasts(self.shortest) for pause in process.pauses_during(*span))

    # excuses

    def leniently(self) -> CheckContext:
        changed = copy(self)
        changed.is_lenient = True
        return changed

    def without_excusing_noise(self) -> CheckContext:
        changed = copy(self)
        changed.excuses_noise = False
        return changed

    @property
    def is_lenient_about_noise(self) -> bool:
        """Whether noise excuses wrong views and values."""
        return self.is_lenient and self.excuses_noise

    def with_overloads_excused(self) -> CheckContext:
        changed = copy(self)
        changed.excuses_overloads = True
        return changed

    def with_slack(self, seconds: float) -> CheckContext:
        changed = copy(self)
        changed.slack = seconds
        return changed

    def overloads_behind(self, since: float, until: float) -> list[Overload]:
        """The overloads that can explain what happened in an interval.

        The effects of an overload last for `World.aftermath`. If that is 30 s, a stall that ended at 10 s can explain
        a false failure at 35 s, but not one at 45 s.
        """
        earliest = since - self.world.aftermath
        return [each for each in self.serious_overloads if each.began <= until and earliest <= each.at]

    def blames_lab(self, since: float, until: float | None = None) -> bool:
        """Whether an overload excuses what happened at a time, or in an interval."""
        return self.excuses_overloads and bool(self.overloads_behind(since, since if until is None else until))

    def overloads_behind_problem(self, span: Span, grace: float = 0.0) -> list[Overload]:
        """The overloads that can explain a problem that lasted for `span`, but may last only `grace` seconds.

        They must explain both its beginning and its end. So a stall that ended at 10 s explains two leaders from 11 s
        to 20 s, but not from 11 s to 56 s.
        """
        beginning = self.overloads_behind(span.began, span.began + grace)
        end = self.overloads_behind(span.ended - grace, span.ended)
        return list(dict.fromkeys([*beginning, *end])) if beginning and end else []

    @property
    def excusing_overloads(self) -> list[Span]:
        """The overloads that count as excuses. Each deadline starts again after one of them."""
        return [Span(each.began, each.at) for each in self.serious_overloads if self.excuses_overloads]

    # observers

    @property
    def processes(self) -> list[Process]:
        """All processes of the observers."""
        return [process for observer in self.observers for process in self.world.by_agent[observer]]

    def supplying(self, needs: Collection[Observable]) -> list[str]:
        """The observers that supply all of `needs`. Raises NotApplicable if there are observers, but none does."""
        by_agent = {agent: self.world.capabilities[agent] for agent in self.observers}
        found = [agent for agent, capabilities in by_agent.items() if set(needs).issubset(capabilities.observables)]
        if by_agent and not found:
            programs = " or ".join(dict.fromkeys(capabilities.program for capabilities in by_agent.values()))
            missing = [need for need in needs if any(need not in each.observables for each in by_agent.values())]
            raise NotApplicable(f"the lab cannot observe {' and '.join(need.noun for need in missing)} of {programs}")
        return found

    def observed_by(self, needs: Collection[Observable]) -> CheckContext:
        """A copy whose observers are those that supply all of `needs`. Raises NotApplicable."""
        narrowed = copy(self)
        narrowed.observers = self.supplying(needs)
        narrowed.polling = narrowed._longest_interval()
        return narrowed

    @cached_property
    def polling(self) -> float:
        """The longest time between two polls of an observer, in seconds. It is 0 if no observer is polled."""
        return self._longest_interval()

    def _longest_interval(self) -> float:
        return max((self.world.capabilities[agent].interval for agent in self.observers), default=0.0)

    @property
    def value_names(self) -> list[str]:
        """The names of all values that have been reported."""
        return sorted(set[str]().union(*self.world.value_names.values()))


def _merged(overloads: Sequence[Overload]) -> list[Overload]:
    """Merge each stall with the previous one if the break between them was shorter than the stall.

    For example, stalls from 10 s to 10.6 s and from 10.8 s to 11.4 s become one of 1.4 s.
    """
    merged = [overload for overload in overloads if overload.dropped or overload.clock_jump]
    stalls: list[Overload] = []
    for stall in sorted((each for each in overloads if each not in merged), key=attrgetter("began")):
        if stalls and stall.began - stalls[-1].at < stall.seconds:
            earlier = stalls.pop()
            ended = max(earlier.at, stall.at)
            stalls.append(replace(earlier, at=ended, seconds=ended - earlier.began))
        else:
            stalls.append(stall)
    return sorted([*merged, *stalls], key=attrgetter("at"))
