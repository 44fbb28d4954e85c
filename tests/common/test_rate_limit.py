"""RateLimiter."""

from moot.common.rate_limit import SUBJECTS_MAX, RateLimiter, per_subject


def test_a_burst_is_allowed_and_further_actions_follow_at_the_average_rate() -> None:
    limiter = RateLimiter(0.5, 3)
    assert [limiter.allow(100.0) for _ in range(4)] == [True, True, True, False]
    assert limiter.due(100.0) == 102.0
    assert not limiter.allow(101.9)
    assert limiter.allow(102.0)
    assert limiter.due(103.0) == 104.0


def test_an_action_may_cost_as_much_as_several() -> None:
    limiter = RateLimiter(10, 100)
    assert not limiter.allow(50.0, 101)
    assert limiter.allow(50.0, 80)
    assert not limiter.allow(50.0, 21)
    assert limiter.allow(50.0, 20)
    assert limiter.allow(55.0, 50)


def test_each_subject_has_its_own_limit_and_only_recent_subjects_are_remembered() -> None:
    limiter_for = per_subject(1, 1)
    assert all(limiter_for(subject).allow(50.0) for subject in range(SUBJECTS_MAX + 1))
    assert not limiter_for(1).allow(50.0)
    assert limiter_for(0).allow(50.0)
