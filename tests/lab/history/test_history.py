"""History files, and the records that an Observer makes of an engine's events."""

import json
from itertools import groupby
from pathlib import Path

import pytest
from hypothesis import given

from moot.common.errors import ConfigError
from moot.gossip.sim import VirtualPool
from moot.gossip.sim.cluster import Exited, SimEvent
from moot.lab.history.history import decode_record, encode_record, load
from moot.lab.history.observer import Observer
from moot.lab.history.records import Command, KeyState, Record, Seen
from moot.lab.language.syntax import parse_operation
from moot.lab.language.views import Status
from tests.lab.language.strategies import records

FIXTURES = Path(__file__).parents[2] / "fixtures"


@pytest.mark.slow
@given(records)
def test_a_record_is_read_as_it_was_written(record: Record) -> None:
    line = encode_record(record)
    assert line.isascii()
    assert decode_record(line) == record


def test_a_history_of_real_agents_is_written_as_it_was_read() -> None:
    lines = (FIXTURES / "lab" / "real-agents.jsonl").read_text().splitlines()
    assert list(load(lines).dump()) == lines


@pytest.mark.parametrize(
    ("lines", "number"),
    [
        ([], 1),
        (['{"t": "ended", "at": 1}'], 1),
        (['{"moot-history": 1}'], 1),
        *(
            (['{"moot-history": 4}', line], 2)
            for line in (
                "",
                "[" * 100_000,
                '{"t": "nonsense", "at": 1}',
                '{"t": "ended", "at": 1e999}',
                '{"t": "ended", "at": 1, "more": 1}',
            )
        ),
    ],
)
def test_an_invalid_history_is_refused_with_the_number_of_the_line(lines: list[str], number: int) -> None:
    with pytest.raises(ConfigError, match=f"line {number}"):
        load(lines)


# observers


def observed_pool() -> tuple[VirtualPool, list[Record]]:
    """A pool of three, and a list that receives the records of its first member."""
    cluster = VirtualPool(3, seed=1)
    recorded: list[Record] = []
    observer = Observer("n0", recorded.append)

    def listen(at: float, name: str, event: SimEvent) -> None:
        if name == "n0" and not isinstance(event, Exited):
            observer.on_event(at, event)

    cluster.listeners.append(listen)
    cluster.boot_cold()
    cluster.run_until(cluster.converged, 10.0)
    return cluster, recorded


def changes_of(subject: str, recorded: list[Record]) -> list[tuple[Status, bool]]:
    """The distinct consecutive (status, suspected) pairs."""
    seen = [(one.status, one.suspected) for one in recorded if isinstance(one, Seen) and one.subject == subject]
    return [change for change, _ in groupby(seen)]


def test_a_suspected_member_keeps_its_status_until_it_fails() -> None:
    cluster, recorded = observed_pool()
    cluster.crash("n2", host_down=True)
    cluster.run_for(60.0)
    assert changes_of("n2", recorded) == [(Status.ALIVE, False), (Status.ALIVE, True), (Status.FAILED, False)]


def test_a_suspicion_of_a_pruned_member_is_not_recorded() -> None:
    cluster, recorded = observed_pool()
    cluster.crash("n2", host_down=True)
    cluster.force_leave("n0", "n2", prune=True)
    cluster.run_for(60.0)
    assert changes_of("n2", recorded)[-1] == (Status.NONE, False)


def test_keys_are_recorded_as_hashes_and_only_when_they_change() -> None:
    recorded: list[Record] = []
    observer = Observer("a", recorded.append)
    for at, keys in enumerate([[b"first"], [b"first"], [b"second", b"first"]]):
        observer.on_keys(at, keys)
    assert [(state.at, len(state.keys)) for state in recorded if isinstance(state, KeyState)] == [(0, 1), (2, 2)]
    assert "first" not in encode_record(recorded[0])


@pytest.mark.parametrize(
    ("text", "parts"),
    [
        ("kill a", None),
        ("cut c<>t", ["cut ", ["c"], "<>", ["t"], ""]),
        ("partition a,b,c d e,f,g", ["partition ", ["a", "b", "c"], " ", ["d"], " ", ["e", "f", "g"], ""]),
        ("loss 5% a,b,c>a,b,c udp", ["loss 5% ", ["a", "b", "c"], ">", ["a", "b", "c"], " udp"]),
    ],
)
def test_lists_of_names_are_separate_parts_for_the_page(text: str, parts: list[object] | None) -> None:
    display = json.loads(encode_record(Command(1.0, parse_operation(text))))["display"]
    assert display["text"] == text
    assert display.get("parts") == parts
