"""A paused member keeps old news of a dead one. That revives no member, and delays none that is running."""

import pytest

from moot.gossip.faults.model import LinkFault, MessageKind
from moot.gossip.messages.serf import LeaveIntent, QueryParams
from moot.gossip.messages.swim import Alive, User
from moot.gossip.serf.events import MemberChange, MemberEvent, QueryAcked
from moot.gossip.sim import VirtualPool
from tests.support.simulated import settled


def wait_until_swim_forgets(pool: VirtualPool, name: str) -> None:
    awake = [host for host in pool.hosts.values() if host.name not in pool.faults.paused]
    pool.run_until(lambda: not any(name in host.swim.members for host in awake), 300, step=1)


def after_old_news(seed: int, *, host_down: bool) -> VirtualPool:
    """n2 was paused while n3 died, and is about to send its list to n0. The history begins at that moment."""
    pool = settled(5, seed)
    pool.pause("n2")
    pool.run_for(50)
    pool.crash("n3", host_down=host_down)
    wait_until_swim_forgets(pool, "n3")
    pool.history.clear()
    pool.resume("n2")
    pool.join("n2", ["n0"])
    return pool


@pytest.mark.parametrize("seed", range(3))
def test_the_peers_of_a_resumed_member_report_nothing_about_the_dead_one(seed: int) -> None:
    pool = after_old_news(seed, host_down=True)
    pool.run_for(1)
    assert pool.hosts["n0"].swim.members["n3"].is_live
    pool.run_for(60)
    reporters = {observer for _, observer, event in pool.history if "'n3'" in repr(getattr(event, "member", None))}
    assert reporters == {"n2"}


@pytest.mark.parametrize("seed", range(3))
def test_the_resumed_member_soon_lists_the_dead_one_as_failed(seed: int) -> None:
    """If its peers refused the old news, they would not help it with their suspicions."""
    pool = after_old_news(seed, host_down=True)
    pool.run_for(15)
    assert pool.all_see({"n3": "failed"})


@pytest.mark.parametrize("host_down", [False, True])
@pytest.mark.parametrize("delay", [0.2, 2, 3, 5])
def test_a_member_that_restarts_just_after_old_news_is_soon_listed(host_down: bool, delay: float) -> None:
    for seed in range(3):
        pool = after_old_news(seed, host_down=host_down)
        pool.run_for(delay)
        pool.start("n3", ["n0"])
        pool.run_for(5)
        assert pool.all_see({"n3": "alive"})


@pytest.mark.parametrize("delay", [3, 4])
def test_it_is_also_listed_soon_by_a_member_that_reaches_it_only_through_relays(delay: float) -> None:
    """Earlier pings to the dead host must not use up the retries, which include the relays."""
    pool = after_old_news(1, host_down=True)
    pool.faults.links["cut"] = LinkFault(source=frozenset({"n0"}), to=frozenset({"n3"}), both_ways=True, loss=1.0)
    pool.run_for(delay)
    pool.start("n3", ["n1"])
    pool.run_for(2)
    assert pool.view("n0")["n3"] == "alive"


def test_a_leave_that_overtakes_the_answer_to_a_ping_stands() -> None:
    pool = settled(2)
    old = pool.hosts["n1"].swim.me
    pool.crash("n1")
    wait_until_swim_forgets(pool, "n1")
    pool.start("n1")
    pool.history.clear()
    pool.add("third")
    pool.faults.links["no refutation"] = LinkFault(drops=MessageKind.JOIN_INTENT)
    pool.serf("n0").on_packet(pool.now, pool.addresses["third"], [Alive(old), User(LeaveIntent(5, "n1"), b"x")])
    pool.run_for(0.1)
    pool.crash("n1")
    pool.run_for(20)
    assert pool.view("n0")["n1"] == "left"
    changes = [event.change for _, observer, event in pool.events_of(MemberEvent) if observer == "n0"]
    assert changes.count(MemberChange.LEAVE) == 1


@pytest.mark.slow
def test_all_members_acknowledge_a_query_right_after_a_late_restart() -> None:
    """Swim must take the member back at once, because responses go only to its members."""
    pool = settled(40, seed=0)
    pool.crash("n02")
    wait_until_swim_forgets(pool, "n02")
    pool.start("n02")
    host = pool.hosts["n02"]

    def query() -> None:
        host.serf.sent_queries.send(host.now, QueryParams("load", ack=True))

    host.when_done(pool.join("n02", ["n00"]), lambda *_: pool.queue.after(0.0, query))
    pool.run_for(8)
    assert len(pool.events_of(QueryAcked)) == 40


@pytest.mark.slow
def test_a_partition_of_a_young_pool_heals_without_delay() -> None:
    """Many hosts have never answered each other, and pings to such hosts are rate-limited."""
    size = 100
    pool = VirtualPool(size, seed=1)
    pool.boot_cold(spread=5)
    pool.run_for(12)
    assert pool.converged()
    pool.faults.partition(pool.names[: size // 2])
    pool.run_for(200)
    pool.faults.heal()
    pool.run_until(lambda: all(host.swim.members.live_count == size for host in pool.hosts.values()), 300)
    pool.run_for(5)
    assert pool.converged()
