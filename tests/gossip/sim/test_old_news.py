"""A paused member keeps old news of a dead one. That revives no member, and delays none that is running."""

from collections.abc import Sequence

import pytest

from moot.gossip.config import PROFILES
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


@pytest.mark.slow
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


@pytest.mark.parametrize(("profile", "delay"), [("lan", 0.15), ("local", 0.15), ("wan", 1.0)])
def test_a_restarted_member_is_listed_behind_a_cut_link_and_a_delay(profile: str, delay: float) -> None:
    """The relay gives up before the ack arrives, so only a refutation shows that the member runs."""
    swim = PROFILES[profile]
    pool = settled(3, swim=swim)
    for version in range(20):  # the new process will start with a far lower incarnation
        pool.serf("n2").set_tags(pool.now, {"version": str(version)})
    pool.run_for(10)
    pool.crash("n2")
    wait_until_swim_forgets(pool, "n2")
    pool.faults.links["cut"] = LinkFault(source=frozenset({"n0"}), to=frozenset({"n2"}), both_ways=True, loss=1.0)
    pool.faults.links["delay"] = LinkFault(to=frozenset({"n2"}), both_ways=True, delay=2 * delay)
    pool.start("n2", ["n1"])
    pool.run_until(lambda: pool.view("n0")["n2"] == "alive", 20 * swim.probe_interval)


def peers_list_again(pool: VirtualPool, peers: Sequence[str], dead: Sequence[str]) -> bool:
    """Whether any of the peers lists any of the dead members as alive during the next 90 s."""
    assert all(pool.view(peer)[name] == "failed" for peer in peers for name in dead)
    pool.history.clear()
    pool.run_for(90)
    return any(
        observer in peers and event.member.name in dead and event.change is MemberChange.JOIN
        for _, observer, event in pool.events_of(MemberEvent)
    )


@pytest.mark.slow
@pytest.mark.parametrize("size", [4, 10, 30])
@pytest.mark.parametrize("loss", [0.0, 0.3])
def test_old_news_revives_no_member_in_larger_pools_or_with_loss(size: int, loss: float) -> None:
    for seed in range(3):
        pool = settled(size, seed)
        *peers, paused, dead = pool.names
        pool.pause(paused)
        pool.faults.partition([dead, paused])
        pool.crash(dead)
        wait_until_swim_forgets(pool, dead)
        pool.faults.heal()
        pool.faults.partition([dead])
        pool.faults.links["loss"] = LinkFault(loss=loss)
        pool.resume(paused)
        pool.join(paused, peers[:1])
        assert not peers_list_again(pool, peers, [dead])


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(6))
def test_time_alone_lists_no_member_after_a_mass_failure(seed: int) -> None:
    """The five members that remain need many probe intervals to probe the other fifteen."""
    pool = settled(20, seed)
    (*peers, paused), dead = pool.names[:5], pool.names[5:]
    pool.pause(paused)
    pool.faults.partition([*dead, paused])
    for name in dead:
        pool.crash(name, host_down=True)
    pool.run_for(120 + 12 * seed)
    pool.faults.heal()
    pool.resume(paused)
    assert not peers_list_again(pool, peers, dead)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(10))
def test_the_old_news_of_a_second_paused_member_is_no_refutation(seed: int) -> None:
    """The second one knows a higher incarnation than the first, so its news lifts the suspicions."""
    pool = settled(8, seed)
    *peers, first, second, dead = pool.names

    def pause(name: str) -> None:
        pool.pause(name)
        pool.faults.links[name] = LinkFault(to=frozenset({name}), both_ways=True, loss=1.0)

    def resume(name: str) -> None:
        del pool.faults.links[name]
        pool.resume(name)

    pause(first)
    pool.run_for(2)
    pool.serf(dead).set_tags(pool.now, {"version": "2"})
    pool.run_for(5)
    pause(second)
    pool.crash(dead, host_down=True)
    pool.run_for(100 + 3 * seed)
    resume(first)
    pool.run_for(3)
    resume(second)
    assert not peers_list_again(pool, peers, [dead])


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
