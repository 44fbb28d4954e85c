"""Operations, selectors and amounts: parsing, formatting, and their effect on Faults."""

import pickle

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from moot.gossip.errors import ConfigError
from moot.gossip.faults.model import Faults, LinkFault
from moot.lab.model.amounts import share, share_text
from moot.lab.model.operations import Operation, active, apply
from moot.lab.model.selectors import select

NAMES = [f"moot-{number}" for number in range(1, 13)]


@pytest.mark.parametrize(
    ("text", "parts"),
    [
        ("loss 0.1 udp", {"PERCENT": "0.1", "WAY": "", "udp|tcp": "udp"}),
        ("cut a→b tcp", {"WAY": "a→b", "udp|tcp": "tcp"}),
        ("cut udp", {"WAY": "", "udp|tcp": "udp"}),
        ("partition 1,2  3-5", {"GROUPS": "1,2 3-5"}),
        ("clock 3 -5s drift -1%", {"MEMBERS": "3", "CLOCK": "-5s drift -1%"}),
        ("heal loss 1>2", {"KIND": "loss", "WAY": "1>2", "udp|tcp": ""}),
        ("restart 4 via 1 fresh", {"MEMBERS": "4", "VIA": "1", "fresh": "fresh"}),
        ("start via", {"MEMBERS": "via", "VIA": "", "fresh": ""}),
        ("prune ghost by 2", {"MEMBER": "ghost", "BY": "2"}),
        ("event deploy by 1", {"NAME": "deploy", "PAYLOAD": "", "BY": "1"}),
        ("event deploy v2 by 1", {"NAME": "deploy", "PAYLOAD": "v2", "BY": "1"}),
        ("key install second", {"KEY": "install second", "BY": ""}),
    ],
)
def test_an_operation_has_the_parts_of_its_form(text: str, parts: dict[str, str]) -> None:
    operation = Operation(text)
    assert operation.parts == parts
    assert operation.with_parts() == operation == pickle.loads(pickle.dumps(operation))


@pytest.mark.parametrize(
    ("text", "fault"),
    [
        ("loss 10%", LinkFault(loss=0.1)),
        ("delay 50ms±20ms a>b", LinkFault(source=frozenset("a"), to=frozenset("b"), delay=0.03, jitter=0.04)),
        ("duplicate 5% 3", LinkFault(source=frozenset("c"), both_ways=True, duplicate=0.05)),
        (
            "reorder 10% 50ms 1↔2",
            LinkFault(source=frozenset("a"), to=frozenset("b"), both_ways=True, reorder=0.1, reorder_delay=0.05),
        ),
        ("loss 1% udp", LinkFault(transport="packet", loss=0.01)),
        ("cut all>1 tcp", LinkFault(to=frozenset("a"), transport="stream", loss=1.0)),
    ],
)
def test_operations_on_links_are_faults(text: str, fault: LinkFault) -> None:
    assert list(applied(text).links.values()) == [fault]


@pytest.mark.parametrize(
    ("text", "hint"),
    [
        ("", "no operation"),
        ("explode 3", "no operation 'explode'"),
        ("loss", "loss PERCENT"),
        ("loss 110%", "not a fraction"),
        ("delay soon", "not a duration"),
        ("delay 10ms±20ms", "negative"),
        ("cut a>b>c", "is not a selector"),
        ("loss 10% a b", "loss PERCENT"),
        ("slow 3", "slow MEMBERS"),
        ("clock 3", "clock MEMBERS"),
        ("clock 3 drift -100%", "drift"),
        ("heal thyself", "heal .KIND"),
        ("kill", "kill MEMBERS"),
        ("kill 3 via 1", "kill MEMBERS"),
        ("key forge x", "install KEY"),
        ("key list x", "install KEY"),
    ],
)
def test_an_invalid_operation_is_refused_with_a_hint(text: str, hint: str) -> None:
    with pytest.raises(ConfigError, match=hint):
        Operation(text)


