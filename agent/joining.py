"""Joins the pool at startup, and again whenever the agent has lost all its peers."""

from collections.abc import Sequence
from functools import partial

import trio

from moot.agent.logs import Log
from moot.gossip.errors import ConfigError
from moot.gossip.net.node import Node
from moot.gossip.net.targets import JoinOutcome
from moot.gossip.serf.members import MemberStatus
from moot.gossip.text import join_hint, printable, with_join_hint

RETRY_FIRST = 1.0
"""Delay in seconds before the first retry. It doubles with each retry, up to the retry interval."""
MERGE_INTERVAL = 60.0
"""Seconds between attempts to join targets that are not live members. These attempts merge a split pool."""


class Joiner:
    def __init__(self, node: Node, log: Log) -> None:
        self._node = node
        self._log = log
        self.errors: dict[str, str] = {}
        """The errors of the last attempt, by target. Hints for them have already been logged."""

    async def start_join(self, targets: Sequence[str]) -> None:
        """Join once. Raises ConfigError if every target fails and the agent has no live peer."""
        outcomes = await self._node.join(targets)
        self._report(outcomes)
        if self._is_alone() and all(outcome.error for outcome in outcomes):
            reasons = "; ".join(printable(str(outcome.error)) for outcome in outcomes)
            raise ConfigError(f"could not join any address: {with_join_hint(reasons)}")

    async def retry_join(self, targets: Sequence[str], retry_max: int, retry_interval: float) -> None:
        """Join `targets` whenever the agent has no live peer. Once a minute, join any that are not live members.

        Gives up and returns after `retry_max` consecutive failed retries; 0 means no limit. An agent that is one of
        its own targets never gives up, since the others can find it. Raises CommandError if it leaves or stops.
        """
        attempts, pause, merge_at = 0, min(RETRY_FIRST, retry_interval), 0.0
        join = partial(self._node.join, targets, skip_live=True)
        while True:
            if not self._is_alone():
                attempts, pause = 0, min(retry_interval, MERGE_INTERVAL)
                if trio.current_time() >= merge_at:
                    await join()
                    merge_at = trio.current_time() + MERGE_INTERVAL
            else:
                outcomes = await join()
                self._report(outcomes)
                if self._is_alone():  # others may have joined this agent meanwhile
                    attempts += 1
                    if retry_max and attempts > retry_max and all(outcome.error for outcome in outcomes):
                        self._log.error("max join retry exhausted, exiting", attempts=attempts)
                        return
                    if any(outcome.error for outcome in outcomes):
                        self._log.warn("join failed, trying again", attempt=attempts, retry_in=f"{pause:g}s")
            await trio.sleep(pause)
            pause = min(2 * pause, retry_interval)

    def _is_alone(self) -> bool:
        own = self._node.settings.name
        return not any(member.status is MemberStatus.ALIVE and member.name != own for member in self._node.members())

    def _report(self, outcomes: Sequence[JoinOutcome]) -> None:
        """Log each outcome, except when the agent merely joined itself. Omit the hint when an error repeats."""
        joined = 0
        for outcome in outcomes:
            if outcome.error is not None:
                advice = "" if outcome.error in self.errors.values() else join_hint(outcome.error)
                more = {"hint": advice} if advice else {}
                self._log.warn("not joined", target=outcome.target, reason=outcome.error, **more)
            elif not self._is_alone():
                self._log.info("joined", target=outcome.target, address=outcome.address)
                joined += 1
        if joined:
            self._log.info("join completed", agents=joined)
        self.errors = {outcome.target: outcome.error for outcome in outcomes if outcome.error is not None}
