"""Keeps track of which members belong together, so that a restart never merges pools that were meant to be apart."""

from collections.abc import Iterable, Sequence, Set

from moot.lab.language.selectors import Selector


class Pools:
    """Two members share a pool once one has listed the other, or was started to join it. A partition splits no pool.

    A member that has not been merged with another is a pool of its own.
    """

    def __init__(self, initial: Iterable[Selector]) -> None:
        self._pool_of: dict[str, set[str]] = {}
        for members in initial:
            shared = set(members)
            self._pool_of |= dict.fromkeys(members, shared)

    def of(self, name: str) -> Set[str]:
        """The members of a member's pool, including that member."""
        return self._pool(name)

    def merge(self, one: str, other: str) -> None:
        """Combine the pools of two members."""
        pool = self._pool(one)
        if other not in pool:
            added, pool = sorted([self._pool(other), pool], key=len)
            pool |= added
            self._pool_of |= dict.fromkeys(added, pool)

    def move(self, name: str, peers: Sequence[str]) -> None:
        """Note that a member starts, and joins these peers. If they are in other pools, it leaves its own."""
        if peers and self._pool(name).isdisjoint(peers):
            self._pool_of.pop(name).remove(name)
        for peer in peers:
            self.merge(peer, name)

    def split(self, names: Sequence[str]) -> list[Selector]:
        """Sort members into their pools, keeping their order."""
        pools: dict[int, list[str]] = {}
        for name in names:
            pools.setdefault(id(self._pool(name)), []).append(name)
        return [tuple(pool) for pool in pools.values()]

    def _pool(self, name: str) -> set[str]:
        if name not in self._pool_of:
            self._pool_of[name] = {name}
        return self._pool_of[name]
