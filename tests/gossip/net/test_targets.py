"""Join targets: their forms, and the addresses that they resolve to."""

import socket
from collections.abc import Sequence

import pytest
import trio
from trio.testing import MockClock

from moot.gossip.address import Address
from moot.gossip.join_target import ResolveError, parse_target
from moot.gossip.net.sockets import Zones
from moot.gossip.net.targets import join_targets, resolve_target
from moot.gossip.swim.events import JoinDone, Ticket
from tests.support.pool import ScriptedResolver
from tests.support.swim import REFUSED


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("10.0.0.1", ("10.0.0.1", 4648)),
        ("s1.global/10.0.0.1:7946", ("10.0.0.1", 7946)),
        ("a/b/10.0.0.1", ("10.0.0.1", 4648)),
        ("fe80::1:7946", ("fe80::1:7946", 4648)),
        ("[::1]", ("::1", 4648)),
        ("n/[::1]:7946", ("::1", 7946)),
        ("host.example:1", ("host.example", 1)),
        ("host.example:65535", ("host.example", 65535)),
        ("host.example:", ("host.example", 4648)),
    ],
)
def test_targets_are_parsed(text: str, expected: tuple[str, int]) -> None:
    assert parse_target(text, 4648) == expected


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        ("", "no host given"),
        (":7946", "no host given"),
        ("/10.0.0.1", "empty node name provided"),
        ("10.0.0.1:99999", "value out of range"),
        ("10.0.0.1:0", "value out of range"),
        ("10.0.0.1:-1", "is not a number"),
        ("10.0.0.1:٣", "is not a number"),
        ("[::1", "brackets"),
        ("[::1]7946", "brackets"),
    ],
)
def test_invalid_targets_are_refused_with_the_cause(text: str, cause: str) -> None:
    with pytest.raises(ResolveError, match=cause):
        parse_target(text, 4648)


async def test_a_name_is_resolved_to_all_its_addresses_each_time(autojump_clock: MockClock) -> None:
    table = {"pool": ["10.0.0.1", "10.0.0.2", "10.0.0.1"]}
    trio.socket.set_custom_hostname_resolver(ScriptedResolver(table))
    assert await resolve_target("pool:5", 7946, 1, Zones()) == [
        Address.parse("10.0.0.1", 5),
        Address.parse("10.0.0.2", 5),
    ]
    table["pool"] = table["3.pool"] = ["10.0.0.3"]
    assert await resolve_target("3.pool", 7946, 1, Zones()) == [Address.parse("10.0.0.3", 7946)]
    assert await resolve_target("pool", 7946, 1, Zones()) == [Address.parse("10.0.0.3", 7946)]
    assert await resolve_target("::1", 7946, 1, Zones()) == [Address.parse("::1", 7946)]
    with pytest.raises(ResolveError, match="lookup unknown: name or service not known"):
        await resolve_target("unknown", 7946, 1, Zones())
    with pytest.raises(ResolveError, match="lookup slow: i/o timeout"):
        await resolve_target("slow", 7946, 1, Zones())


async def test_both_forms_of_an_ipv4_address_are_one_target() -> None:
    trio.socket.set_custom_hostname_resolver(ScriptedResolver({"pool": ["::ffff:10.0.0.1", "10.0.0.1"]}))
    for target in ("pool", "::ffff:10.0.0.1"):
        assert await resolve_target(target, 7946, 30, Zones()) == [Address.parse("10.0.0.1", 7946)]


@pytest.mark.parametrize("name", ["a" * 70 + ".example", "nul\0byte"])
async def test_names_that_no_resolver_accepts_are_refused(name: str) -> None:
    with pytest.raises(ResolveError):
        await resolve_target(name, 7946, 5, Zones())


@pytest.mark.parametrize("host", ["3", "127.1", "127.0.0.010", "0x7f.0.0.1", "\N{FULLWIDTH DIGIT THREE}"])
async def test_numbers_that_only_the_c_library_reads_as_an_address_are_refused(host: str) -> None:
    with pytest.raises(ResolveError, match="no such host"):
        await resolve_target(host, 7946, 5, Zones())


async def test_a_link_local_target_keeps_its_zone() -> None:
    zones, (index, name) = Zones(), socket.if_nameindex()[0]
    (address,) = await resolve_target(f"[fe80::2%{name}]:5", 7946, 1, zones)
    assert address == Address.parse("fe80::2", 5)
    hosts = [zones.host(Address.parse(host, 5)) for host in ("fe80::2", "fe80::3", "fd00::2")]
    assert hosts == [f"fe80::2%{index}", f"fe80::3%{index}", "fd00::2"]
    with pytest.raises(ResolveError, match="this host has no interface none9"):
        await resolve_target("fe80::2%none9", 7946, 1, zones)


async def test_each_address_is_joined_once_and_as_soon_as_it_is_known(autojump_clock: MockClock) -> None:
    trio.socket.set_custom_hostname_resolver(ScriptedResolver({"pool": ["10.0.0.1", "10.0.0.2", "10.0.0.3"]}))
    contacted: list[tuple[str, float]] = []

    async def join(addresses: Sequence[Address]) -> JoinDone:
        contacted.extend((address.host, trio.current_time()) for address in addresses)
        await trio.sleep(1.0)
        return JoinDone(Ticket(1), tuple((address, REFUSED) for address in addresses))

    outcomes = await join_targets(
        ["slow", "pool", "10.0.0.1"],
        lambda target: resolve_target(target, 7946, 10, Zones()),
        join,
        skip=[Address.parse("10.0.0.3", 7946)],
    )
    assert sorted(contacted) == [("10.0.0.1", 0.0), ("10.0.0.2", 0.0)]
    assert [(outcome.target, outcome.ip, outcome.failure and outcome.failure.detail) for outcome in outcomes] == [
        ("slow", "", "lookup slow: i/o timeout"),
        ("pool", "10.0.0.1", "refused"),
        ("pool", "10.0.0.2", "refused"),
        ("pool", "10.0.0.3", None),
        ("10.0.0.1", "10.0.0.1", "refused"),
    ]
