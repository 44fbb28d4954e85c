"""Faults: whether, when and how often a message arrives, and clocks that are wrong."""

import copy
from itertools import permutations
from random import Random
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from moot.gossip.faults.model import TRUE_CLOCK, Clock, Faults, LinkFault, SkewedClock

RNG = Random(1)


def with_fault(**fault: Any) -> Faults:
    """Faults with a single fault."""
    return Faults(links={"fault": LinkFault(**fault)})


def test_messages_arrive_once_and_on_time_without_a_fault_that_affects_them() -> None:
    assert Faults().packet("a", "b", RNG) == [0.0]
    assert Faults().stream("a", "b", RNG) == 0.0
    faults = with_fault(source=frozenset("a"), to=frozenset("b"), transport="packet", delay=0.1, jitter=0.05)
    (delay,) = faults.packet("a", "b", RNG)
    assert 0.1 <= delay <= 0.15
    assert faults.packet("a", "c", RNG) == faults.packet("b", "a", RNG) == [0.0]
    assert faults.stream("a", "b", RNG) == 0.0


def test_a_cut_stops_streams_in_one_direction() -> None:
    faults = with_fault(source=frozenset("a"), to=frozenset("b"), loss=1.0)
    assert (faults.stream("a", "b", RNG), faults.stream("b", "a", RNG)) == (None, 0.0)


def test_a_fault_of_both_directions_affects_each_message_once() -> None:
    faults = with_fault(source=frozenset("ab"), to=frozenset("bc"), both_ways=True, delay=1.0)
    assert faults.packet("b", "a", RNG) == faults.packet("a", "b", RNG) == [1.0]
    assert faults.packet("a", "d", RNG) == [0.0]


def test_a_partition_divides_the_named_groups_and_all_others() -> None:
    faults = Faults()
    faults.partition({"a", "b"}, {"c"})
    pairs = {pair for pair in permutations("abcde", 2) if faults.packet(*pair, RNG)}
    assert pairs == {("a", "b"), ("b", "a"), ("d", "e"), ("e", "d")}
    assert faults.stream("a", "c", RNG) is None


@pytest.mark.parametrize(("losses", "least", "most"), [([0.2], 0.17, 0.23), ([0.5, 0.5], 0.7, 0.8), ([1.0], 1, 1)])
def test_faults_lose_their_share_of_packets(losses: list[float], least: float, most: float) -> None:
    faults = Faults(links={str(number): LinkFault(loss=loss) for number, loss in enumerate(losses)})
    rng = Random(7)
    assert least <= sum(not faults.packet("a", "b", rng) for _ in range(2000)) / 2000 <= most


def test_a_stream_resends_lost_data_which_takes_time() -> None:
    faults, rng = with_fault(loss=0.3), Random(3)
    delays = [faults.stream("a", "b", rng) for _ in range(200)]
    slow = [delay for delay in delays if delay]
    assert None not in delays
    assert 40 < len(slow) < 80
    assert min(slow) >= 0.2
    assert with_fault(loss=1.0).stream("a", "b", rng) is None


def test_a_duplicated_packet_arrives_twice() -> None:
    assert with_fault(duplicate=1.0).packet("a", "b", RNG) == [0.0, 0.0]


def test_reordering_delays_some_packets_and_no_streams() -> None:
    faults, rng = with_fault(reorder=0.25, reorder_delay=0.4), Random(5)
    delays = [faults.packet("a", "b", rng)[0] for _ in range(1000)]
    assert set(delays) == {0.0, 0.4}
    assert 200 < delays.count(0.4) < 300
    assert faults.stream("a", "b", rng) == 0.0


def test_heal_ends_the_faults_of_the_network_and_clear_also_those_of_members() -> None:
    members: dict[str, Any] = {"paused": {"a"}, "slow": {"a": 0.3}, "clocks": {"a": Clock(5.0)}, "disk_full": {"a"}}
    faults = Faults(links={"fault": LinkFault(loss=1.0)}, **copy.deepcopy(members))
    faults.partition({"a"})
    faults.heal()
    assert faults == Faults(**members)
    faults.clear()
    assert faults == Faults()


@pytest.mark.slow
@given(
    st.lists(
        st.tuples(st.floats(0, 100), st.floats(-50, 50), st.floats(-0.5, 5), st.booleans()), min_size=1, max_size=20
    )
)
def test_a_skewed_clock_never_goes_back_and_its_timers_are_never_early(
    changes: list[tuple[float, float, float, bool]],
) -> None:
    clock = SkewedClock()
    now = last = 0.0
    for wait, offset, drift, right in changes:
        now += wait
        state = TRUE_CLOCK if right else Clock(offset, drift)
        reading = clock.read(now, state)
        assert reading >= last
        last = reading
        due = reading + 1.0
        now += clock.until(now, state, due)
        last = clock.read(now, state)
        assert last >= due - 1e-6


def test_a_corrected_clock_keeps_its_time_and_runs_at_the_right_speed() -> None:
    clock = SkewedClock()
    assert clock.read(10.0, TRUE_CLOCK) == 10.0
    assert clock.read(10.0, Clock(offset=5.0)) == 15.0
    assert clock.read(20.0, Clock(offset=5.0, drift=0.5)) == 25.0
    assert clock.read(22.0, Clock(offset=5.0, drift=0.5)) == 28.0
    assert clock.read(24.0, TRUE_CLOCK) == 31.0
    assert clock.read(25.0, TRUE_CLOCK) == 32.0
