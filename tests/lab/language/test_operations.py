"""Operations, selectors and amounts: parsing, formatting, and the faults that are active afterwards."""

from contextlib import suppress

import pytest
from hypothesis import given
from hypothesis import strategies as st

from moot.common.errors import ConfigError
from moot.gossip.faults.model import Clock, LinkFault
from moot.lab.language import operations as op
from moot.lab.language.amounts import format_share, parse_share
from moot.lab.language.faults import ActiveFaults, apply, effects
from moot.lab.language.operations import Links, Operation, inverse
from moot.lab.language.selectors import parse_selector, select
from moot.lab.language.syntax import VERBS, format_operation, parse_operation
from tests.lab.language.strategies import OPERATIONS

NAMES = [f"moot-{number}" for number in range(1, 13)]


@pytest.mark.parametrize(
    ("text", "operation"),
    [
        ("loss 0.1 udp", op.Loss(0.1, links=Links(protocol="udp"))),
        ("cut a→b tcp", op.Cut(links=Links(("a",), ("b",), protocol="tcp"))),
        ("cut all udp", op.Cut(links=Links(protocol="udp"))),
        ("cut all port rpc", op.Cut(links=Links(port="rpc"))),
        ("heal reject tcp port rpc", op.Heal("reject", protocol="tcp", port="rpc")),
        ("partition 1,2  3-5", op.Partition((("1", "2"), ("3-5",)))),
        ("clock 3 -5s drift -1%", op.SetClock(("3",), Clock(-5.0, -0.01))),
        ("heal loss 1>2", op.Heal("loss", Links(("1",), ("2",)))),
        ("restart 4 via 1 fresh", op.Restart(("4",), via=("1",), fresh=True)),
        ("start via", op.Start(("via",))),
        ("add 2 dc west tag a=b alone", op.Add(2, alone=True, datacenter="west", tags=(("a", "b"),))),
        ("add serf", op.Add(1, "serf")),
        ("prune ghost by 2", op.Prune(("ghost",), by=("2",))),
        ("event deploy by 1", op.SendEvent("deploy", by=("1",))),
        ("event deploy v2 by 1", op.SendEvent("deploy", "v2", by=("1",))),
        ("key install second", op.KeyRequest("install", "second")),
    ],
)
def test_text_is_parsed_into_an_operation(text: str, operation: Operation) -> None:
    assert parse_operation(text) == operation


@pytest.mark.slow
@pytest.mark.parametrize("verb", VERBS)
@given(data=st.data())
def test_parsing_is_the_inverse_of_formatting(verb: str, data: st.DataObject) -> None:
    operation = data.draw(OPERATIONS[verb])
    assert operation.verb == verb
    assert parse_operation(format_operation(operation)) == operation


@pytest.mark.parametrize(
    ("text", "fault"),
    [
        ("loss 10%", LinkFault(loss=0.1)),
        ("delay 50ms±20ms a>b", LinkFault(source=frozenset("a"), to=frozenset("b"), delay=0.03, jitter=0.04)),
        ("duplicate 5% c", LinkFault(source=frozenset("c"), both_ways=True, duplicate=0.05)),
        (
            "reorder 10% 50ms a↔b",
            LinkFault(source=frozenset("a"), to=frozenset("b"), both_ways=True, reorder=0.1, reorder_delay=0.05),
        ),
        ("loss 1% udp", LinkFault(transport="packet", loss=0.01)),
        ("cut all>a tcp", LinkFault(to=frozenset("a"), transport="stream", loss=1.0)),
        ("reject all port rpc", LinkFault(port="rpc", loss=1.0, rejects=True)),
        ("mtu 1280 udp", LinkFault(transport="packet", mtu=1280)),
    ],
)
def test_operations_on_links_are_faults(text: str, fault: LinkFault) -> None:
    assert list(effects(applied(text)).links.values()) == [fault]


@pytest.mark.parametrize(
    ("text", "hint"),
    [
        ("", "no operation"),
        ("explode 3", "no operation 'explode'"),
        ("loss", "loss PERCENT"),
        ("loss 110%", "not a fraction"),
        ("kill 2 3", "write it as: kill 2,3"),
        ("kill 2 now", "write it as: kill MEMBERS"),
        ("sleep 5s", 'after = "5s"'),
        ("delay 100", "100 needs a unit, as in 100ms"),
        ("slow 2 300", "300 needs a unit"),
        ("reorder 10% 50", "50 needs a unit"),
        ("delay soon", "not a duration"),
        ("delay 10ms±20ms", "negative"),
        ("cut", "cut '1>2'.* or cut all"),
        ("reject udp", "reject all"),
        ("add region a.b", "not a valid region"),
        ("cut a>b>c", "is not a selector"),
        ("loss 10% a b", "loss PERCENT"),
        ("cut 3 port", "port NAME"),
        ("drop all>2", "choose from alive, suspect"),
        ("drop alive 2 tcp", "leaves push/pulls"),
        ("drop alive 2 port rpc", "omit `port`"),
        ("mtu 1k", "not a number of bytes"),
        ("mtu 67", "between 68 and 65535"),
        ("slow 3", "slow MEMBERS"),
        ("clock 3", "clock MEMBERS"),
        ("clock 3 drift -100%", "drift"),
        ("heal thyself", "heal .KIND"),
        ("cut '1>2'", "only a shell needs them"),
        ('kill "!3"', "only a shell needs them"),
        ("kill", "kill MEMBERS"),
        ("kill 3 via 1", "kill MEMBERS"),
        ("key forge x", "install KEY"),
        ("key list x", "install KEY"),
    ],
)
def test_an_invalid_operation_is_refused_with_a_hint(text: str, hint: str) -> None:
    with pytest.raises(ConfigError, match=hint):
        parse_operation(text)


