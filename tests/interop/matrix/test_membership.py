"""Agents of either kind join, fail, are forced to leave and pruned, leave, and use a name twice."""

import re

from tests.interop.matrix.variants import LETTER, Variant, other
from tests.interop.pools import SerfPool
from tests.support.processes import until


def test_a_member_joins_fails_and_is_forgotten(pool: SerfPool, kind: str) -> None:
    actor, observer = pool.start(kind, "actor"), pool.start(other(kind), "observer")
    pool.join_all()
    visitor = pool.start(kind, "visitor")
    assert visitor.output("join", observer.address) == "Successfully joined cluster by contacting 1 nodes.\n"
    pool.wait_for_view(pool.all_alive)
    visitor.kill()
    pool.wait_for_view(pool.all_alive | {"visitor": "failed"})
    actor.output("force-leave", "visitor")
    pool.wait_for_view(pool.all_alive | {"visitor": "left"})

    def prune() -> bool:
        actor.output("force-leave", "-prune", "visitor")
        # serf's prune counts as old if a push/pull has just raised the member's Lamport time
        return kind == "moot" or "visitor" not in observer.view()

    until(prune, "the prune arrives")
    pool.wait_for_view({"actor": "alive", "observer": "alive"})
    visitor.start()
    visitor.join(observer)
    pool.wait_for_view(pool.all_alive)
    assert visitor.output("leave") == "Graceful leave complete\n"
    assert visitor.process.wait(30) == 0
    pool.wait_for_view(pool.all_alive | {"visitor": "left"})


def test_an_agent_with_a_duplicate_name_exits(variant: Variant, pool: SerfPool) -> None:
    before = variant.actor.listing()
    second = pool.start(variant.kind, LETTER[other(variant.kind)] + "1", f"-join={variant.actor.address}")
    until(lambda: second.process.poll() is not None, "the second one ends")
    assert re.search("minority in name conflict|another member with this name; exiting", second.log_text())
    variant.pool.wait_for_view(variant.pool.all_alive)
    assert variant.actor.listing() == variant.observer.listing() == before
