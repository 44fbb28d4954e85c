"""Injected faults on real sockets: which side applies them, and what they do to packets and streams."""

import os
import socket
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager, closing, suppress
from pathlib import Path
from typing import Any, cast
from unittest.mock import Mock

import pytest
import trio
import trio.testing
from trio.testing import MockClock

from moot.gossip.counters import Counters
from moot.gossip.faults.model import RETRY_FIRST, Faults, LinkFault
from moot.gossip.net.event_feed import SnapshotNote
from moot.gossip.net.node import Node
from moot.gossip.net.transport import ByteStream, Transport, to_address
from moot.gossip.record import Address
from moot.lab.cluster.network.faulty import DelayLine, FaultInjector, FaultyMachine, FaultyStream, FaultyTransport
from moot.lab.cluster.network.updates import dialling_process
from moot.lab.model.operations import Fault
from moot.lab.model.operations.faults import effects
from moot.lab.model.operations.syntax import parse_operation
from moot.lab.programs.serf import proxy as serf_proxy
from moot.lab.programs.serf.proxy import SerfProxy
from tests.support.pool import PATIENCE, open_pool, settings_of, until


class Member:
    """A member that keeps the packets it receives, and echoes streams."""

    def __init__(self, name: str, **options: Any) -> None:
        self.name = name
        self.counters = Counters()
        injector = FaultInjector(name, seed=1, **options)
        self.transport = FaultyTransport.bind("127.41.2.1", 0, self.counters, injector)
        self.address = self.transport.address
        self.received: list[bytes] = []
        self.sources: list[Address] = []

    def send(self, data: bytes, to: "Member") -> None:
        self.transport.send_packet(data, to.address)

    def handle(self, data: bytes, source: Address) -> None:
        self.received.append(data)
        self.sources.append(source)

    async def echo(self, stream: ByteStream) -> None:
        try:
            async with stream:
                while data := await stream.receive_some():
                    await stream.send_all(data)
        except trio.BrokenResourceError:
            self.counters.streams_broken += 1

    async def exchange(self, to: "Member") -> float:
        """Connect and wait for an echo. Returns the seconds that it took."""
        began = trio.current_time()
        with trio.fail_after(PATIENCE):
            async with await self.transport.dial(to.address) as stream:
                await stream.send_all(b"hello")
                assert await stream.receive_some() == b"hello"
        return trio.current_time() - began


@asynccontextmanager
async def running(*members: Member, passive: Sequence[str] = ()) -> AsyncIterator[Callable[[Faults], None]]:
    """Run members, and yield a function that sets their faults. No injector knows the member `unknown`."""
    addresses = {member.name: [member.address] for member in members if member.name != "unknown"}

    def update(faults: Faults) -> None:
        for member in members:
            member.transport.injector.update(faults, addresses, frozenset(passive))

    update(Faults())
    async with trio.open_nursery() as nursery:
        for member in members:
            nursery.start_soon(member.transport.receive_packets, member.handle)
            nursery.start_soon(member.transport.accept_streams, member.echo, nursery)
        yield update
        nursery.cancel_scope.cancel()
    for member in members:
        member.transport.close()


def fault(**options: Any) -> Faults:
    return Faults(links={"test": LinkFault(**options)})


async def test_the_error_from_a_closed_port_is_delayed_like_a_packet() -> None:
    one, two, refused = Member("one"), Member("two"), list[Address]()
    one.transport.report_refusals(refused.append)
    two.transport.close()
    async with running(one):
        one.transport.injector.update(fault(delay=0.3), {"one": [one.address], "two": [two.address]}, frozenset())
        began = trio.current_time()
        Transport.send_packet(one.transport, b"ping", two.address)  # bypasses the injector
        await until(lambda: refused == [two.address])
        assert trio.current_time() - began >= 0.3


async def test_without_faults_packets_and_streams_pass_directly() -> None:
    one = Member("one", owner=Mock(side_effect=AssertionError("no member is passive")))
    one.send(b"x", one)
    assert one.counters.packets_out == 1
    assert one.transport.injector.is_passive("unknown")
    async with running(one):
        await one.exchange(one)


async def test_each_delayed_call_runs_at_its_own_time(nursery: trio.Nursery, autojump_clock: MockClock) -> None:
    line, times = DelayLine(), list[float]()
    nursery.start_soon(line.run)
    for after in (5.0, 3.0):
        line.add(after, lambda: times.append(trio.current_time()))
    await trio.sleep(6.0)
    assert times == [3.0, 5.0]


