"""The default check `convergence` excuses a split that operations have made final, and no other."""

from itertools import product

import pytest
from msgspec.structs import replace

from moot.gossip.serf.membership import Membership
from moot.lab.checks.builtin.convergence import Convergence
from moot.lab.checks.context import CheckContext
from moot.lab.checks.verdicts import Outcome
from moot.lab.history.capabilities import MOOT
from moot.lab.history.records import Command, Life, Record
from moot.lab.language.operations import Prune, Start
from moot.lab.language.scenario import Expect, Step
from moot.lab.runs.simulated import run
from tests.support.runs import (
    crash,
    fault,
    force_leave,
    history,
    life,
    pause,
    saw,
    started,
    verdict,
    with_capabilities,
)
from tests.support.simulated import do, scenario_of

pytestmark = pytest.mark.slow


def outcomes(*steps: Step) -> list[Outcome]:
    """Without and with the excuse."""
    expects = tuple(Expect(check="convergence", lenient=excuses) for excuses in (False, True))
    result = run(scenario_of(*steps, do("heal", after=40.0), size=4, settle=70.0, expects=expects), 1)
    return [verdict.outcome for _, verdict in result.verdicts[:2]]


def test_sides_that_know_only_old_addresses_of_each_other_may_stay_apart() -> None:
    moves = [do(f"move {member} via {peer}", after=20.0) for member, peer in [(1, 2), (2, 1), (3, 4), (4, 3)]]
    assert outcomes(do("partition 1,2"), *moves) == [Outcome.FAILED, Outcome.PASSED]


def test_sides_that_do_not_try_to_reconnect_are_not_excused(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Membership, "choose_failed", lambda self: None)
    assert outcomes(do("partition 1,2"), do("event x", after=60.0)) == [Outcome.FAILED, Outcome.FAILED]


@pytest.mark.parametrize(("peers", "outcome"), [((), Outcome.PASSED), (("a",), Outcome.FAILED)])
def test_a_moved_member_is_expected_back_only_if_it_has_an_address_to_join(
    peers: tuple[str, ...], outcome: Outcome
) -> None:
    noticed = saw(8, "a", "c", "failed"), saw(8, "b", "c", "failed")
    moved = started(11, "c", address="new:1", peers=peers), saw(11, "c", "c", "alive", address="new:1")
    assert verdict(history(crash(5, "c"), *noticed, *moved), "convergence", lenient=True).outcome is outcome


@pytest.mark.parametrize(
    ("needs_admission", "error", "outcome"),
    [
        (True, "the pool did not take c", Outcome.PASSED),
        (True, "", Outcome.FAILED),
        (False, "not ready", Outcome.FAILED),
    ],
)
def test_a_member_may_stay_alone_only_if_the_lab_has_failed_to_add_it(
    needs_admission: bool, error: str, outcome: Outcome
) -> None:
    noticed = saw(8, "a", "c", "failed"), saw(8, "b", "c", "failed")
    start = started(11, "c"), saw(11, "c", "c", "alive"), Command(12, Start(("c",), fresh=True), 2, error)
    alone = with_capabilities(
        history(crash(5, "c"), *noticed, *start), replace(MOOT, needs_admission=needs_admission)
    )
    assert verdict(alone, "convergence", lenient=True).outcome is outcome


@pytest.mark.parametrize(("peers", "outcome"), [(("b",), Outcome.PASSED), (("a", "b"), Outcome.FAILED)])
def test_a_new_process_cannot_join_while_all_of_its_peers_are_down(peers: tuple[str, ...], outcome: Outcome) -> None:
    start = started(11, "c", address="new:1", peers=peers), saw(11, "c", "c", "alive", address="new:1")
    noticed = saw(8, "a", "c", "failed"), saw(18, "a", "b", "failed")
    alone = history(crash(5, "c"), *start, crash(11.5, "b"), *noticed)
    assert verdict(alone, "convergence", lenient=True).outcome is outcome


A_LEAVES = [life(4, "a", "leaving"), life(5, "a", "left")]
A_IS_PRUNED = [crash(5, "a"), Command(6, Prune(("a",), by=("c",)))]
A_IS_BACK = [life(1.5, "a", "leaving"), life(2, "a", "left"), started(2.5, "a")]


