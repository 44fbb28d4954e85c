"""Simulated members are built, admitted and joined as agents are."""

import pytest

from moot.common.errors import ConfigError
from moot.gossip.join_failure import FailureKind, JoinFailure, Refusal
from moot.gossip.join_policy import UNTIL_JOINED, JoinPolicy
from moot.gossip.sim import VirtualPool
from moot.gossip.sim.cluster import ExitCause, Exited
from moot.gossip.swim.events import JoinDone
from tests.support.simulated import settled


def failure_of_join(cluster: VirtualPool) -> JoinFailure | None:
    """Start the members `a` and `b`, and let `b` join `a`."""
    cluster.start("a")
    cluster.start("b")
    done = cluster.finish("b", cluster.join("b", ["a"]))
    assert isinstance(done, JoinDone)
    return done.results[0][1]


def attempts(cluster: VirtualPool) -> list[int]:
    """The whole seconds at which joins ended."""
    return [int(at) for at, _, _ in cluster.events_of(JoinDone)]


def exits(cluster: VirtualPool) -> list[tuple[str, ExitCause]]:
    return [(name, event.cause) for _, name, event in cluster.events_of(Exited)]


def test_addresses_are_validated_unless_the_pool_is_encrypted() -> None:
    for keys in ([], [bytes(16)]):
        cluster = VirtualPool(1, keys=keys)
        cluster.start("n0")
        assert cluster.serf("n0").swim.config.validate_addresses is not bool(keys)


def test_a_nomad_pool_admits_only_servers() -> None:
    cluster = VirtualPool(pool="nomad")
    cluster.add("a", member="a.global")
    cluster.add("b", member="b.global")
    cluster.add("web", tags={"role": "web"})
    assert failure_of_join(cluster) is None
    cluster.start("web", ["a"])
    cluster.run_for(5)
    assert cluster.view("a") == {"a.global": "alive", "b.global": "alive"}


def test_a_member_of_a_serf_pool_cannot_pose_as_a_nomad_server() -> None:
    cluster = VirtualPool()
    cluster.add("a", tags={"role": "nomad"})
    with pytest.raises(ConfigError):
        cluster.start("a")


def test_the_preview_explains_a_different_label() -> None:
    cluster = VirtualPool()
    cluster.add("a")
    cluster.add("b", label="blue")
    assert failure_of_join(cluster) == Refusal(FailureKind.LABEL, "the peer's pool has no label")
    assert cluster.view("a") == {"a": "alive"}


def test_a_member_whose_name_is_taken_exits() -> None:
    cluster = settled(3)
    cluster.add("twin", member="n1")
    cluster.start("twin", ["n0"], UNTIL_JOINED)
    cluster.run_for(30)
    assert exits(cluster) == [("twin", ExitCause.NAME_TAKEN)]
    assert cluster.converged()


def test_retries_wait_while_the_member_is_paused_and_end_with_the_first_join() -> None:
    cluster = VirtualPool(2)
    cluster.start("n1", ["n0"], UNTIL_JOINED)
    cluster.run_for(1.5)
    cluster.pause("n1")
    cluster.run_for(4)
    cluster.resume("n1")
    cluster.run_for(0.2)
    assert cluster.is_joining("n1")
    cluster.start("n0")
    cluster.run_for(5)
    assert not cluster.is_joining("n1")
    cluster.leave("n0")
    cluster.run_for(60)
    assert attempts(cluster) == [0, 1, 5, 6]


@pytest.mark.parametrize("leaves", [True, False])
def test_retries_end_when_the_member_leaves_or_crashes(leaves: bool) -> None:
    cluster = VirtualPool(2)
    cluster.start("n1", ["n0"], UNTIL_JOINED)
    cluster.run_for(0.5)
    if leaves:
        cluster.begin_leave("n1")
    else:
        cluster.crash("n1")
    cluster.run_for(10)
    assert attempts(cluster) == [0]
    assert not cluster.is_joining("n1")


def test_a_member_whose_policy_gives_up_exits() -> None:
    cluster = VirtualPool(2)
    cluster.start("n1", ["n0"], JoinPolicy(retry_max=2, retry_interval=5))
    cluster.run_for(60)
    assert attempts(cluster) == [0, 1, 3, 7, 12]
    assert exits(cluster) == [("n1", ExitCause.GAVE_UP)]


def test_a_member_does_not_give_up_if_it_has_had_a_peer_between_two_attempts() -> None:
    cluster = VirtualPool(3)
    cluster.start("n1", ["n0"], JoinPolicy(retry_max=2))
    cluster.run_for(32)  # the attempts are at 31 s and at 61 s
    cluster.start("n2", ["n1"])
    cluster.run_for(2)
    cluster.leave("n2")
    cluster.run_for(120)
    assert "n1" in cluster.hosts
    assert cluster.is_joining("n1")
