"""When each join policy makes an attempt, and when it stops."""

from collections.abc import Callable
from random import Random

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


def test_a_member_gives_up_after_its_retries_unless_it_reaches_itself() -> None:
    schedule = JoinSchedule(JoinPolicy(retry_max=2))
    assert attempts(schedule, is_reachable=never, is_alone=always, until=100) == [0, 1, 3]
    assert schedule.has_given_up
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
