"""The local coordinate stays valid for any coordinates that peers send."""

import math
from random import Random

import pytest
from hypothesis import assume, given
from hypothesis import strategies as st

from moot.gossip.messages.serf import Coordinate
from moot.gossip.serf.coordinate import (
    COMPONENT_MAX,
    DURATION_MAX,
    HEIGHT_MIN,
    NANO,
    ORIGIN,
    CoordinateClient,
    distance,
)

extreme = st.floats() | st.sampled_from((0.0, -0.0, 1e308, -1e308, 5e-324, COMPONENT_MAX, -COMPONENT_MAX))
moderate = st.floats(-350.0, 350.0) | st.sampled_from((0.0, 1e-6, 1.1e-6, 2e-6))


def coordinates(parts: st.SearchStrategy[float], dimensions: st.SearchStrategy[int]) -> st.SearchStrategy[Coordinate]:
    vec = dimensions.flatmap(lambda count: st.tuples(*[parts] * count))
    return st.builds(Coordinate, vec, parts.map(abs), parts, parts.map(abs))


remotes = coordinates(moderate, st.just(8)) | coordinates(extreme, st.sampled_from((8, 8, 7, 9, 0)))
finite = coordinates(extreme.filter(math.isfinite), st.just(8))
updates = st.lists(st.tuples(st.sampled_from("abc"), remotes, st.floats(0, 10) | extreme), max_size=60)


@pytest.mark.slow
@given(updates, st.integers(0, 3))
def test_the_local_coordinate_is_bounded_reproducible_and_accepted_by_peers(
    acks: list[tuple[str, Coordinate, float]], seed: int
) -> None:
    vivaldi, twin, peer = (CoordinateClient(Random(number)) for number in (seed, seed, 9))
    assert peer.update("me", ORIGIN, 0.1)
    for name, remote, rtt in acks:
        before = vivaldi.coordinate
        if not vivaldi.update(name, remote, rtt):
            assert vivaldi.coordinate == before
        local = vivaldi.coordinate
        twin.update(name, remote, rtt)
        assert twin.coordinate == local
        assert peer.update("me", local, 0.01)
        assert len(local.vec) == 8
        assert math.hypot(*local.vec) <= COMPONENT_MAX * 1.001
        assert 0.0 <= local.error <= 1.5
        assert abs(local.adjustment) <= COMPONENT_MAX
        assert HEIGHT_MIN <= local.height <= COMPONENT_MAX
        stored = vivaldi.coordinate_of(name)
        assert stored is None or 0.0 <= distance(local, stored) <= DURATION_MAX


@pytest.mark.slow
@given(coordinates(moderate, st.just(8)), coordinates(moderate, st.just(8)))
def test_distance_is_the_same_both_ways(a: Coordinate, b: Coordinate) -> None:
    # The order of additions can change the result by a nanosecond, and its sign if it is close to zero.
    left = math.dist(a.vec, b.vec) + a.height + b.height + a.adjustment + b.adjustment
    assume(abs(left) > 1 / NANO)
    assert math.isclose(distance(a, b), distance(b, a), abs_tol=1.5 / NANO)


@pytest.mark.slow
@given(finite, finite)
def test_distance_is_a_duration_for_any_points(a: Coordinate, b: Coordinate) -> None:
    assert 0.0 <= distance(a, b) <= DURATION_MAX