async def test_the_sender_drops_delays_and_duplicates_packets() -> None:
    one, two = Member("one"), Member("two")
    async with running(one, two) as update:
        update(fault(source=frozenset({"one"}), to=frozenset({"two"}), loss=1.0))
        one.send(b"lost", two)
        two.send(b"passes", one)
        await until(lambda: one.received == [b"passes"])
        update(fault(duplicate=1.0, delay=0.05))
        began = trio.current_time()
        one.send(b"late", two)
        update(Faults())
        one.send(b"first", two)
        await until(lambda: two.received == [b"first", b"late", b"late"])
        assert trio.current_time() - began >= 0.05


async def test_the_receiver_applies_the_faults_of_passive_and_unknown_members() -> None:
    one, active, passive, unknown = (Member(name) for name in ("one", "active", "passive", "unknown"))
    async with running(one, active, passive, unknown, passive=["passive"]) as update:
        update(fault(loss=1.0))
        for other in (passive, unknown, active):
            Transport.send_packet(other.transport, other.name.encode(), one.address)  # bypasses the injector
        await until(lambda: one.counters.packets_in == 3)
        assert one.received == [b"active"]


async def test_a_relay_applies_faults_only_to_packets_for_passive_members() -> None:
    relay, one, passive = Member("front", is_proxy=True), Member("one"), Member("passive")
    async with running(relay, one, passive, passive=["front", "passive"]) as update:
        update(fault(loss=1.0))
        relay.send(b"x", passive)
        relay.send(b"x", one)
        await until(lambda: one.counters.packets_in == 1)
        assert passive.received == []


