"""Agents of the kind that acts join, fail, are forced to leave and pruned, leave, and use a name twice."""

import re

from tests.interop.matrix.variants import LETTER, Variant, other
from tests.support.processes import until


def test_a_member_joins_fails_and_is_forgotten(variant: Variant) -> None:
    with variant.pools.fresh(variant.encryption) as pool:
        actor, observer = pool.begin(variant.kind, "actor"), pool.begin(other(variant.kind), "observer")
        pool.gather()
        visitor = pool.start(variant.kind, "visitor")
        assert visitor.output("join", observer.address) == "Successfully joined cluster by contacting 1 nodes.\n"
        pool.settle(pool.whole)
        visitor.kill()
        pool.settle(pool.whole | {"visitor": "failed"})
        actor.output("force-leave", "visitor")
        pool.settle(pool.whole | {"visitor": "left"})

        def prune() -> bool:
            actor.output("force-leave", "-prune", "visitor")
            # serf's prune counts as old if a push/pull has just raised the member's Lamport time
            return variant.kind == "moot" or "visitor" not in observer.view()

        until("the prune arrives", prune, logs=[observer])
        pool.settle({"actor": "alive", "observer": "alive"})
        visitor.start()
        visitor.join(observer)
        pool.settle(pool.whole)
        assert visitor.output("leave") == "Graceful leave complete\n"
        assert visitor.process.wait(30) == 0
        pool.settle(pool.whole | {"visitor": "left"})


def test_a_second_agent_of_a_name_ends(variant: Variant) -> None:
    before = variant.actor.listing()
    with variant.pools.fresh(variant.encryption) as outside:
        second = outside.begin(variant.kind, LETTER[other(variant.kind)] + "1", f"-join={variant.actor.address}")
        until("the second one ends", lambda: second.process.poll() is not None, logs=[second])
        assert re.search("minority in name conflict|another member of this name; exiting", second.log_text())
    variant.pool.settle(variant.pool.whole)
    assert variant.actor.listing() == variant.observer.listing() == before
