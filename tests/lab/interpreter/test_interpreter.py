"""The order of operations, whom a starting member joins, and heals that end nothing.

tests/lab/test_conformance.py has the other preconditions.
"""

import re
from typing import Any

import pytest

from moot.lab.history.records import Command, Life, Seen
from moot.lab.language.errors import Refused
from moot.lab.language.faults import fault_texts
from moot.lab.language.goals import Agreed, PoolCount
from moot.lab.language.spec import Group, build_spec
from moot.lab.language.syntax import parse_operation
from moot.lab.session.simulated import SimulatedSession
from tests.support.simulated import scenario_of


def after(*operations: str, wait: float = 10.0, **cluster: Any) -> SimulatedSession:
    """A settled pool of four, `wait` seconds after these operations."""
    lab = SimulatedSession(scenario_of(**cluster).cluster, seed=1)
    lab.start(within=10.0)
    lab.sleep_until(10.0)
    for text in operations:
        lab.begin(parse_operation(text))
    lab.sleep_until(lab.now + wait)
    return lab


def lives(lab: SimulatedSession, name: str) -> list[str]:
    return [life.what for life in lab.history().of(Life) if life.agent == name]


@pytest.mark.parametrize("operation", ["start 2", "move 2"])
def test_start_and_move_wait_until_a_leaving_member_has_exited(operation: str) -> None:
    assert lives(after("leave 2", operation), "moot-2") == ["started", "leaving", "left", "started"]


def test_a_member_whose_leave_was_interrupted_joins_its_peers_again() -> None:
    assert after("leave 2", "restart 2", snapshots=True).until(Agreed(), 0).reached


def test_a_paused_member_finishes_its_leave_after_the_request_has_timed_out() -> None:
    lab = after("leave 2", "pause 2", wait=130.0)
    lab.begin(parse_operation("resume 2"))
    lab.sleep_until(lab.now + 10.0)
    assert lives(lab, "moot-2")[-1] == "left"


def test_kill_interrupts_a_leave() -> None:
    lab = after("leave 2", "kill 2")
    assert lives(lab, "moot-2") == ["started", "leaving", "killed"]
    assert [command.error for command in lab.history().of(Command)] == ["", "moot-2 exited during the request"]


def test_a_leave_that_was_interrupted_does_not_affect_the_next_one() -> None:
    lab = after("leave 2", "restart 2", "leave 2")
    assert lives(lab, "moot-2") == ["started", "leaving", "killed", "started", "leaving", "left"]


def test_a_request_to_a_member_that_stays_paused_times_out() -> None:
    lab = after("query uptime by 2", "pause 2", wait=130.0)
    assert lab.history().of(Command)[-1].error == "moot-2 did not finish the request within 120 s"
    assert not lab.simulator.interpreter.is_busy


@pytest.mark.parametrize("snapshots", [False, True])
@pytest.mark.parametrize(
    "operations",
    [
        ("restart all",),
        ("pause 1-3", "move 4", "clear"),
        ("leave 2", "start 2"),
        ("add 2", "restart 6"),
    ],
)
def test_members_that_start_find_their_pool(operations: tuple[str, ...], snapshots: bool) -> None:
    lab = after(*operations, wait=40.0, snapshots=snapshots)
    assert lab.until(Agreed(), 0).reached


def test_restarted_and_added_members_do_not_merge_separate_pools() -> None:
    lab = after("join 2 1", join=False)
    for text in ("restart 1 fresh", "restart 3", "add 1"):
        lab.begin(parse_operation(text))
    lab.sleep_until(lab.now + 10.0)
    assert lab.until(PoolCount(3), 0).reached
    assert {seen.subject for seen in lab.history().of(Seen) if seen.observer == "moot-5"} == {
        "moot-1",
        "moot-2",
        "moot-5",
    }


@pytest.mark.parametrize(
    ("faults", "heal", "suggested"),
    [
        (("cut 1", "cut 2"), "heal cut 1,2", ["heal cut moot-1", "heal cut moot-2"]),
        (("cut 1,2",), "heal cut 1", ["heal cut moot-1,moot-2"]),
        (("cut 1 udp", "delay 5ms"), "heal cut 1", ["heal cut moot-1 udp"]),
        (("cut 1>2",), "heal partition", ["heal cut moot-1>moot-2"]),
        (("partition 1",), "heal cut 1", ["heal partition"]),
        (("loss 10%",), "heal loss udp", ["heal loss all"]),
        (("drop alive 2",), "heal drop dead", ["heal drop alive moot-2"]),
    ],
)
def test_a_heal_that_ends_nothing_is_refused_and_names_those_that_work(
    faults: tuple[str, ...], heal: str, suggested: list[str]
) -> None:
    lab = after(*faults, wait=0.0)
    with pytest.raises(Refused, match="matches no active fault") as refusal:
        lab.do(parse_operation(heal))
    assert re.findall("`(heal .+?)`", str(refusal.value)) == suggested
    remaining = [len(lab.do(parse_operation(text)).faults) for text in suggested]
    assert remaining[-1] == len(faults) - len(suggested)


def test_a_long_list_of_heals_is_shortened() -> None:
    lab = after(*(f"cut {source}>{target}" for source in "12" for target in "345"), wait=0.0, size=5)
    with pytest.raises(Refused, match=r"`heal cut moot-1>moot-5`, and 3 more$"):
        lab.do(parse_operation("heal cut 1"))


@pytest.mark.parametrize(
    ("faults", "heal"),
    [((), "heal cut 1"), (("slow 1 5ms",), "heal"), (("delay 5ms", "reject 1"), "heal partition")],
)
def test_a_redundant_heal_is_harmless_if_no_fault_of_its_kind_remains(faults: tuple[str, ...], heal: str) -> None:
    assert len(after(*faults, wait=0.0).do(parse_operation(heal)).faults) == len(faults)


def test_the_undo_of_a_fault_that_was_healed_early_is_not_refused() -> None:
    lab = after("cut 2", wait=0.0)
    _, injection = lab.inject(parse_operation("cut 1"))
    lab.do(parse_operation("heal cut 1"))
    lab.undo(injection)
    assert fault_texts(lab.changes()) == ["cut moot-2"]


@pytest.mark.parametrize(
    ("operation", "undo"),
    [
        ("kill 2,1", "start 1-2"),
        ("kill 3", "start us-1"),
        ("pause 1-3", "resume 1-2,us-1"),
        ("slow !2-3 1s", "slow 1,us-2 off"),
        ("cut eu-*>4", "heal cut 1-2>us-2"),
    ],
)
def test_an_undo_has_a_number_only_if_the_name_ends_in_it(operation: str, undo: str) -> None:
    lab = SimulatedSession(build_spec(groups=(Group(name="eu", size=2), Group(name="us", size=2))), seed=1)
    lab.start(within=10.0)
    assert lab.do(parse_operation(operation)).undo == undo
