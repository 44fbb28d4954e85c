"""A rate limiter that allows short bursts."""


class RateLimiter:
    """Allows `rate` actions per second on average, and bursts of up to `burst` actions after an idle period."""

    def __init__(self, rate: float, burst: int) -> None:
        self._interval = 1 / rate
        self._burst = burst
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
            return False
        self.use(now, cost)
        return True
