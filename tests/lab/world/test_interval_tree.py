"""An interval tree finds the same items as a scan does."""

from math import inf
from unittest.mock import patch

from hypothesis import given
from hypothesis import strategies as st

from moot.lab.world.interval_tree import IntervalTree
from moot.lab.world.processes import Span

TIMES = st.sampled_from([-inf, *range(10), inf])
SPANS = st.tuples(TIMES, TIMES).map(lambda times: Span(min(times), max(times)))


@given(st.lists(SPANS), SPANS)
def test_a_query_returns_the_overlapping_items_in_their_order(spans: list[Span], query: Span) -> None:
    items = [(span, number) for number, span in enumerate(spans)]
    assert IntervalTree(items).overlapping(*query) == [item for item in items if item[0].overlaps(*query)]
    with patch("moot.lab.world.interval_tree.FEW", 0):  # the search itself
        assert IntervalTree(items).overlapping(*query) == [item for item in items if item[0].overlaps(*query)]