@pytest.mark.parametrize(
    ("has_only_snapshot", "loss", "last_status", "outcome"),
    [
        (True, A_LEAVES, "left", Outcome.PASSED),
        (True, A_IS_PRUNED, "none", Outcome.PASSED),
        (True, A_LEAVES, "failed", Outcome.FAILED),
        (False, A_LEAVES, "left", Outcome.FAILED),
        pytest.param(True, [crash(5, "a")], "left", Outcome.FAILED, id="it only crashed"),
        pytest.param(True, [*A_IS_BACK, crash(5, "a")], "left", Outcome.FAILED, id="it had returned"),
    ],
)
def test_a_snapshot_does_not_lead_to_a_member_that_had_left(
    has_only_snapshot: bool, loss: list[Record], last_status: str, outcome: Outcome
) -> None:
    a_is_away = (
        *loss,
        saw(7, "c", "a", last_status),
        crash(8, "c"),
        started(9, "a"),
        saw(9, "a", "a", "alive"),
    )
    a_rejoins = saw(9.5, "a", "b", "alive"), crash(10, "b"), saw(13, "a", "b", "failed")
    restart = started(20, "c", peers=("a",), has_only_snapshot=has_only_snapshot), saw(20, "c", "c", "alive")
    assert verdict(history(a_is_away, a_rejoins, restart), "convergence", lenient=True).outcome is outcome


def test_only_a_restart_without_addresses_depends_on_its_snapshot() -> None:
    steps = do("restart 1"), do("restart 2 via 1"), do("restart 3 fresh")
    starts = run(scenario_of(*steps, snapshots=True), 1).history.of(Life)
    assert [start.agent for start in starts if start.has_only_snapshot] == ["moot-1"]


def test_a_new_process_cannot_join_while_it_is_cut_off_from_its_peers() -> None:
    steps = do("partition 1-3"), do("clone 2"), do("kill moot-2~2", after=165.0)
    assert run(scenario_of(*steps, do("heal"), size=4), 1).as_expected


def test_the_address_of_a_clone_that_has_exited_leads_nowhere() -> None:
    restart = crash(6, "c"), started(7, "c"), *(saw(8, "c", each, "alive") for each in "abc")
    clone = started(5, "c~2", member="c", address="clone:1"), crash(20, "c~2")
    at_clone = [
        saw(at, each, "c", status, address="clone:1")
        for each in "ab"
        for at, status in [(12, "alive"), (25, "failed")]
    ]
    moved = [record for each in "ab" for record in (crash(10, each), started(11, each, address=f"{each}:2"))]
    together = [saw(12, one, other, "alive", address=f"{other}:2") for one in "ab" for other in "ab"]
    lost = [saw(15, "c", each, "failed") for each in "ab"]
    run = history(clone, restart, at_clone, moved, together, lost)
    assert verdict(run, "convergence", lenient=True).outcome is Outcome.PASSED


@pytest.mark.parametrize(("resumed_at", "outcome"), [(200, Outcome.PASSED), (20, Outcome.FAILED)])
def test_a_member_that_stays_paused_connects_nobody(resumed_at: float, outcome: Outcome) -> None:
    removed = [force_leave(5, "b"), force_leave(5, "a"), saw(6, "a", "b", "left"), saw(6, "b", "a", "left")]
    paused = [record for record in pause(7, resumed_at, "c") if record.at < 100]
    noticed = [saw(30, each, "c", "failed") for each in "ab" if resumed_at > 30]
    assert verdict(history(removed, paused, noticed), "convergence", lenient=True).outcome is outcome


@pytest.mark.parametrize(("seed_starts_at", "outcome"), [(10, Outcome.FAILED), (12, Outcome.PASSED)])
def test_a_moved_seed_can_be_joined_if_it_has_started_first(seed_starts_at: float, outcome: Outcome) -> None:
    seed = started(seed_starts_at, "a", address="a:2"), saw(13, "a", "a", "alive", address="a:2")
    joining = started(11, "b", address="b:2", peers=("a",)), saw(13, "b", "b", "alive", address="b:2")
    apart = history(crash(5, "a"), crash(5, "b"), seed, joining, names="ab")
    assert verdict(apart, "convergence", lenient=True).outcome is outcome


@pytest.mark.parametrize(("found_at", "outcome"), [(400, Outcome.PASSED), (500, Outcome.FAILED)])
def test_members_that_are_cut_off_delay_a_reconnect(found_at: float, outcome: Outcome) -> None:
    """Of the three members that d lists as failed, only c is within reach, so d gets three times 150 s."""
    noticed = [saw(10, one, other, "failed") for pair in product("ab", "cd") for one, other in (pair, pair[::-1])]
    restart = crash(15, "c"), saw(18, "d", "c", "failed"), started(20, "c"), saw(20, "c", "c", "alive")
    found = saw(found_at, "d", "c", "alive"), saw(found_at, "c", "d", "alive")
    run = history(fault(5, 0, "partition c,d")[0], noticed, restart, found, names="abcd", end=600)
    assert Convergence().verdict(CheckContext(run)).outcome is outcome
