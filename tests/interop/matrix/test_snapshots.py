"""A snapshot that one kind of agent wrote is used by the other."""

import signal

from tests.interop.matrix.variants import Variant, other
from tests.interop.pools import Agent, Pool
from tests.support.processes import until


def receive(pool: Pool, event: str) -> None:
    """Both agents see each other, and the restarted one gets a new event."""
    peer, restarted = pool.agents["peer"], pool.agents["restarted"]
    both = {"peer": "alive", "restarted": "alive"}.items()
    until(
        "both are alive", lambda: both <= peer.view().items() and both <= restarted.view().items(), logs=pool.running
    )
    peer.output("event", "-coalesce=false", event)
    until(f"the agent receives {event}", lambda: event in restarted.user_events(), logs=pool.running)


def lines(restarted: Agent) -> set[str]:
    return set((restarted.log.parent / "snapshot").read_text().splitlines())


def test_a_snapshot_goes_from_one_kind_to_the_other_and_back(variant: Variant) -> None:
    with variant.pools.fresh(variant.encryption) as pool:
        peer = pool.begin(other(variant.kind), "peer")
        restarted = pool.begin(variant.kind, "restarted", f"-snapshot={pool.folder}/snapshot")
        lost = pool.begin("serf", "lost")
        pool.gather()
        lost.kill()
        pool.settle(pool.whole | {"lost": "failed"})
        for number, kind in enumerate((other(variant.kind), variant.kind), start=1):
            receive(pool, f"event-{number}")
            restarted.process.send_signal(signal.SIGTERM)  # it ends without a leave
            restarted.process.wait(30)
            restarted.restart_as(kind)
            assert {f"alive: peer {peer.address}", f"event-clock: {number}"} <= lines(restarted)
            assert (number == 2) or "not-alive: lost" in lines(restarted)
        receive(pool, "event-3")
        assert restarted.user_events() == ["event-3"], "past events are not delivered again"
        assert not [words for words in ("nrecognized", "skipped", "parse") if words in restarted.log_text()]

        restarted.leave()
        assert "leave" in lines(restarted)
        kept = (pool.folder / "snapshot").read_bytes()
        restarted.restart_as(other(variant.kind))
        assert restarted.view() == {"restarted": "alive"}, "after a leave it starts alone"
        restarted.kill()
        (pool.folder / "snapshot").write_bytes(kept)
        restarted.restart_as(other(variant.kind), *restarted.options, "-rejoin")
        receive(pool, "event-4")