@given(
    st.text(alphabet="abx0123456789 ,<>-%±.+msKB/→!*[", max_size=40), st.sampled_from(["loss", "delay", "cut", ""])
)
def test_any_text_is_an_operation_or_a_config_error(text: str, verb: str) -> None:
    try:
        operation = Operation(f"{verb} {text}")
    except ConfigError:
        return
    assert operation.with_parts() == operation


@given(st.floats(0, 1))
def test_fractions_survive_being_written(part: float) -> None:
    assert share(share_text(part)) == pytest.approx(part, abs=1e-6)


@pytest.mark.parametrize(
    ("selector", "numbers"),
    [
        ("3", [3]),
        ("moot-3", [3]),
        ("2-4", [2, 3, 4]),
        ("moot-1*", [1, 10, 11, 12]),
        ("12,1,moot-1", [1, 12]),
        ("all", list(range(1, 13))),
        ("!2-12", [1]),
        ("1-5,!3", [1, 2, 4, 5]),
    ],
)
def test_selectors_name_members_in_their_order(selector: str, numbers: list[int]) -> None:
    assert select(selector, NAMES) == [f"moot-{number}" for number in numbers]


@pytest.mark.parametrize("selector", ["13", "0", "5-3", "unknown", "x*", "", "a b", "1,,2", "!"])
def test_selectors_that_select_no_member_are_refused(selector: str) -> None:
    with pytest.raises(ConfigError):
        select(selector, NAMES)


def applied(*text: str) -> Faults:
    """The faults after these operations on a, b, c and d."""
    faults = Faults()
    for operation in text:
        assert apply(faults, Operation(operation), ["a", "b", "c", "d"])
    return faults


@pytest.mark.parametrize(
    ("done", "left"),
    [
        (["loss 10%", "loss 20% a>b", "loss 30%"], ["loss 30%", "loss 20% a>b"]),
        (["loss 10%", "loss 20% a>b udp", "cut c", "heal loss a>b udp"], ["loss 10%", "cut c"]),
        (["loss 10%", "loss 20% a>b udp", "partition a,b", "heal loss"], ["partition a,b"]),
        (["loss 10%", "partition a,b", "heal partition"], ["loss 10%"]),
        (["loss 100%", "loss 100% a>b", "heal cut a>b"], ["cut all"]),
        (["loss 100%", "heal cut all"], []),
        (["delay 1s tcp", "heal delay all tcp"], []),
        (["cut a<>b", "cut a>b", "heal cut b<>a"], ["cut a>b"]),
        (["loss 10% a>b udp", "loss 5% tcp", "heal loss udp"], ["loss 5% tcp"]),
        (["cut all<>a", "heal cut a"], []),
    ],
)
def test_a_fault_replaces_one_of_its_kind_and_way_until_it_is_healed(done: list[str], left: list[str]) -> None:
    assert active(applied(*done)) == left


def test_a_member_cannot_be_in_two_groups_of_a_partition() -> None:
    faults = applied("partition a,a b")
    with pytest.raises(ConfigError, match="b is in two groups"):
        apply(faults, Operation("partition 1,2 2-3"), ["a", "b", "c"])
    assert active(faults) == ["partition a b"]


def test_active_faults_are_listed_as_the_operations_that_cause_them() -> None:
    operations = [
        *("partition a,b", "loss 10%", "delay 50ms±20ms a<>b", "duplicate 5% all>c udp", "cut d tcp"),
        *("reorder 10% 50ms a>all", "slow a 300ms", "clock b +5s drift -1%", "clock c +1s", "disk-full c"),
    ]
    faults = applied(*operations)
    assert active(faults) == operations
    assert msgspec.json.decode(msgspec.json.encode(faults), type=Faults) == faults
    assert applied(*operations, "clear") == Faults()
    for text in operations:
        end = Operation(text).inverse
        assert end is not None
        assert active(applied(text, end)) == []


def test_operations_on_processes_do_not_change_faults() -> None:
    assert not apply(Faults(), Operation("kill a"), ["a"])
    assert Operation("prune a").inverse is None
    assert Operation("kill a").inverse == "start a"
