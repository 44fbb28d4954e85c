"""Every cell of the table at the top of `membership` is true, and the users' page shows the same table."""

from collections.abc import Callable
from pathlib import Path

import pytest

from moot.gossip.messages.swim import Dead
from moot.gossip.serf import membership
from moot.gossip.serf.members import MemberStatus
from tests.support.serf import SERF_TIMERS, SerfDriver

LINES = [line for line in str(membership.__doc__).splitlines() if line.startswith("|")]
HEADER, _, *ROWS = ([cell.strip() for cell in line.split("|")[1:-1]] for line in LINES)
CELLS = [(status, name, cell) for status, *cells in ROWS for name, cell in zip(HEADER[1:], cells, strict=True)]
INPUTS: dict[str, Callable[[SerfDriver], None]] = {
    "alive message": lambda node: node.alive("b", inc=2),
    "declared dead": lambda node: node.receive(Dead(1, "b", "observer")),
    "announces its death": lambda node: node.receive(Dead(1, "b", "b")),
    "join intent": lambda node: node.join_intent("b", 9),
    "leave intent": lambda node: node.leave_intent("b", 9),
    "prune": lambda node: node.leave_intent("b", 9, prune=True),
}


def status_of_b(node: SerfDriver) -> str:
    if status := node.status("b"):
        return status.value
    return "pruned" if node.serf.inspect("b").is_pruned else "unknown"


@pytest.mark.parametrize("answers", [False, True])
@pytest.mark.parametrize(("before", "name", "cell"), CELLS)
def test_a_cell(node: SerfDriver, before: str, name: str, cell: str, answers: bool) -> None:
    if before == "pruned":
        node.in_status("b", MemberStatus.FAILED)
        node.leave_intent("b", 5, prune=True)
    elif before != "unknown":
        node.in_status("b", MemberStatus(before))
    at_once, later = {
        "": (before, before),
        "alive (see below)": ("alive", "alive"),  # test_hidden.py has the exception
        "alive if it answers": (before, "alive" if answers else before),
        "pruned in 6 s": ("leaving", "pruned"),
    }.get(cell, (cell, cell))
    INPUTS[name](node)
    assert status_of_b(node) == at_once
    if answers:
        node.answers("b")
    node.run(6.0, *SERF_TIMERS)
    assert status_of_b(node) == later


def test_the_table_is_complete_and_in_the_docs() -> None:
    listed = {status.value for status in MemberStatus if status is not MemberStatus.NONE}
    assert {status for status, *_ in ROWS} == {"unknown", "pruned", *listed}
    assert HEADER[1:] == list(INPUTS)
    assert "\n".join(LINES) in (Path(__file__).parents[3] / "docs/guides/members.md").read_text()
