"""Which server's list a client follows when the servers disagree, as they do during a partition.

The client follows the view that lists most of its pool as alive. Its pool is the servers that it knew or that are
listed as failed, except those that are listed as left. The length of a list does not count, because a server that has
left or was pruned may have joined a larger pool.

All addresses are those of the RPC port, as `ip:port`.
"""

from collections.abc import Sequence, Set
from typing import NamedTuple


class ServerView(NamedTuple):
    """The servers of the client's region, as the server at `address` lists them."""

    address: str
    advertised: str | None
    """That server's own entry in `alive`, if it has one. The client may have reached it at another address."""
    alive: Set[str]
    failed: Set[str] = frozenset()
    left: Set[str] = frozenset()
    has_statuses: bool = True
    """False if the server requires a token. `alive` then includes the failed servers."""


class Choice(NamedTuple):
    """The servers that a client uses, and the other known servers that it may need to ask later."""

    servers: Set[str]
    omitted: Set[str]


def has_majority(known: Set[str], views: Sequence[ServerView]) -> bool:
    """Whether a view lists more than half of the pool as alive, so that no other server needs to be asked."""
    pool = _pool(known, views)
    return any(len(view.alive & pool) > len(pool) / 2 for view in views)


def choose(known: Set[str], views: Sequence[ServerView]) -> Choice:
    """Choose the view that lists most of the pool as alive. In a tie, the earlier view wins."""
    pool = _pool(known, views)
    best = max(views, key=lambda view: len(view.alive & pool))
    omitted = (known & pool) - best.alive
    is_minority = len(best.alive & pool) < len(pool) / 2
    # Unless the omitted servers could outnumber the others, one that is not even listed as failed was pruned.
    return Choice(best.alive, omitted if is_minority else omitted & best.failed)


def _pool(known: Set[str], views: Sequence[ServerView]) -> set[str]:
    """The client's pool. A server that has responded counts by the address that it advertises."""
    asked = {view.address for view in views}
    advertised = {view.advertised for view in views if view.advertised}
    failed = {address for view in views for address in view.failed}
    left = {address for view in views for address in view.left}
    return advertised.union(known - asked, failed) - left
