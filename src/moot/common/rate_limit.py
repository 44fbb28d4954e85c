"""A rate limiter that allows short bursts."""

from collections.abc import Callable, Hashable
from functools import lru_cache

SUBJECTS_MAX = 256
"""Maximum number of subjects that `per_subject` remembers. Without a limit, peers could create any number of them."""


class RateLimiter:
    """Allows `rate` actions per second on average, and bursts of up to `burst` actions after an idle period."""

    def __init__(self, rate: float, burst: int) -> None:
        self._interval = 1 / rate
        self._burst = burst
        self.refused = 0
        """The number of actions that `allow` has refused since it last allowed one."""
        self._next_at = 0.0
        """The time at which the average rate would permit the next action."""

    def due(self, now: float) -> float:
        """The earliest time for the next action, not before `now`."""
        return max(now, self._next_at - (self._burst - 1) * self._interval)

    def use(self, now: float, cost: int = 1) -> None:
        """Count `cost` actions, even if they exceed the limit."""
        self._next_at = max(now, self._next_at) + cost * self._interval

    def allow(self, now: float, cost: int = 1) -> bool:
        """Count an action and return True if the limit permits it now. Otherwise return False."""
        ahead = max(now, self._next_at) - now
        if ahead / self._interval + cost > self._burst + 0.001:  # a tolerance for rounding errors
            self.refused += 1
            return False
        self.refused = 0
        self.use(now, cost)
        return True


def per_subject(rate: float, burst: int) -> Callable[[Hashable], RateLimiter]:
    """Return a function that looks up a separate RateLimiter for each subject, such as a peer or a log message."""
    return lru_cache(SUBJECTS_MAX)(lambda _subject: RateLimiter(rate, burst))
