"""A request that never succeeds is named, unless the lab is the reason."""

import pytest
from msgspec.structs import replace

from moot.lab.history.records import Command, Record
from moot.lab.language.operations import Custom, Join
from moot.lab.runs import library
from moot.lab.runs.requests import allows_all_failures, never_succeeded, sent_requests
from tests.support.runs import crash, fault, history, pause

JOIN = Command(20, Join(("a",), ("b",)), seconds=5, error="broken", is_excused=True)
WRITE = replace(JOIN, operation=Custom("write", by=("a",)))


@pytest.mark.parametrize(
    ("records", "kinds"),
    [
        pytest.param([JOIN], ["join"], id="broken"),
        pytest.param([JOIN, Command(30, JOIN.operation)], [], id="succeeds once"),
        pytest.param([WRITE, Command(30, Custom("read", by=("a",)))], ["call write"], id="another call succeeds"),
        pytest.param([Command(20, JOIN.operation, error="a is paused")], [], id="refused by the lab"),
        pytest.param([JOIN, crash(18, "a")], [], id="killed meanwhile"),
        pytest.param([JOIN, crash(21, "a")], ["join"], id="killed later"),
        pytest.param([JOIN, *pause(18, 30, "a")], [], id="paused meanwhile"),
        pytest.param([JOIN, crash(10, "b")], [], id="the target is dead"),
        pytest.param([JOIN, crash(21, "b")], ["join"], id="the target is killed later"),
        pytest.param([JOIN, *pause(10, 30, "b")], [], id="the target is paused"),
        pytest.param([JOIN, *pause(10, 12, "b")], ["join"], id="the target was paused earlier"),
        pytest.param([replace(JOIN, operation=Join(("a",), ("host:1",)))], ["join"], id="the target is an address"),
        pytest.param([JOIN, *fault(10, 30, "mtu 250")], [], id="small MTU"),
        pytest.param([JOIN, *fault(10, 30, "mtu 250 c")], ["join"], id="another member has a small MTU"),
        pytest.param([JOIN, *fault(10, 18, "partition b")], [], id="cut off"),
        pytest.param([JOIN, *fault(10, 30, "partition c")], ["join"], id="another member is cut off"),
    ],
)
def test_requests_that_never_succeeded(records: list[Record], kinds: list[str]) -> None:
    assert [failed.kind for failed in never_succeeded(sent_requests(history(records)))] == kinds


def test_the_cause_of_an_error_is_shown_even_if_it_is_on_a_later_line() -> None:
    (failed,) = never_succeeded([replace(JOIN, error="1 error occurred:\n\t* i/o timeout\n")])
    assert failed.error == "1 error occurred: * i/o timeout"


def test_a_program_may_refuse_the_requests_that_built_in_scenarios_allow_to_fail() -> None:
    assert not [name for name in library.names() if allows_all_failures(library.scenario(name))]
