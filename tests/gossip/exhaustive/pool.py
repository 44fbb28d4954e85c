"""Three processes: what each of them can do next, and how they come to rest."""

from collections.abc import Iterable, Iterator
from functools import cache
from itertools import combinations, islice
from typing import Final, Literal, NamedTuple, TypeAlias

from tests.gossip.exhaustive.process import (
    ADDRESSES,
    TIMERS,
    Input,
    Packets,
    Process,
    ProcessState,
    Start,
    Transitions,
)

PEERS: Final = ("a", "b")
PAIRS: Final = tuple(combinations(ADDRESSES, 2))
ROUNDS_MAX: Final = 100
"""A pool that is still busy after this many rounds never comes to rest."""


class NeverQuiet(Exception):
    """The members keep answering each other's messages."""


class Action(NamedTuple):
    """Something that happens to one process."""

    name: str
    what: Start | Input | Literal["exit"]


Step: TypeAlias = tuple[Action, ...]
"""Actions that the search does not separate, such as the two halves of a push/pull."""


class Pool:
    """The states of the running processes, by name. Equal pools are the same object."""

    def __init__(self, *states: ProcessState) -> None:
        self.running = {state.start.name: state for state in states}
        self.x = self.running.get("x")

    def __str__(self) -> str:
        return ", ".join(f"{name}: {state.status.value}" for name, state in self.running.items())

    def push_pull(self, one: str, other: str) -> Step:
        if one not in self.running or other not in self.running:
            return ()
        return (
            Action(one, Input(Process.merge, (self.running[other].table,))),
            Action(other, Input(Process.merge, (self.running[one].table,))),
        )

    def due_actions(self, cut_off: str | None = None) -> Iterator[Action]:
        """What the processes will do by themselves, the soonest first. The one that is `cut_off` can only leave."""
        x = self.x
        if x and x.is_leaving:
            yield Action("x", "exit" if x.has_announced_death else Input(Process.announce_death))
        x_address = x.start.address if x else None
        answering = None if x and x.has_announced_death else x_address
        active = [(name, state) for name, state in self.running.items() if name != cut_off]
        for name, state in active:
            for ping in state.pings:
                end = Process.ping_succeeds if ping.to == answering else Process.ping_times_out
                yield Action(name, Input(end, (ping,)))
            if state.record and state.record.is_live and state.record.address != x_address:
                yield Action(name, Input(Process.declare_dead))
            if state.is_checking_address:
                yield Action(name, Input(Process.end_address_check, (answering,)))
        for timer in TIMERS:
            for name, state in active:
                if timer in state.timers:
                    yield Action(name, Input(Process.fire_timer, (timer,)))

    def lost_pings(self) -> Iterator[Action]:
        for name, state in self.running.items():
            for ping in state.pings:
                yield Action(name, Input(Process.ping_times_out, (ping,)))


class Model:
    """Applies actions to pools. Many paths lead to the same states, so all results are cached."""

    def __init__(self) -> None:
        transitions = Transitions()
        self.start = cache(transitions.start)
        self.spread = cache(self._spread)
        self._pool = cache(Pool)
        self._next_state = cache(transitions.apply)
        self._deliveries_to = cache(self._find_deliveries)
        self._repaired = cache(self._repair)

    def founders(self) -> Pool:
        return self._pool(*(self.start(Start(name, at, is_founder=True))[0] for name, at in ADDRESSES.items()))

    def apply(self, pool: Pool, actions: Iterable[Action]) -> tuple[Pool, Packets]:
        """The pool after these actions, and the packets that they send."""
        running = dict(pool.running)
        sent: Packets = frozenset()
        for name, what in actions:
            if what == "exit":
                del running[name]
                continue
            if isinstance(what, Start):
                running[name], packets = self.start(what)
            else:
                running[name], packets = self._next_state(running[name], what)
            sent |= packets
        return self._pool(*running.values()), sent

    def deliveries(self, pool: Pool, packets: Packets, cut_off: str | None = None) -> Iterator[Action]:
        """Each arrival of one of these packets that would have an effect."""
        for name, state in pool.running.items():
            if name != cut_off:
                yield from self._deliveries_to(state, packets)

    def heal(self, pool: Pool) -> Pool:
        """The final state if all packets in flight are lost, and the network is then perfect. Raises NeverQuiet."""
        pool = self._at_rest_after(pool, ())
        for _ in range(ROUNDS_MAX):
            if self._repaired(pool) is pool:
                return pool
            pool = self._repaired(pool)
        raise NeverQuiet

    def _find_deliveries(self, state: ProcessState, packets: Packets) -> list[Action]:
        # The order of a set differs from run to run, and the search must not.
        arriving = sorted((packet for packet in packets if packet.to in (None, state.start.address)), key=repr)
        calls = [Input(Process.deliver, (packet,)) for packet in arriving]
        no_effect: tuple[ProcessState, Packets] = (state, frozenset())
        return [Action(state.start.name, call) for call in calls if self._next_state(state, call) != no_effect]

    def _spread(self, pool: Pool, packets: Packets, cut_off: str | None) -> tuple[Pool, Step]:
        """Deliver all packets and run all due actions. Returns the pool at rest, and the way there."""
        done: Step = ()
        for _ in range(ROUNDS_MAX):
            step = tuple(self.deliveries(pool, packets, cut_off)) or tuple(islice(pool.due_actions(cut_off), 1))
            if not step:
                return pool, done
            done += step
            pool, packets = self.apply(pool, step)
        raise NeverQuiet

    def _at_rest_after(self, pool: Pool, actions: Iterable[Action]) -> Pool:
        return self.spread(*self.apply(pool, actions), None)[0]

    def _repair(self, pool: Pool) -> Pool:
        """Run each periodic task once."""
        for pair in PAIRS:
            pool = self._at_rest_after(pool, pool.push_pull(*pair))
        for task in (Process.reap, Process.forget_the_dead):
            pool = self._at_rest_after(pool, [Action(peer, Input(task)) for peer in PEERS])
        return pool
