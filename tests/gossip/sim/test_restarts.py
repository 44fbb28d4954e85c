"""On a perfect network, a member that restarts is soon back in every view, and is not reported as gone again."""

from itertools import product
from typing import Literal, NamedTuple, TypeAlias, get_args

import pytest

from moot.gossip.faults.model import LinkFault, MessageKind
from moot.gossip.join_policy import DEPARTURE_JOINERS, DEPARTURE_RETRIES, JoinPolicy
from moot.gossip.serf.events import MemberChange, MemberEvent
from moot.gossip.serf.snapshot import replay
from moot.gossip.sim import VirtualPool, cluster, host
from moot.gossip.swim.events import JoinDone
from tests.support.swim import QUIET

Stop: TypeAlias = Literal["leave", "kill", "power off"]
Removal: TypeAlias = Literal["none", "early force-leave", "early prune", "late force-leave", "late prune"]
Start: TypeAlias = Literal["without data", "with its snapshot", "at a new address"]

MEMBER = "n4"
DOWNTIMES = (0.1, 2, 5, 7, 12, 30, 31, 32, 35, 37, 39, 50)
"""Seconds around each timer: detection, the delay of a prune, and the moment when peers forget a dead member."""
BACK_WITHIN = 15


class Case(NamedTuple):
    stop: Stop
    removal: Removal
    start: Start
    downtime: float
    tag_changes: int
    """Each raises the incarnation of the old process."""


CASES = [Case(*values) for values in product(get_args(Stop), get_args(Removal), get_args(Start), DOWNTIMES, (0, 3))]
BRIEF_FALSE_LEAVE = Case("leave", "late prune", "with its snapshot", 31, 3)
"""A known limit. Some peers have just forgotten the leave, and accept the new process with its low incarnation. The
old leave then reaches them before its refutation does. To prevent that, they would have to remember incarnations."""


def restart(case: Case, seed: int) -> VirtualPool:
    """A pool in which the member has just started again. Its history begins at that moment."""
    pool = VirtualPool(5, seed=seed, snapshots=True)
    pool.boot_converged()
    for number in range(case.tag_changes):
        pool.serf(MEMBER).set_tags(pool.now, {"n": str(number)})
    pool.run_for(2 + seed % 50 / 10)
    if case.stop == "leave":
        pool.leave(MEMBER)
    else:
        pool.crash(MEMBER, host_down=case.stop == "power off")
    if case.removal in ("early force-leave", "early prune"):
        pool.serf("n1").force_leave(pool.now, MEMBER, prune=case.removal == "early prune")
    pool.run_for(case.downtime)
    if case.removal in ("late force-leave", "late prune"):
        pool.serf("n1").force_leave(pool.now, MEMBER, prune=case.removal == "late prune")
    pool.run_for(0.3)
    if case.start != "with its snapshot":
        del pool.disks[MEMBER]
    if case.start == "at a new address":
        pool.assign_address(MEMBER)
    pool.history.clear()
    knows_its_peers = case.start == "with its snapshot" and case.stop != "leave"
    pool.start(MEMBER, [] if knows_its_peers else ["n0"])
    return pool


def is_back(pool: VirtualPool) -> bool:
    """Whether every view has the new process, with its address, tags and incarnation."""
    record = pool.hosts[MEMBER].swim.me
    has_record = all(host.swim.members.get(MEMBER) == record for host in pool.hosts.values())
    return has_record and pool.all_see({MEMBER: "alive"})


def comes_back(pool: VirtualPool) -> bool:
    """Whether the member is back in time, and stays for longer than a prune is delayed."""
    wrong_at = started_at = pool.now
    while pool.now - wrong_at < 7 and wrong_at - started_at <= BACK_WITHIN:
        pool.run_for(1)
        if not is_back(pool):
            wrong_at = pool.now
    return is_back(pool)


def false_events(pool: VirtualPool) -> set[MemberChange]:
    """The events that report the member as gone, in views that it has already joined again."""
    rejoined: set[str] = set()
    found: set[MemberChange] = set()
    for _, observer, event in pool.events_of(MemberEvent):
        if event.member.name != MEMBER or event.change is MemberChange.UPDATE:
            continue
        if event.change is MemberChange.JOIN:
            rejoined.add(observer)
        elif observer in rejoined:
            found.add(event.change)
    return found


