"""A snapshot that one kind of agent wrote is used by the other."""

import signal

from tests.interop.matrix.variants import other
from tests.interop.pools import SerfAgent, SerfPool
from tests.support.processes import until


def receive(pool: SerfPool, event: str) -> None:
    """Both agents see each other, and the restarted one gets a new event."""
    peer, restarted = pool.agents["peer"], pool.agents["restarted"]
    both = {"peer": "alive", "restarted": "alive"}.items()
    until(lambda: both <= peer.view().items() and both <= restarted.view().items(), "both are alive")
    peer.output("event", "-coalesce=false", event)
    until(lambda: event in restarted.user_events(), f"the agent receives {event}")


def lines(restarted: SerfAgent) -> set[str]:
    return set((restarted.log.parent / "snapshot").read_text().splitlines())


def test_a_snapshot_goes_from_one_kind_to_the_other_and_back(pool: SerfPool, kind: str) -> None:
    peer = pool.start(other(kind), "peer")
    restarted = pool.start(kind, "restarted", f"-snapshot={pool.folder}/snapshot")
    lost = pool.start("serf", "lost")
    pool.join_all()
    lost.kill()
    pool.wait_for_view(pool.all_alive | {"lost": "failed"})
    for number, next_kind in enumerate((other(kind), kind), start=1):
        receive(pool, f"event-{number}")
        restarted.process.send_signal(signal.SIGTERM)  # it ends without a leave
        restarted.process.wait(30)
        restarted.restart_as(next_kind)
        assert {f"alive: peer {peer.address}", f"event-clock: {number}"} <= lines(restarted)
        assert (number == 2) or "not-alive: lost" in lines(restarted)
    receive(pool, "event-3")
    assert restarted.user_events() == ["event-3"], "past events are not delivered again"
    assert not [text for text in ("nrecognized", "skipped", "parse") if text in restarted.log_text()]

    restarted.leave()
    assert "leave" in lines(restarted)
    kept = (pool.folder / "snapshot").read_bytes()
    restarted.restart_as(other(kind))
    assert restarted.view() == {"restarted": "alive"}, "after a leave it starts alone"
    restarted.kill()
    (pool.folder / "snapshot").write_bytes(kept)
    restarted.restart_as(other(kind), "-rejoin")
    receive(pool, "event-4")
