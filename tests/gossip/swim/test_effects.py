"""Long delays, and the timers that the driver gets for them."""

import pytest

from moot.gossip.swim.effects import Scheduler, Timer
from tests.support.swim import Driver, PendingTimer


@pytest.mark.parametrize(("kind", "times"), [(Timer.SERF_DELAY, [60.0, 120.0, 150.0]), (Timer.SUSPICION, [150.0])])
def test_only_a_serf_delay_is_split_into_minutes_and_it_keeps_its_token(kind: Timer, times: list[float]) -> None:
    driver = Driver()
    scheduler = Scheduler(driver)
    calls: list[float] = []
    token = scheduler.set(150.0, calls.append, kind)
    for at in times:
        assert driver.timers.pop() == PendingTimer(at, kind, token)
        driver.now = at
        scheduler.pending.pop(token)(at)
    assert (calls, driver.timers) == ([150.0], [])
