"""`detection` fails if a crash is listed as left, unless a request can have caused that."""

import pytest
from msgspec.structs import replace

from moot.agent.client_requests import ForceLeaveBegan
from moot.lab.history.history import History
from moot.lab.history.records import Command, Record, RemovalBegan
from moot.lab.language.operations import ForceLeave
from moot.lab.programs.moot.direct_requests import record_of
from tests.support.runs import (
    POLLED,
    crash,
    fault,
    force_leave,
    history,
    life,
    prune,
    saw,
    started,
    symptoms,
    verdict,
    with_capabilities,
)


def shown_as_left(*records: Record) -> History:
    return history(crash(10, "c"), saw(12, "a", "c", "failed"), saw(12, "b", "c", "left"), records)


def test_a_crash_must_not_be_listed_as_left() -> None:
    (evidence,) = verdict(shown_as_left(), "detection").evidence
    assert evidence.text == "b listed c as left, although c had crashed, and no member had forced it to leave"
    assert evidence.at == 12


@pytest.mark.parametrize(
    "records",
    [
        pytest.param([started(15, "c")], id="it restarts soon"),
        pytest.param([force_leave(11, "x"), RemovalBegan(11, "a", "x")], id="another member is forced out"),
        pytest.param([life(20, "a", "leaving")], id="another member leaves"),
    ],
)
def test_other_events_are_no_excuse(records: list[Record]) -> None:
    assert symptoms(shown_as_left(*records), "detection") == ["b c dead-as-left"]


@pytest.mark.parametrize(
    "records",
    [
        pytest.param([force_leave(11, "c")], id="a force-leave"),
        pytest.param([prune(50, "c")], id="a prune"),
        pytest.param([Command(11, ForceLeave(("c",), by=("a",)), error="timed out")], id="a request that failed"),
        pytest.param([record_of(ForceLeaveBegan("curl", "c"), "a", 11)], id="its sender dies during the request"),
        pytest.param([life(9, "c", "leaving")], id="an interrupted leave"),
        pytest.param([life(10.1, "c", "leaving")], id="a leave that is reported late"),
        pytest.param([saw(9, "c", "c", "leaving")], id="only its own list shows the leave"),
        pytest.param(fault(10, 20, "flood a"), id="a flood forges leaves"),
        pytest.param([saw(5, "a", "x", "alive", address="a:2")], id="an agent outside the cluster"),
    ],
)
def test_any_leave_or_removal_is_an_excuse(records: list[Record]) -> None:
    assert verdict(shown_as_left(*records), "detection")


def test_another_program_can_force_a_member_out_unseen() -> None:
    assert verdict(with_capabilities(shown_as_left(), POLLED, names="a"), "detection")


def test_only_in_a_scenario_the_lab_knows_all_requests_to_serf() -> None:
    beside_serf = with_capabilities(shown_as_left(), replace(POLLED, is_exact=True), names="a")
    assert symptoms(beside_serf, "detection") == ["b c dead-as-left"]
    assert verdict(replace(beside_serf, scenario=""), "detection")