async def test_the_number_of_delayed_packets_is_limited(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("moot.lab.cluster.network.faulty.DELAYED_MAX", 2)
    one, two = Member("one"), Member("two")
    async with running(one, two) as update:
        update(fault(delay=0.05))
        for _ in range(3):
            one.send(b"x", two)
        await until(lambda: len(two.received) == 2)
        assert one.counters.dropped_out == 1


async def test_a_slow_member_processes_packets_and_streams_late() -> None:
    one, two = Member("one"), Member("two")
    async with running(one, two) as update:
        update(Faults(slow={"two": 0.1}))
        began = trio.current_time()
        one.send(b"late", two)
        await until(lambda: two.received == [b"late"])
        assert trio.current_time() - began >= 0.1
        assert await one.exchange(two) >= 0.1


# streams


@pytest.mark.parametrize("way", [("one", "two"), ("two", "one")])
async def test_a_blocked_stream_continues_when_the_fault_ends(way: tuple[str, str]) -> None:
    one, two = Member("one"), Member("two")
    async with running(one, two) as update, trio.open_nursery() as nursery:
        source, to = way
        update(fault(source=frozenset({source}), to=frozenset({to}), loss=1.0, transport="stream"))
        nursery.start_soon(one.exchange, two)
        one.send(b"packet", two)
        await until(lambda: two.received == [b"packet"])
        await trio.sleep(2 * RETRY_FIRST)
        assert len(nursery.child_tasks) == 1
        update(Faults())


async def test_a_stream_is_delayed_in_both_directions() -> None:
    one, two = Member("one"), Member("two")
    async with running(one, two) as update:
        update(fault(delay=0.05))
        # Connecting takes one round trip, and the data takes another.
        assert await one.exchange(two) >= 0.2


async def test_data_that_arrived_together_is_delayed_together(autojump_clock: MockClock) -> None:
    injector = FaultInjector("one")
    injector.update(fault(delay=1.0), {}, frozenset())
    near, far = trio.testing.memory_stream_pair()
    stream = FaultyStream(near, injector, "two", is_client=True)  # type: ignore[arg-type]  # no socket
    await far.send_all(bytes(10 * 65_536))
    began = trio.current_time()
    assert sum([len(await stream.receive_some(65_536)) for _ in range(10)]) == 10 * 65_536
    assert trio.current_time() - began == 1.0
    await stream.send_all(b"reply")
    assert trio.current_time() - began == 2.0


async def test_a_node_with_a_full_disk_reports_it(tmp_path: Path) -> None:
    injector = FaultInjector("a")
    injector.update(Faults(disk_full={"a"}), {}, frozenset())
    async with open_pool() as pool:
        await pool.adopt(Node(settings_of("a", snapshot=tmp_path / "snapshot"), machine=FaultyMachine(injector)))
        with pool["a"].subscribe() as events, trio.fail_after(PATIENCE):
            async for event in events:
                if isinstance(event, SnapshotNote):
                    assert "No space left on device" in event.text
                    break


async def test_the_sockets_of_a_node_use_its_injector() -> None:
    injector = FaultInjector("a")
    with closing(FaultyMachine(injector).open_transport("127.41.0.1", 0, Counters())) as transport:
        assert isinstance(transport, FaultyTransport)
        assert transport.injector is injector


# the proxy in front of a Serf agent, which cannot apply faults itself


def set_faults(proxy: Member, members: Sequence[Member], *operations: str) -> None:
    """Replace the faults of the proxy. The members apply none themselves."""
    addresses = {member.name: [member.address] for member in members}
    faults = effects(cast(Fault, parse_operation(text)) for text in operations)
    proxy.transport.injector.update(faults, addresses, frozenset(addresses))


@asynccontextmanager
async def proxied(*, gone: bool = False) -> AsyncIterator[list[Member]]:
    """A proxy, its agent and two other members. With `gone`, no agent listens at the address that the proxy uses."""
    proxy = Member("serf", is_proxy=True, owner=lambda source, here: "one")
    members = [Member(name) for name in ("serf", "one", "two")]
    set_faults(proxy, members)
    address = Address.parse("127.41.4.2", members[0].address.port) if gone else members[0].address
    with closing(proxy.transport):
        async with running(*members), trio.open_nursery() as nursery:
            nursery.start_soon(SerfProxy(proxy.transport, address).run)
            await trio.testing.wait_all_tasks_blocked()
            yield [proxy, *members]
            nursery.cancel_scope.cancel()


async def test_packets_reach_the_agent_and_its_responses_their_senders() -> None:
    async with proxied() as (proxy, agent, one, two):
        one.send(b"1", proxy)
        two.send(b"2", proxy)
        await until(lambda: len(agent.received) == 2)
        for data, source in zip(agent.received, agent.sources, strict=True):
            agent.transport.send_packet(b"re: " + data, source)
        await until(lambda: one.received == [b"re: 1"])
        await until(lambda: two.received == [b"re: 2"])
        assert one.sources == two.sources == [proxy.address]
        set_faults(proxy, [agent, one, two], "cut one>serf")
        one.send(b"lost", proxy)
        two.send(b"3", proxy)
        await until(lambda: len(agent.received) == 3)
        assert agent.received[-1] == b"3"


async def test_streams_pass_with_the_faults_of_passive_members() -> None:
    async with proxied() as (proxy, agent, one, two):
        await one.exchange(proxy)
        set_faults(proxy, [agent, one, two], "delay 100ms one<>serf tcp")
        assert await one.exchange(proxy) >= 0.2


async def test_a_stream_ends_if_the_agent_has_ended() -> None:
    async with proxied(gone=True) as (proxy, _, one, _):
        one.send(b"lost", proxy)
        with trio.fail_after(PATIENCE), suppress(trio.BrokenResourceError):
            async with await one.transport.dial(proxy.address) as stream:
                assert await stream.receive_some(10) == b""


async def test_the_proxy_forgets_the_peer_that_was_silent_longest(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(serf_proxy, "ROUTES_MAX", 1)
    async with proxied() as (proxy, agent, one, two):
        one.send(b"x", proxy)
        await until(lambda: len(agent.received) == 1)
        two.send(b"x", proxy)
        await until(lambda: len(agent.received) == 2)
        for source in agent.sources:
            agent.transport.send_packet(b"response", source)
        await until(lambda: len(two.received) == 1)
        assert one.received == []


def test_the_process_that_opened_a_connection_is_found() -> None:
    with (
        socket.create_server(("127.41.3.1", 0)) as listener,
        socket.create_connection(listener.getsockname()) as link,
    ):
        source, to = to_address(*link.getsockname()), to_address(*link.getpeername())
        assert dialling_process(source, to, {"other": os.getppid(), "dialler": os.getpid()}) == "dialler"
        assert dialling_process(source, to, {"other": os.getppid(), "gone": 1 << 22}) is None
        assert dialling_process(to, source, {"dialler": os.getpid()}) is None