@pytest.mark.slow
@pytest.mark.parametrize("stop", get_args(Stop))
@pytest.mark.parametrize("removal", get_args(Removal))
def test_a_restart_causes_no_false_event(stop: Stop, removal: Removal, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(cluster, "COORDINATES_MAX", 0)  # they only cost time
    for seed, case in enumerate(CASES):
        if (case.stop, case.removal) == (stop, removal):
            pool = restart(case, seed)
            assert comes_back(pool), case
            assert false_events(pool) <= ({MemberChange.LEAVE} if case == BRIEF_FALSE_LEAVE else set()), case


def test_new_tags_reach_a_peer_that_knows_their_incarnation_from_before_a_restart() -> None:
    pool = VirtualPool(3, seed=1, swim=QUIET)
    pool.boot_converged()
    pool.faults.links["lost"] = LinkFault(to=frozenset({"n0"}), drops=MessageKind.ALIVE)
    pool.serf("n2").set_tags(pool.now, {"version": "old"})
    pool.run_for(10)
    pool.faults.heal()
    pool.restart("n2", ["n0"])
    pool.run_for(1)
    pool.serf("n2").set_tags(pool.now, {"version": "new"})
    assert pool.hosts["n1"].swim.members["n2"].incarnation == pool.hosts["n2"].swim.incarnation
    pool.run_for(3)  # the first push/pull comes later
    assert [pool.serf(name).table["n2"].tags for name in pool.names] == [{"version": "new"}] * 3


# members that only a snapshot lists


@pytest.mark.parametrize("size", [2, 3])
@pytest.mark.parametrize("prune", [False, True])
def test_a_removed_member_is_not_contacted_after_restarts(size: int, prune: bool) -> None:
    pool = VirtualPool(size, seed=1, snapshots=True)
    pool.boot_converged()
    *_, restarted, removed = pool.names
    pool.crash(removed, host_down=True)
    pool.run_for(60)
    pool.restart(restarted, [])
    pool.run_for(1)  # its attempt to reach the removed member has not timed out yet
    pool.force_leave("n0", removed, prune=prune)
    pool.run_for(10)
    pool.add("stranger")
    pool.addresses["stranger"] = pool.addresses[removed]
    pool.start("stranger")
    pool.run_for(65)
    pool.restart(restarted, [])
    pool.run_for(5)
    assert pool.view("stranger") == {"stranger": "alive"}


def test_an_agent_that_has_missed_a_prune_does_not_join_a_stranger() -> None:
    pool = VirtualPool(3, seed=1, snapshots=True)
    pool.boot_converged()
    pool.crash("n1")
    pool.crash("n2")
    pool.run_for(60)
    pool.force_leave("n0", "n2", prune=True)
    pool.run_for(600)
    pool.start("n1")
    pool.run_for(5)
    pool.add("stranger")
    pool.addresses["stranger"] = pool.addresses["n2"]
    pool.start("stranger")
    pool.run_for(100)
    assert pool.serf("n1").missing_members == {"n2"}
    pool.restart("n1", [])
    assert "n2" not in pool.serf("n1").missing_members
    pool.run_for(5)
    assert pool.view("stranger") == {"stranger": "alive"}


def test_a_pool_reunites_if_the_last_member_to_leave_starts_last(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(host, "replay", lambda chunks, **_: replay(chunks, rejoin_after_leave=True))  # --rejoin
    pool = VirtualPool(3, seed=1, snapshots=True)
    pool.boot_converged()
    for name in ("n0", "n1"):
        pool.begin_leave(name)
    pool.run_for(5)
    for name in ("n0", "n1"):
        pool.crash(name)
    pool.leave("n2")
    for name in ("n0", "n1"):
        pool.start(name)
    pool.run_for(60)
    pool.start("n2")
    assert not pool.serf("n2").missing_members
    pool.run_until(pool.converged, 60, step=1)


def test_a_missing_member_can_return_after_a_prune() -> None:
    pool = VirtualPool(2, seed=1, snapshots=True)
    pool.boot_converged()
    pool.crash("n1")
    pool.restart("n0", [])
    pool.force_leave("n0", "n1", prune=True)
    pool.run_for(1)
    pool.start("n1")
    pool.run_for(BACK_WITHIN)
    assert pool.converged()


@pytest.mark.slow
@pytest.mark.parametrize("size", range(2, 7))
def test_a_partition_heals_after_one_side_or_both_have_restarted(size: int) -> None:
    for cut, both in product(range(1, size), (False, True)):
        pool = VirtualPool(size, seed=cut, snapshots=True)
        pool.boot_converged()
        pool.faults.partition(pool.names[:cut], pool.names[cut:])
        pool.run_for(60)
        for name in pool.names if both else pool.names[:cut]:
            pool.restart(name, [])
        pool.run_for(65)
        pool.faults.heal()
        pool.run_until(pool.converged, 300, step=1)


# the member at the only join address

POLICY = JoinPolicy(check_interval=600.0)
"""Regular attempts are too rare to help."""


def joined_through_first(size: int) -> tuple[VirtualPool, str]:
    pool = VirtualPool(size, seed=1)
    first = pool.names[0]
    for name in pool.names:
        pool.start(name, [first], POLICY)
    pool.run_for(10)
    assert pool.converged()
    pool.history.clear()
    return pool, first


@pytest.mark.parametrize("size", [2, 3])
@pytest.mark.parametrize(("stop", "downtime"), [("leave", 0), ("leave", 2), ("leave", 8), ("kill", 8)])
def test_the_others_soon_find_the_member_at_their_join_address(size: int, stop: Stop, downtime: float) -> None:
    pool, first = joined_through_first(size)
    for _ in range(2):
        if stop == "leave":
            pool.leave(first)
        else:
            pool.crash(first)
        pool.run_for(downtime)
        pool.start(first, [first], POLICY)
        pool.run_for(5)
        assert pool.converged()
        assert len(pool.hosts) == size


def test_a_member_at_another_address_is_not_looked_for() -> None:
    pool, _ = joined_through_first(3)
    pool.leave("n2")
    pool.run_for(30)
    assert pool.events_of(JoinDone) == []


@pytest.mark.slow
def test_a_large_pool_does_not_flood_its_join_address() -> None:
    pool, first = joined_through_first(100)
    pool.leave(first)
    pool.run_for(60)
    assert len(pool.events_of(JoinDone)) == pytest.approx(DEPARTURE_JOINERS * len(DEPARTURE_RETRIES), rel=0.5)
