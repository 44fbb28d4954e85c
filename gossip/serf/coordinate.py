"""Vivaldi network coordinates: points whose distances estimate round-trip times.

Every direct probe of a member returns its coordinate and a round-trip time. As if a spring connected the two members,
the local coordinate then moves so that their distance better matches the measured time. This makes `distance` a good
estimate even for members that have never probed each other. All values are in seconds. The arithmetic matches Serf's
coordinate package to the last bit, so that mixed pools agree on their coordinates.

Deviation: Serf accepts any finite coordinate. If a member sends 1e308, the distance overflows and the prober moves to
an extreme position. The bad sample then stays in the adjustment window for 20 probes. A negative error or height
reverses the forces. Here, out-of-bounds coordinates are rejected. If the local coordinate goes out of bounds, it is
reset along with the window. Within the bounds, a malicious member can still distort coordinates, as in every Vivaldi
implementation. Use `distance` as an estimate, not to decide whether to trust a member.
"""

from array import array
from collections.abc import Sequence
from functools import reduce
from math import sqrt
from operator import add
from random import Random

from moot.gossip.messages.serf import Coordinate
from moot.gossip.wire.serf_codec import decode_coordinate, encode_coordinate

Vector = Sequence[float]

DIMENSIONS = 8
ERROR_MAX = 1.5
ERROR_STEP = 0.25
"""Weight of a new sample in the error estimate (VivaldiCE)."""
FORCE_STEP = 0.25
"""Fraction of the distance error that one probe corrects (VivaldiCC)."""
WINDOW = 20
"""Number of probes over which the adjustment is averaged."""
HEIGHT_MIN = 1e-5
SAMPLES = 3
"""Number of round-trip times per member from which the median is taken."""
GRAVITY_RHO = 150.0
"""Gravity scale in seconds. At this distance from the origin, gravity moves a coordinate by one second per probe."""
ZERO = 1e-6
"""Values below this threshold are treated as zero."""
RTT_MAX = 10.0
COMPONENT_MAX = 1000.0
"""Limit for each component of a coordinate. Above 45,000, gravity would pull a coordinate past the origin."""
NANO = 1_000_000_000
DURATION_MAX = 2**63 / NANO
"""The longest distance, 292 years: Serf stores it as nanoseconds in an int64."""


def distance(a: Coordinate, b: Coordinate) -> float:
    """The estimated round-trip time between two members in seconds, truncated to whole nanoseconds.

    Accepts any finite coordinates with eight dimensions.
    """
    return _adjust(_norm(_subtract(a.vec, b.vec)) + a.height + b.height, a.adjustment, b.adjustment)


def _adjust(raw: float, a_adjustment: float, b_adjustment: float) -> float:
    adjusted = raw + a_adjustment + b_adjustment
    seconds = adjusted if adjusted > 0 else raw
    if not seconds < DURATION_MAX:
        return DURATION_MAX
    ns = int(seconds * NANO)
    return ns // NANO + ns % NANO / NANO


def _norm(vec: Vector) -> float:
    # add from left to right, as Go does; `hypot` rounds differently, and so does `sum`
    a, b, c, d, e, f, g, h = vec
    return sqrt(a * a + b * b + c * c + d * d + e * e + f * f + g * g + h * h)


def _subtract(a: Vector, b: Vector) -> Vector:
    # unrolled, because coordinates take a fifth of the simulator's time
    return a[0] - b[0], a[1] - b[1], a[2] - b[2], a[3] - b[3], a[4] - b[4], a[5] - b[5], a[6] - b[6], a[7] - b[7]


def _is_valid(coordinate: Coordinate) -> bool:
    """Whether all components are within the bounds. NaN fails every comparison."""
    return (
        len(coordinate.vec) == DIMENSIONS
        and 0.0 <= coordinate.error <= COMPONENT_MAX
        and abs(coordinate.adjustment) <= COMPONENT_MAX
        and 0.0 <= coordinate.height <= COMPONENT_MAX
        and _norm(coordinate.vec) <= COMPONENT_MAX
    )


