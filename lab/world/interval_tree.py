"""Finds the items that overlap an interval, without looking at all others."""

from collections.abc import Iterable
from math import inf

from moot.lab.world.processes import Span

FEW = 64
"""Looking at so many items is faster than a search."""


class IntervalTree[Item]:
    """A fixed collection of items, each with a span; see Cormen et al., Introduction to Algorithms, "Interval trees".

    The tree is a list that is sorted by span. The root of any part of it is in the middle of that part.
    """

    def __init__(self, items: Iterable[tuple[Span, Item]]) -> None:
        self._items = list(items)
        self._nodes = sorted((span, position) for position, (span, _) in enumerate(self._items))
        self._latest_ends = [-inf] * len(self._nodes)
        """For each node, the latest end in its subtree."""
        self._fill_latest_ends(0, len(self._nodes))

    def _fill_latest_ends(self, low: int, high: int) -> float:
        if low == high:
            return -inf
        root = (low + high) // 2
        span, _ = self._nodes[root]
        left, right = self._fill_latest_ends(low, root), self._fill_latest_ends(root + 1, high)
        self._latest_ends[root] = max(left, span.ended, right)
        return self._latest_ends[root]

    def overlapping(self, since: float, until: float) -> list[tuple[Span, Item]]:
        """The items whose spans overlap or touch an interval, in the order in which they were given."""
        if len(self._items) <= FEW:
            return [each for each in self._items if each[0].began <= until and since <= each[0].ended]
        positions = []
        subtrees = [(0, len(self._nodes))]
        while subtrees:
            low, high = subtrees.pop()
            root = (low + high) // 2
            if low == high or self._latest_ends[root] < since:
                continue
            span, position = self._nodes[root]
            subtrees.append((low, root))
            if span.began <= until:
                subtrees.append((root + 1, high))
            if span.overlaps(since, until):
                positions.append(position)
        return [self._items[position] for position in sorted(positions)]
