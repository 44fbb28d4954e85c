"""Coordinates: distances, updates and invalid input."""

import math
from random import Random

import pytest
from msgspec.structs import replace

from moot.gossip.messages.serf import Coordinate
from moot.gossip.serf.coordinate import COMPONENT_MAX, DURATION_MAX, HEIGHT_MIN, ORIGIN, CoordinateClient, distance
from moot.gossip.wire.serf_codec import decode_coordinate, encode_coordinate
from tests.support.serf import SerfDriver

INF, NAN = math.inf, math.nan


def at(x: float = 0.0, *, error: float = 0.5, adjustment: float = 0.0, height: float = HEIGHT_MIN) -> Coordinate:
    """A point on the first axis."""
    return Coordinate([x, *[0.0] * 7], error, adjustment, height)


def client(seed: int = 1) -> CoordinateClient:
    return CoordinateClient(Random(seed))


def test_the_distance_has_whole_nanoseconds_and_is_adjusted_unless_it_would_be_negative() -> None:
    assert distance(at(0.1, height=0.002), at(0.3, height=0.001)) == pytest.approx(0.203, abs=2e-9)
    assert distance(at(1 / 3, height=0.0), at(0.0, height=0.0)) == 0.333333333
    assert distance(at(0.1, adjustment=0.01), at(adjustment=0.02)) == pytest.approx(0.13002, abs=2e-9)
    assert distance(at(0.1, adjustment=-0.2), at()) == pytest.approx(0.10002, abs=2e-9)
    for far in (1e19, 1e300, 1.7e308):
        assert distance(at(far), at(-far)) == distance(at(height=far), at(height=far)) == DURATION_MAX


def test_a_round_trip_time_of_zero_is_accepted() -> None:
    here = Coordinate(at(0.02).vec, 0.0, 0.0, 0.0)
    moved = client()
    assert moved.update("b", here, 0.0)
    assert moved.coordinate.error == 1.5
    # the spring uses at least a microsecond, the adjustment the measured time
    now_at = Coordinate(moved.coordinate.vec, 0.0, 0.0, moved.coordinate.height)
    assert moved.coordinate.adjustment * 40 == pytest.approx(-distance(now_at, here), abs=5e-8)


def test_members_at_the_same_point_move_apart_in_random_directions() -> None:
    one, other = client(1), client(2)
    for node in (one, other):
        node.update("b", ORIGIN, 0.01)
    assert one.coordinate.vec != other.coordinate.vec


INVALID = [
    *(at(x) for x in (NAN, INF, -INF, 1e308, -1e308)),
    *(at(error=error) for error in (NAN, INF, 1e308, -0.1)),
    *(at(adjustment=adjustment) for adjustment in (NAN, -INF, 1e308)),
    *(at(height=height) for height in (NAN, INF, 1e308, -1.0)),
    *(Coordinate((0.0,) * dimensions, 1.5, 0.0, HEIGHT_MIN) for dimensions in (0, 7, 9)),
]


def test_an_invalid_coordinate_or_round_trip_time_changes_nothing() -> None:
    node = client()
    node.update("b", at(0.02), 0.01)
    before = node.coordinate
    for coordinate in INVALID:
        assert not node.update("b", coordinate, 0.01), coordinate
    for rtt in (-1e-9, 10.000000001, NAN, INF, -INF, 1e308):
        assert not node.update("b", at(0.03), rtt), rtt
    assert (node.coordinate, node.coordinate_of("b"), node.resets) == (before, at(0.02), 0)


def test_the_times_of_a_member_are_forgotten_with_it() -> None:
    node, other = client(), client()
    for _ in range(3):
        node.update("b", at(0.02), 9.0)
    node.forget("b")
    node.forget("unknown")
    assert node.coordinate_of("b") is None
    other.coordinate = node.coordinate
    for vivaldi in (node, other):
        vivaldi.update("b", at(0.02), 0.01)
    assert node.coordinate.error == other.coordinate.error


def test_an_extreme_coordinate_is_reset_together_with_the_adjustment() -> None:
    node, other = client(), client()
    # A tiny distance and a huge height push the coordinate out of range.
    assert node.update("attacker", at(2e-6, height=COMPONENT_MAX, adjustment=-COMPONENT_MAX), 10.0)
    assert (node.resets, node.coordinate) == (1, ORIGIN)
    other._index = 1
    for _ in range(40):
        assert node.update("b", at(0.02), 0.021)
        assert other.update("b", at(0.02), 0.021)
    assert node.coordinate == other.coordinate


def test_acks_carry_the_current_coordinate_and_those_of_others_are_kept() -> None:
    node = SerfDriver("b")
    record = node.member("b").record
    for _ in range(3):
        payload = node.serf.ack_payload()
        coordinate = node.serf.coordinate()
        assert coordinate is not None
        assert decode_coordinate(payload) == replace(coordinate, vec=list(coordinate.vec))
        node.serf.on_rtt(0.0, record, 0.05, encode_coordinate(at(0.1)))
        assert node.serf.ack_payload() != payload
    kept = node.serf.coordinate("b")
    for invalid in (b"\x02\x80", b"junk", b"\x01\xc1", encode_coordinate(INVALID[-2])):
        node.serf.on_rtt(0.0, record, 0.05, invalid)
    node.serf.on_rtt(0.0, record, 0.05, b"")  # from a member without coordinates
    assert node.serf.coordinate("b") == kept == replace(at(0.1), vec=list(at(0.1).vec))
    assert node.serf.counters.refused["coordinate"] == 4


def test_probes_do_not_move_a_fixed_coordinate() -> None:
    node = SerfDriver("b")
    node.serf.moves_coordinate = False
    node.serf.on_rtt(0.0, node.member("b").record, 0.05, encode_coordinate(at(0.1)))
    assert node.serf.coordinate("me") == ORIGIN
