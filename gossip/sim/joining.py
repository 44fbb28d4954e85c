"""Applies a join policy to a simulated member, in virtual time."""

from collections.abc import Callable, Sequence

from moot.gossip.address import Address
from moot.gossip.join_policy import DEPARTURE_CHECK_INTERVAL, DepartureRetries, JoinPolicy, JoinSchedule
from moot.gossip.serf.context import SerfState
from moot.gossip.sim.event_queue import EventQueue
from moot.gossip.sim.host import Done, Host
from moot.gossip.swim.events import JoinDone, Ticket


class Joiner:
    """Joins `targets` for as long as the policy says, as `net.joining.keep_joining` does for a node.

    Attempts wait while the member is paused, and end when it leaves or its process ends. `give_up` is called if the
    policy gives up. Call `start` to make the first attempt.
    """

    def __init__(
        self,
        host: Host,
        queue: EventQueue,
        targets: Sequence[Address],
        policy: JoinPolicy,
        give_up: Callable[[], None],
    ) -> None:
        self._host = host
        self._queue = queue
        self._targets = targets
        self._policy = policy
        self._schedule = JoinSchedule(policy)
        self._departures = DepartureRetries(host.serf.table, host.swim.rng)
        self._give_up = give_up
        self._has_live_target = False
        """Whether the current attempt has skipped a target that is a live member, which counts as reaching it."""

    @property
    def is_joining(self) -> bool:
        """Whether the member is still looking for its pool."""
        return self._may_join() and self._schedule.must_join(is_alone=self._host.serf.is_alone)

    def start(self) -> None:
        self._host.process(self._step)
        if self._policy.rejoin:
            self._departures.watch(self._targets)
            self._host.process(self._retry_departed)

    def _may_join(self) -> bool:
        return self._host.alive and self._host.serf.state is SerfState.ALIVE and not self._schedule.is_over

    def _step(self, now: float) -> None:
        if not self._may_join():
            return
        serf = self._host.serf
        # Like an agent's retries, the schedule ignores faults of the member's clock.
        if not self._schedule.is_due(self._queue.now, is_alone=serf.is_alone):
            self._wait()
            return
        self._has_live_target = not serf.table.alive_addresses().isdisjoint(self._targets)
        self._host.when_done(self._join(now), self._on_done)

    def _retry_departed(self, now: float) -> None:
        if not self._may_join():
            return
        if self._departures.is_due(self._queue.now):
            self._join(now)
        self._queue.after(DEPARTURE_CHECK_INTERVAL, self._host.process, self._retry_departed)

    def _join(self, now: float) -> Ticket:
        serf = self._host.serf
        live = serf.table.alive_addresses()
        return serf.join(now, [target for target in self._targets if target not in live])

    def _on_done(self, now: float, done: Done) -> None:
        assert isinstance(done, JoinDone)
        serf = self._host.serf
        self._schedule.record(
            has_reached_target=self._has_live_target or done.has_joined,
            is_alone=serf.is_alone,
            has_had_peer=serf.has_had_peer,
        )
        if self._schedule.has_given_up:
            self._give_up()
        elif not self._schedule.is_over:
            self._wait()

    def _wait(self) -> None:
        self._queue.after(self._schedule.next_pause(), self._host.process, self._step)
