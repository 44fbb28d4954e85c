"""Decides when a member tries to join its pool, and when it stops trying.

This module has no clock and performs no I/O. `net.joining` applies a policy to a node, and `sim.joining` applies it
to a simulated member.
"""

from dataclasses import dataclass
from math import inf
from typing import Final

RETRY_FIRST: Final = 1.0
"""Delay in seconds before the first retry."""


@dataclass(frozen=True, kw_only=True)
class JoinPolicy:
    """When a member contacts its join targets. Durations are in seconds."""

    retry_interval: float = 30.0
    """The longest delay between attempts. The delay starts at one second and doubles after each attempt."""
    retry_max: int = 0
    """Give up after this many consecutive failed retries; 0 means never."""
    rejoin: bool = True
    """Join whenever the member has no live peer. If false, stop after the first successful join."""
    check_interval: float = 1.0
    """How often to check whether the member still has a live peer."""
    merge_interval: float | None = None
    """How often a member with live peers joins the targets that are not live members, which merges a split pool."""


UNTIL_JOINED: Final = JoinPolicy(retry_interval=1.0, rejoin=False)
"""Retry every second until the first join succeeds. Never give up, and never join again."""


class JoinSchedule:
    """One member's progress under a policy. Times are seconds on any monotonic clock.

    A driver repeats these steps: if `is_due`, join the targets that are not live members and call `record`; stop if
    `is_over`; wait for `next_pause()` seconds. `is_alone` means that the member has no live peer.
    """

    def __init__(self, policy: JoinPolicy) -> None:
        self.failures = 0
        """The number of consecutive attempts after which the member still had to join."""
        self.has_given_up = False
        self._policy = policy
        self._has_joined = False
        self._pause = min(RETRY_FIRST, policy.retry_interval)
        self._merge_at = -inf

    @property
    def is_over(self) -> bool:
        """Whether the policy allows no further attempt."""
        return self.has_given_up or (self._has_joined and not self._policy.rejoin)

    def must_join(self, *, is_alone: bool) -> bool:
        """Whether the member is looking for its pool. Otherwise an attempt only serves to merge a split pool."""
        if self._policy.rejoin:
            return is_alone
        # Peers that have joined this member do not count: they may be all that it knows of a larger pool.
        return not self._has_joined

    def is_due(self, now: float, *, is_alone: bool) -> bool:
        """Whether to make an attempt now. A member that has found its pool starts counting failures from zero."""
        if self.must_join(is_alone=is_alone):
            return True
        self.failures = 0
        self._pause = self._policy.check_interval
        if self._policy.merge_interval is None or now < self._merge_at:
            return False
        self._merge_at = now + self._policy.merge_interval
        return True

    def record(self, *, has_reached_target: bool, is_alone: bool) -> None:
        """Record the result of an attempt.

        A member that is one of its own targets always reaches that one. It never gives up, since others can find it.
        """
        if has_reached_target and not is_alone:
            self._has_joined = True
        if not self.must_join(is_alone=is_alone):
            return
        self.failures += 1
        if not has_reached_target and 0 < self._policy.retry_max < self.failures:
            self.has_given_up = True

    def next_pause(self) -> float:
        """The seconds to wait before asking `is_due` again. Each call doubles the following pause."""
        pause = self._pause
        self._pause = min(2 * pause, self._policy.retry_interval)
        return pause
