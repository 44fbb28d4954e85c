"""The order of operations, and whom a starting member joins. tests/lab/test_conformance.py has the preconditions."""

from typing import Any

import pytest

from moot.lab.model.goals import Agreed, Groups
from moot.lab.model.history.records import Command, Life, Seen
from moot.lab.model.operations.syntax import parse_operation
from moot.lab.runs.simulated import Simulation
from tests.support.simulated import scenario_of


def after(*operations: str, wait: float = 10.0, **cluster: Any) -> Simulation:
    """A settled pool of four, `wait` seconds after these operations."""
    lab = Simulation(scenario_of(**cluster), seed=1)
    lab.boot()
    lab.pass_time(10.0)
    for text in operations:
        lab.do(parse_operation(text))
    lab.pass_time(lab.now + wait)
    return lab


def lives(lab: Simulation, name: str) -> list[str]:
    return [life.what for life in lab.history.of(Life) if life.agent == name]


def test_start_waits_until_a_leaving_member_has_exited() -> None:
    assert lives(after("leave 2", "start 2"), "moot-2") == ["started", "leaving", "left", "started"]


def test_a_member_whose_leave_was_interrupted_joins_its_peers_again() -> None:
    assert after("leave 2", "restart 2", snapshots=True).is_reached(Agreed())


def test_a_paused_member_finishes_its_leave_after_the_request_has_timed_out() -> None:
    lab = after("leave 2", "pause 2", wait=130.0)
    lab.do(parse_operation("resume 2"))
    lab.pass_time(lab.now + 10.0)
    assert lives(lab, "moot-2")[-1] == "left"


def test_kill_interrupts_a_leave() -> None:
    lab = after("leave 2", "kill 2")
    assert lives(lab, "moot-2") == ["started", "leaving", "killed"]
    assert [command.error for command in lab.history.of(Command)] == ["", "moot-2 exited during the request"]


def test_a_leave_that_was_interrupted_does_not_affect_the_next_one() -> None:
    lab = after("leave 2", "restart 2", "leave 2")
    assert lives(lab, "moot-2") == ["started", "leaving", "killed", "started", "leaving", "left"]


def test_a_request_to_a_member_that_stays_paused_times_out() -> None:
    lab = after("query uptime by 2", "pause 2", wait=130.0)
    assert lab.history.of(Command)[-1].error == "moot-2 did not finish the request within 120 s"
    assert not lab.busy


@pytest.mark.parametrize("snapshots", [False, True])
@pytest.mark.parametrize("operations", [("restart all",), ("leave 2", "start 2"), ("add 2", "restart 6")])
def test_members_that_start_find_their_pool(operations: tuple[str, ...], snapshots: bool) -> None:
    lab = after(*operations, wait=40.0, snapshots=snapshots)
    assert lab.is_reached(Agreed())


def test_restarted_and_added_members_do_not_merge_separate_pools() -> None:
    lab = after("join 2 1", join=False)
    for text in ("restart 1 fresh", "restart 3", "add 1"):
        lab.do(parse_operation(text))
    lab.pass_time(lab.now + 10.0)
    assert lab.is_reached(Groups(3))
    assert {seen.subject for seen in lab.history.of(Seen) if seen.observer == "moot-5"} == {
        "moot-1",
        "moot-2",
        "moot-5",
    }
