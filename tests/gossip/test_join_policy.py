"""When each join policy makes an attempt, and when it stops."""

from collections.abc import Callable
from random import Random

import pytest

from moot.gossip.join_policy import DEPARTURE_RETRIES, UNTIL_JOINED, DepartureRetries, JoinPolicy, JoinSchedule
from tests.support.serf import SerfDriver
from tests.support.swim import address, alive, mapped


def attempts(
    schedule: JoinSchedule, *, is_reachable: Callable[[float], bool], is_alone: Callable[[float], bool], until: float
) -> list[float]:
    """Follow the schedule as a driver does, and return the times of the attempts."""
    times = []
    now = 0.0
    has_had_peer = False
    while now < until and not schedule.is_over:
        has_had_peer |= not is_alone(now)
        if schedule.is_due(now, is_alone=is_alone(now)):
            times.append(now)
            schedule.record(has_reached_target=is_reachable(now), is_alone=is_alone(now), has_had_peer=has_had_peer)
        now += schedule.next_pause()
    return times


def always(now: float) -> bool:
    return True


def never(now: float) -> bool:
    return False


def test_the_delay_doubles_up_to_the_retry_interval() -> None:
    schedule = JoinSchedule(JoinPolicy(retry_interval=5))
    assert attempts(schedule, is_reachable=never, is_alone=always, until=20) == [0, 1, 3, 7, 12, 17]


@pytest.mark.parametrize(
    ("retry_max", "interval", "times"),
    [(3, 15, [0, 1, 3, 7, 15, 30, 45]), (1, 30, [0, 1, 3, 7, 15, 31]), (2, 0.5, [0, 0.5, 1])],
)
def test_quick_retries_do_not_shorten_the_wait_for_a_late_peer(
    retry_max: int, interval: float, times: list[float]
) -> None:
    schedule = JoinSchedule(JoinPolicy(retry_max=retry_max, retry_interval=interval))
    assert attempts(schedule, is_reachable=never, is_alone=always, until=100) == times
    assert schedule.has_given_up


def test_slow_attempts_do_not_reduce_the_number_of_retries() -> None:
    schedule = JoinSchedule(JoinPolicy(retry_max=2, retry_interval=1))
    for now in (1000, 1010, 1020):
        assert not schedule.is_over
        assert schedule.is_due(now, is_alone=True)
        schedule.record(has_reached_target=False, is_alone=True, has_had_peer=False)
    assert schedule.has_given_up


def test_a_member_that_reaches_itself_never_gives_up() -> None:
    schedule = JoinSchedule(JoinPolicy(retry_max=2))
    attempts(schedule, is_reachable=always, is_alone=always, until=100)
    assert not schedule.is_over


def test_a_member_that_loses_its_peers_joins_again_and_never_gives_up() -> None:
    schedule = JoinSchedule(JoinPolicy(retry_max=2))
    times = attempts(schedule, is_reachable=never, is_alone=lambda now: now < 2 or now >= 10, until=100)
    assert times == [0, 1, 10, 12, 16, 24, 40, 70]
    assert not schedule.is_over


def test_a_member_with_peers_tries_to_merge_at_intervals() -> None:
    schedule = JoinSchedule(JoinPolicy(retry_max=1, merge_interval=60))
    assert attempts(schedule, is_reachable=never, is_alone=never, until=200) == [0, 60, 120, 180]


def test_until_joined_ends_with_the_first_join_of_its_own() -> None:
    schedule = JoinSchedule(UNTIL_JOINED)
    times = attempts(schedule, is_reachable=lambda now: now >= 4, is_alone=lambda now: now < 2, until=100)
    assert times == [0, 1, 2, 3, 4]
    assert schedule.is_over
    assert not schedule.has_given_up


def test_a_seed_that_advertises_a_mapped_address_is_retried_after_its_departure() -> None:
    node = SerfDriver()
    node.receive(alive("seed", at=mapped(address(2))))
    retries = DepartureRetries(node.serf.table, Random(1))
    retries.watch([address(2)])
    node.leaves("seed")
    assert [retries.is_due(now) for now in (0.0, DEPARTURE_RETRIES[0])] == [False, True]
