"""What keeps large simulated pools fast, and what must still hold in them."""

import pytest

from moot.gossip.config import PROFILES
from moot.gossip.messages.swim import Alive, PushPull
from moot.gossip.sim import VirtualPool
from moot.gossip.sim.sizes import MessageSizes
from moot.gossip.sim.trace import Sent
from moot.gossip.swim.events import MemberSuspected
from moot.gossip.swim.members import PAGE
from moot.gossip.swim.push_pull import REGOSSIP_MAX
from moot.gossip.wire.codec import size_of


@pytest.mark.slow
def test_push_pulls_are_measured_as_if_they_were_encoded() -> None:
    cluster = VirtualPool(PAGE + 6, seed=1)
    cluster.boot_converged()
    trace: list[Sent] = []
    cluster.network.trace = trace.append
    cluster.serf("n01").user_events.send(cluster.now, "deploy", b"42")
    cluster.crash("n02")
    cluster.leave("n03")
    cluster.run_for(40.0)
    push_pulls = [message for sent in trace for message in sent.messages if isinstance(message, PushPull)]
    assert len(push_pulls) > 10
    sizes = MessageSizes()
    assert [sizes.of(message) for message in push_pulls] == [size_of(message) for message in push_pulls]


def test_introduced_members_validate_the_address_of_a_new_one() -> None:
    cluster = VirtualPool(3, seed=1)
    cluster.boot_converged()
    cluster.add("new")
    validation = cluster.hosts["n0"].swim.gossip.validation
    assert validation.has_answered(cluster.addresses["n1"])
    assert not validation.has_answered(cluster.addresses["new"])


def test_a_new_member_merges_two_large_pools_that_it_joins_at_once() -> None:
    size = REGOSSIP_MAX + 1
    cluster = VirtualPool(2 * size, seed=1)
    pools = cluster.names[:size], cluster.names[size:]
    for pool in pools:
        for name in pool:
            cluster.start(name)
        cluster.introduce(pool)
    cluster.add("bridge")
    cluster.start("bridge", [pool[0] for pool in pools])
    cluster.run_until(cluster.converged, 15.0, step=1.0)


@pytest.mark.parametrize("prune", [False, True])
def test_a_large_pool_needs_join_intents_only_once_a_member_was_forced_to_leave(prune: bool) -> None:
    cluster = VirtualPool(REGOSSIP_MAX + 1, seed=1)
    cluster.boot_converged()
    cluster.add("new")
    cluster.start("new", ["n00"])
    cluster.run_until(cluster.converged, 1.0)
    assert cluster.serf("n00").stats().member_time == 1
    cluster.crash("new")
    cluster.force_leave("n00", "new", prune=prune)
    assert cluster.all_see({"new": "leaving"})
    cluster.start("new", ["n01"])
    cluster.run_until(cluster.converged, 1.0)
    cluster.run_for(10.0)
    assert cluster.converged()


@pytest.mark.slow
@pytest.mark.parametrize("profile", ["lan", "local"])
def test_new_members_of_a_large_pool_detect_a_crash_but_do_not_suspect_each_other_while_busy(profile: str) -> None:
    cluster = VirtualPool(REGOSSIP_MAX + 8, seed=1, swim=PROFILES[profile])
    seed, *new, crashed = cluster.names
    for name in cluster.names:
        cluster.start(name)
    # The simulator has no batches, so put the first member into the state that it has after one.
    cluster.hosts[seed].swim.push_pulls.delay_probes(0.0)
    for name in (*new, crashed):
        cluster.hosts[seed].swim.member_states.apply_alive(0.0, Alive(cluster.hosts[name].swim.me), is_news=False)
        cluster.join(name, [seed])
    cluster.run_until(cluster.converged, 1.0, step=0.01)
    cluster.crash(crashed, host_down=True)
    cluster.faults.slow.update(dict.fromkeys(new, 1.5))
    cluster.run_for(2.0)
    cluster.faults.slow.clear()
    cluster.run_until(lambda: cluster.all_see({crashed: "failed"}), 30.0)
    accused = {event.member.name for _, _, event in cluster.events_of(MemberSuspected)}
    assert accused == {crashed}