ORIGIN = Coordinate([0.0] * DIMENSIONS, ERROR_MAX, 0.0, HEIGHT_MIN)
"""The initial coordinate, and the centre of gravity."""


class CoordinateClient:
    """The local coordinate, and the last coordinates and round-trip times of probed members."""

    def __init__(self, rng: Random) -> None:
        self.coordinate = ORIGIN
        self.resets = 0
        """How many times the local coordinate became invalid and was reset to the origin."""
        self._rng = rng
        self._window = array("d", [0.0] * WINDOW)
        """The latest differences between measured and estimated times. `_index` is the next one to replace."""
        self._index = 0
        self._probed: dict[str, tuple[bytes, tuple[float, ...]]] = {}
        """The last coordinate and round-trip times of each member. Coordinates are encoded to save memory."""

    def coordinate_of(self, name: str) -> Coordinate | None:
        """The last coordinate received from a member, or None."""
        probed = self._probed.get(name)  # a single lookup, because programs call this from other threads
        return decode_coordinate(probed[0]) if probed else None

    def forget(self, name: str) -> None:
        """Drop a member's data. Must be called when the member is reaped, because nothing else removes the data."""
        self._probed.pop(name, None)

    def update(self, name: str, other: Coordinate, rtt: float) -> bool:
        """Update the local coordinate from a probed member's coordinate and the round-trip time in seconds.

        Returns False if the coordinate is invalid, or the time is negative or longer than 10 s.
        """
        if not (0.0 <= rtt <= RTT_MAX and _is_valid(other)):
            return False
        before = self._probed.get(name)
        rtts = (rtt,) if before is None else (*before[1], rtt)[-SAMPLES:]
        self._move(other, sorted(rtts)[len(rtts) // 2])
        self._probed[name] = encode_coordinate(other), rtts
        return True

    def _move(self, other: Coordinate, rtt: float) -> None:
        """Apply the spring, the adjustment and gravity (coordinate/client.go Update)."""
        own = self.coordinate
        offset = _subtract(own.vec, other.vec)
        length = _norm(offset)
        estimated = _adjust(length + own.height + other.height, own.adjustment, other.adjustment)
        measured = max(rtt, ZERO)
        weight = own.error / max(own.error + other.error, ZERO)
        relative_error = abs(estimated - measured) / measured
        error = min(ERROR_MAX, ERROR_STEP * weight * relative_error + own.error * (1.0 - ERROR_STEP * weight))
        force = FORCE_STEP * weight * (measured - estimated)
        vec, height = self._apply_force(own.vec, own.height, force, offset, length, other.height)

        self._window[self._index] = rtt - (_norm(_subtract(vec, other.vec)) + height + other.height)
        self._index = (self._index + 1) % WINDOW
        adjustment = reduce(add, self._window, 0.0) / (2.0 * WINDOW)  # not `sum`, see `_norm`

        length = _norm(vec)  # the vector is its own offset from the origin
        gravity = _adjust(length + height + ORIGIN.height, adjustment, 0.0) / GRAVITY_RHO
        vec, height = self._apply_force(vec, height, -(gravity * gravity), vec, length, ORIGIN.height)
        self.coordinate = Coordinate(vec, error, adjustment, height)
        if not _is_valid(self.coordinate):
            self.coordinate = ORIGIN
            self._window = array("d", [0.0] * WINDOW)
            self.resets += 1

    def _apply_force(
        self, vec: Vector, height: float, force: float, offset: Vector, length: float, other_height: float
    ) -> tuple[Vector, float]:
        """Push a point away from another by `force` seconds. `offset` is their difference, and `length` its norm."""
        if length > ZERO:
            height = max(HEIGHT_MIN, (height + other_height) * force / length + height)
        else:
            offset = self._random_direction()
            length = 1.0
        scale = 1.0 / length
        return [vec[axis] + offset[axis] * scale * force for axis in range(DIMENSIONS)], height

    def _random_direction(self) -> Vector:
        parts = [self._rng.random() - 0.5 for _ in range(DIMENSIONS)]
        length = _norm(parts)
        if length > ZERO:
            return [part * (1.0 / length) for part in parts]
        return (1.0, *[0.0] * (DIMENSIONS - 1))
