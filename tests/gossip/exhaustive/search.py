"""A breadth-first search for a state from which the pool does not recover.

The search has two bounds. An *operation* stops, removes or restarts `x`, and its news reaches no member, all members,
or all but one. A *single step* is one delivery, timer, ping or push/pull. A packet stays in flight once it has been
sent, so it can arrive late, repeatedly or never. Every state is then healed, and the result is judged.
"""

import enum
from collections import deque
from collections.abc import Iterator
from contextlib import suppress
from typing import NamedTuple

from moot.gossip.address import Address
from moot.gossip.serf.members import MemberStatus
from tests.gossip.exhaustive.pool import PAIRS, PEERS, Action, Model, NeverQuiet, Pool, Step
from tests.gossip.exhaustive.process import ADDRESSES, Input, Packets, Process, Start
from tests.support.swim import address


class Expected(enum.Enum):
    """What has happened to `x`, with the statuses on which the pool may then agree."""

    RUNNING = (MemberStatus.ALIVE,)
    STOPPED = (MemberStatus.FAILED, MemberStatus.LEFT, MemberStatus.NONE)
    REMOVED = (MemberStatus.LEFT, MemberStatus.NONE)
    PRUNED = (MemberStatus.NONE,)


class Facts(NamedTuple):
    """What is true of `x`, whatever the processes believe."""

    expected: Expected
    address: Address
    snapshot_clock: int = 0


class State(NamedTuple):
    """A state of the search, with the step that has led to it."""

    pool: Pool
    in_flight: Packets
    facts: Facts
    operations_left: int
    previous: State | None = None
    step: Step = ()


class Violation(AssertionError):
    """The message says what went wrong, and lists the steps."""


class Search:
    def __init__(self) -> None:
        self._model = Model()
        self._seen: dict[tuple[Pool, Facts, int], list[Packets]] = {}

    def run(self, operations: int, single_steps: int) -> int:
        """Visit all states within the bounds, and return their number. Raises Violation."""
        first = State(self._model.founders(), frozenset(), Facts(Expected.RUNNING, ADDRESSES["x"]), operations)
        level = self._visit(deque([first]))
        count = len(level)
        for _ in range(single_steps):
            following = (after for state in level for after in self._after_single_steps(state))
            level = self._visit(deque(filter(self._is_new, following)))
            count += len(level)
        return count

    def _visit(self, waiting: deque[State]) -> list[State]:
        """Judge and return these states, and those that operations alone lead to."""
        visited = []
        while waiting:
            state = waiting.popleft()
            if problem := self._judge(state):
                raise Violation("\n".join([problem, *self._describe_path(state)]))
            visited.append(state)
            if state.operations_left:
                waiting.extend(filter(self._is_new, self._after_operations(state)))
        return visited

    def _is_new(self, state: State) -> bool:
        known = self._seen.setdefault((state.pool, state.facts, state.operations_left), [])
        if any(state.in_flight <= packets for packets in known):  # more packets allow everything that fewer do
            return False
        known.append(state.in_flight)
        return True

    def _judge(self, state: State) -> str | None:
        try:
            healed = self._model.heal(state.pool)
        except NeverQuiet:
            return "the pool never comes to rest"
        if any(process.has_wrong_events for pool in (state.pool, healed) for process in pool.running.values()):
            return "the events do not match the member list"
        expected = state.facts.expected
        status, *others = {process.status for process in healed.running.values()}
        if others or status not in expected.value:
            return f"x is {expected.name.lower()}, but the views end as {healed}"
        return None

    def _describe_path(self, state: State) -> Iterator[str]:
        """Yield each action, with the status of `x` in each view after it."""
        if state.previous is not None:
            yield from self._describe_path(state.previous)
            pool = state.previous.pool
            for action in state.step:
                pool, _ = self._model.apply(pool, [action])
                yield f"  {action.name}: {action.what!s:48} -> {pool}"

    # what can happen next

    def _after(self, state: State, step: Step) -> State:
        pool, sent = self._model.apply(state.pool, step)
        return State(pool, state.in_flight | sent, state.facts, state.operations_left, state, step)

    def _after_single_steps(self, state: State) -> Iterator[State]:
        pool = state.pool
        due = list(pool.due_actions())
        for action in (*due, *pool.lost_pings(), *self._model.deliveries(pool, state.in_flight)):
            yield self._after(state, (action,))
        for pair in PAIRS:
            yield self._after(state, pool.push_pull(*pair))
        if not due:  # half a minute can pass, and no packet is that late
            for peer in PEERS:
                later = self._after(state, (Action(peer, Input(Process.forget_the_dead)),))
                yield later._replace(in_flight=frozenset())

    def _after_operations(self, state: State) -> Iterator[State]:
        for step, facts in self._operations(state.pool, state.facts):
            begun = self._after(state, step)._replace(facts=facts, operations_left=state.operations_left - 1)
            yield begun
            _, news = self._model.apply(state.pool, step)
            yield self._after(begun, self._model.spread(begun.pool, news, None)[1])
            for cut_off in begun.pool.running:
                with suppress(NeverQuiet):  # the others may be waiting for that member
                    yield self._after(begun, self._model.spread(begun.pool, news, cut_off)[1])

    def _operations(self, pool: Pool, facts: Facts) -> Iterator[tuple[Step, Facts]]:
        x = pool.x
        if x:
            yield (Action("x", "exit"),), Facts(Expected.STOPPED, facts.address, x.table.clock - 1)
        if x and not x.is_leaving:
            yield (Action("x", Input(Process.leave)),), Facts(Expected.STOPPED, facts.address)
        is_symmetric = not any(pool.running[peer].inputs for peer in PEERS)
        for peer in PEERS[:1] if is_symmetric else PEERS:
            record = pool.running[peer].record
            if x and not x.is_leaving and record and record.is_live:
                yield (Action(peer, Input(Process.declare_dead)),), facts
            yield from self._removals(pool, facts, peer)
            if not x:
                yield from self._restarts(pool, facts, peer)

    def _removals(self, pool: Pool, facts: Facts, peer: str) -> Iterator[tuple[Step, Facts]]:
        status = pool.running[peer].status
        if status is MemberStatus.NONE:
            return
        # While the peer lists `x` as alive, a join that it has missed can overrule the removal.
        must_hold = not pool.x and status in (MemberStatus.FAILED, MemberStatus.LEFT)
        for command, result in ((Process.force_leave, Expected.REMOVED), (Process.prune, Expected.PRUNED)):
            expected = result if must_hold and facts.expected is not Expected.PRUNED else facts.expected
            yield (Action(peer, Input(command)),), facts._replace(expected=expected)

    def _restarts(self, pool: Pool, facts: Facts, peer: str) -> Iterator[tuple[Step, Facts]]:
        new_address = address(facts.address.ip[-1] + 1)
        for start, join in (
            (Start("x", facts.address), Process.join),
            (Start("x", facts.address, facts.snapshot_clock), Process.rejoin_from_snapshot),
            (Start("x", new_address), Process.join),
        ):
            started, _ = self._model.start(start)
            step = (
                Action("x", start),
                Action(peer, Input(Process.merge, (started.table,))),
                Action("x", Input(join, (pool.running[peer].table,))),
            )
            yield step, Facts(Expected.RUNNING, start.address)