words = st.sampled_from(
    ["1", "a>b", "all", "all<>2", "10%", "1s±1s", "udp", "by", "via", "off", "drift", "loss", "use"]
)


@given(st.sampled_from(list(VERBS)), st.lists(words | st.text("abx019,<>-%±.+ms→!*[", max_size=8), max_size=4))
def test_any_text_is_an_operation_or_a_config_error(verb: str, arguments: list[str]) -> None:
    with suppress(ConfigError):
        parse_operation(" ".join([verb, *arguments]))


@given(st.floats(0, 1))
def test_fractions_survive_being_written(part: float) -> None:
    assert parse_share(format_share(part)) == pytest.approx(part, abs=1e-6)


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
    assert select(parse_selector(selector), NAMES) == tuple(f"moot-{number}" for number in numbers)


@pytest.mark.parametrize("selector", ["13", "0", "5-3", "unknown", "x*", "", "a b", "1,,2", "!"])
def test_selectors_that_select_no_member_are_refused(selector: str) -> None:
    with pytest.raises(ConfigError):
        select(parse_selector(selector), NAMES)


def applied(*texts: str) -> ActiveFaults:
    """The faults after these operations, which must be resolved."""
    active: ActiveFaults = ()
    for operation in map(parse_operation, texts):
        assert isinstance(operation, op.Fault | op.Heal | op.Clear)
        active = apply(active, operation)
    return active


def texts_of(faults: ActiveFaults) -> list[str]:
    return [format_operation(fault) for fault in faults]


@pytest.mark.parametrize(
    ("done", "left"),
    [
        (["loss 10%", "loss 20% a>b", "loss 30%"], ["loss 30%", "loss 20% a>b"]),
        (["loss 10%", "loss 20% a>b udp", "cut c", "heal loss a>b udp"], ["loss 10%", "cut c"]),
        (["loss 10%", "loss 20% a>b udp", "partition a,b", "heal loss"], ["partition a,b"]),
        (["loss 10%", "partition a,b", "heal partition"], ["loss 10%"]),
        (["loss 100%", "loss 100% a>b", "heal cut a>b"], ["loss 100%"]),
        (["loss 100%", "heal cut all"], []),
        (["delay 1s tcp", "heal delay all tcp"], []),
        (["cut a<>b", "cut a>b", "heal cut b<>a"], ["cut a>b"]),
        (["loss 10% a>b udp", "loss 5% tcp", "heal loss udp"], ["loss 5% tcp"]),
        (["slow a,b 1s", "slow a 2s", "slow b off"], ["slow a 2s"]),
        (["drop alive a", "drop dead a", "drop alive b", "heal drop alive a"], ["drop dead a", "drop alive b"]),
        (["drop alive a", "drop dead a", "drop alive b", "heal drop a", "heal cut"], ["drop alive b"]),
        (["cut all<>a", "heal cut a"], []),
        (["cut a", "reject a", "heal cut a"], ["reject a"]),
        (["cut a", "cut a port rpc", "heal cut a"], ["cut a port rpc"]),
        (["cut a", "cut b port rpc", "cut c port http", "heal cut port rpc"], ["cut a", "cut c port http"]),
    ],
)
def test_a_fault_replaces_one_of_its_kind_and_way_until_it_is_healed(done: list[str], left: list[str]) -> None:
    assert texts_of(applied(*done)) == left


FAULTS = [
    "partition a,b",
    "loss 10%",
    "delay 50ms±20ms a<>b",
    "duplicate 5% all>c udp",
    "cut d tcp",
    "reject d tcp port rpc",
    "mtu 1280 a>b",
    "drop alive all>b",
    "drop leave-intent all>b",
    "reorder 10% 50ms a>all",
    "slow a 300ms",
    "clock b +5s drift -1%",
    "clock c +1s",
    "flood a",
]


def test_faults_stay_active_until_they_are_cleared() -> None:
    assert texts_of(applied(*FAULTS)) == FAULTS
    assert applied(*FAULTS, "clear") == ()


@pytest.mark.parametrize("text", FAULTS)
def test_the_inverse_of_a_fault_ends_it(text: str) -> None:
    undo = inverse(parse_operation(text))
    assert undo is not None
    assert applied(text, format_operation(undo)) == ()


def test_only_lasting_changes_have_an_inverse() -> None:
    assert inverse(op.Prune(("a",))) is None
    assert inverse(op.Kill(("a",))) == op.Start(("a",))
