"""User events, queries, keys and leaves in pools whose network loses or reorders packets."""

from typing import Any

import pytest

from moot.gossip.faults.model import LinkFault
from moot.gossip.messages.serf import KeyOperation, QueryParams
from moot.gossip.serf.events import (
    EventsDropped,
    KeysDone,
    MemberChange,
    MemberEvent,
    QueryAcked,
    QueryDone,
    QueryReceived,
    UserEventReceived,
)
from moot.gossip.sim import VirtualPool

SEEDS = (1, 2, 3)
OLD, NEW = bytes(32), bytes(range(32))


def lossy(n: int, seed: int, **more: Any) -> VirtualPool:
    cluster = VirtualPool(n, seed=seed, **more)
    cluster.boot_converged()
    cluster.faults.links["loss"] = LinkFault(loss=0.05)
    cluster.run_for(10)
    return cluster


@pytest.mark.slow
@pytest.mark.parametrize(("relay_factor", "least", "most"), [(2, 99, 100), (0, 85, 99)])
@pytest.mark.parametrize("seed", SEEDS)
def test_a_query_reaches_all_members_and_relays_replace_lost_acks(
    relay_factor: int, least: int, most: int, seed: int
) -> None:
    cluster = lossy(100, seed)
    params = QueryParams("load", ack=True, relay_factor=relay_factor)
    cluster.serf("n00").sent_queries.send(cluster.now, params)
    cluster.run_until(lambda: bool(cluster.events_of(QueryDone)), 20)
    assert len(cluster.events_of(QueryReceived)) == 100
    senders = [event.sender for _, _, event in cluster.events_of(QueryAcked)]
    assert len(senders) == len(set(senders))
    assert least <= len(senders) <= most


def rotate(cluster: VirtualPool) -> None:
    """Install a new key, use it and remove the old one, while events keep the network busy. Retries each step."""
    for operation, key in (("install", NEW), ("use", NEW), ("remove", OLD)):
        for _ in range(60):
            for name in cluster.names[::10]:
                cluster.serf(name).user_events.send(cluster.now, "busy", operation.encode())
            first = cluster.names[0]
            done = cluster.finish(
                first, cluster.serf(first).sent_queries.key_operation(cluster.now, KeyOperation(operation), key)
            )
            assert isinstance(done, KeysDone)
            if not done.report.error:
                break
        else:
            raise AssertionError(f"{operation} does not succeed")


@pytest.mark.slow
@pytest.mark.parametrize("seed", SEEDS)
def test_keys_are_rotated_under_load_and_no_member_is_lost(seed: int) -> None:
    cluster = lossy(40, seed, keys=(OLD,))
    cluster.crash("n39")
    cluster.run_until(lambda: cluster.all_see({"n39": "failed"}), 60)
    rotate(cluster)
    assert all(cluster.keyrings[name].keys == [NEW] for name in cluster.hosts)
    cluster.run_for(60)
    assert cluster.converged()
    cluster.start("n39", ["n00"])  # has only the old key
    cluster.run_for(60)
    assert cluster.view("n00")["n39"] == "failed"
    cluster.crash("n39")
    cluster.keyrings["n39"].add(NEW)
    cluster.keyrings["n39"].use(NEW)
    cluster.start("n39", ["n00"])
    cluster.run_until(cluster.converged, 30)


@pytest.mark.slow
def test_queries_and_keys_give_the_same_history_as_objects_and_as_bytes() -> None:
    def history(wire: bool) -> str:
        cluster = lossy(12, 5, keys=(OLD,), wire=wire)
        params = QueryParams("load", tags={"role": "^$"}, ack=True, relay_factor=1)
        cluster.serf("n00").sent_queries.send(cluster.now, params)
        cluster.run_for(5)
        rotate(cluster)
        return repr((cluster.history, cluster.queue.event_count))

    assert history(True) == history(False)


@pytest.mark.parametrize("seed", SEEDS)
def test_no_peer_lists_a_leaving_member_as_failed_when_packets_overtake_each_other(seed: int) -> None:
    cluster = VirtualPool(40, seed=seed)
    cluster.boot_converged()
    cluster.faults.links["jitter"] = LinkFault(jitter=0.1)
    cluster.leave("n00")
    changes = [event.change for _, _, event in cluster.events_of(MemberEvent)]
    assert (changes.count(MemberChange.FAILED), changes.count(MemberChange.LEAVE)) == (0, 40)


@pytest.mark.parametrize(("count", "size"), [(5, 400), (300, 400), (512, 400), (512, 0)])
def test_a_member_that_leaves_sends_its_last_events(count: int, size: int) -> None:
    cluster = VirtualPool(3, seed=1)
    cluster.boot_cold()
    cluster.run_for(5.0)
    for _ in range(count):
        cluster.serf("n0").user_events.send(cluster.now, "invalidate", bytes(size))
    cluster.leave("n0")
    cluster.run_for(1.0)
    assert not cluster.events_of(EventsDropped)
    receivers = [name for _, name, _ in cluster.events_of(UserEventReceived)]
    assert receivers.count("n1") == receivers.count("n2") == count


def test_members_that_start_from_a_list_accept_the_events_in_their_first_push_pull() -> None:
    cluster = VirtualPool(2, seed=1)
    cluster.boot_converged()
    for _ in range(300):
        cluster.serf("n0").user_events.send(cluster.now, "invalidate", bytes(400))
    cluster.leave("n0")
    assert [name for _, name, _ in cluster.events_of(UserEventReceived)].count("n1") == 300


def test_events_that_a_member_sent_while_it_was_alone_do_not_count_as_dropped() -> None:
    cluster = VirtualPool(2, seed=1)
    cluster.start("n0")
    for _ in range(600):
        cluster.serf("n0").user_events.send(cluster.now, "invalidate")
    cluster.start("n1", ["n0"])
    cluster.run_until(cluster.converged, 5.0)
    cluster.leave("n0")
    assert not list(cluster.events_of(EventsDropped))


def test_a_member_that_leaves_counts_the_events_that_no_peer_accepts() -> None:
    cluster = VirtualPool(2, seed=1)
    cluster.boot_converged()
    cluster.pause("n1")
    for _ in range(300):
        cluster.serf("n0").user_events.send(cluster.now, "invalidate", bytes(400))
    cluster.leave("n0")
    ((_, _, dropped),) = cluster.events_of(EventsDropped)
    assert 100 < dropped.count < 300
