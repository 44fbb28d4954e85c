"""Applies a join policy to a running node."""

from collections.abc import Callable, Sequence
from contextlib import suppress

import trio
from msgspec import Struct

from moot.gossip.errors import CommandError
from moot.gossip.join_policy import DEPARTURE_CHECK_INTERVAL, DepartureRetries, JoinPolicy, JoinSchedule
from moot.gossip.net.node import Node
from moot.gossip.net.targets import JoinOutcome


class JoinAttempt(Struct, frozen=True):
    """The result of one attempt to find the pool."""

    outcomes: Sequence[JoinOutcome]
    failures: int
    """The number of consecutive attempts that have not found the pool, including this one."""
    retry_in: float | None
    """Seconds until the next attempt. None if the node has found its pool or has given up."""


async def keep_joining(
    node: Node,
    targets: Sequence[str],
    policy: JoinPolicy,
    report: Callable[[JoinAttempt], None],
    *,
    task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED,
) -> JoinSchedule:
    """Join `targets` for as long as the policy says. Returns the final schedule, which tells whether it gave up.

    `report` receives each attempt, except those that only serve to merge a split pool, or to find a target that has
    restarted. The task counts as started after the first attempt. Raises CommandError when the node leaves or stops.
    """
    schedule = JoinSchedule(policy)
    departures = DepartureRetries(node.serf.table, node.serf.swim.rng)

    async def join() -> list[JoinOutcome]:
        outcomes = await node.join(targets, skip_live=True)
        departures.watch(outcome.address for outcome in outcomes if outcome.address is not None)
        return outcomes

    async def retry() -> None:
        with suppress(CommandError):  # the node is leaving or has stopped
            await join()

    async def retry_departed(nursery: trio.Nursery) -> None:
        """Give each retry its own task, because an attempt lasts until its slowest target has timed out."""
        while True:
            await trio.sleep(DEPARTURE_CHECK_INTERVAL)
            if departures.is_due(trio.current_time()):
                nursery.start_soon(retry)

    async def step() -> float:
        """Make an attempt if one is due, and return the seconds until the next step."""
        if not schedule.is_due(trio.current_time(), is_alone=node.is_alone):
            return schedule.next_pause()
        is_merge = not schedule.must_join(is_alone=node.is_alone)
        outcomes = await join()
        schedule.record(
            has_reached_target=any(outcome.error is None for outcome in outcomes),
            is_alone=node.is_alone,
            has_had_peer=node.serf.has_had_peer,
        )
        pause = schedule.next_pause()
        if not is_merge:
            will_retry = schedule.must_join(is_alone=node.is_alone) and not schedule.is_over
            report(JoinAttempt(outcomes, schedule.failures, pause if will_retry else None))
        return pause

    pause = await step()
    task_status.started()
    failure: Exception | None = None
    async with trio.open_nursery() as nursery:
        if policy.rejoin:
            nursery.start_soon(retry_departed, nursery)
        try:
            while not schedule.is_over:
                await trio.sleep(pause)
                pause = await step()
        except Exception as error:  # the nursery would wrap this in an exception group
            failure = error
        nursery.cancel_scope.cancel()
    if failure is not None:
        raise failure
    return schedule
