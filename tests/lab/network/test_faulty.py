"""Injected faults on real sockets: which side applies them, and what they do to packets and streams."""

from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, closing
from math import inf
from typing import Any

import pytest
import trio
import trio.testing
from trio.testing import MockClock

from moot.gossip.address import Address
from moot.gossip.counters import Counters
from moot.gossip.faults.model import RETRY_FIRST, Faults, LinkFault
from moot.gossip.net.transport import ByteStream, Transport
from moot.gossip.swim.effects import Timer
from moot.lab.network.faulty import DelayLine, FaultInjector, FaultyMachine, FaultyStream, FaultyTransport
from tests.support.pool import PATIENCE, until


class Member:
    """A member that keeps the packets it receives, and echoes streams."""

    def __init__(self, name: str) -> None:
        self.name = name
        self.counters = Counters()
        injector = FaultInjector(name, seed=1)
        self.transport = FaultyTransport.bind("127.41.2.1", 0, self.counters, injector)
        self.address = self.transport.address
        self.received: list[bytes] = []

    def send(self, data: bytes, to: Member) -> None:
        self.transport.send_packet(data, to.address)

    def handle(self, data: bytes, source: Address) -> None:
        self.received.append(data)

    async def echo(self, stream: ByteStream) -> None:
        try:
            async with stream:
                while data := await stream.receive_some():
                    await stream.send_all(data)
        except trio.BrokenResourceError:
            self.counters.streams_broken += 1

    async def exchange(self, to: Member) -> float:
        """Connect and wait for an echo. Returns the seconds that it took."""
        began = trio.current_time()
        with trio.fail_after(PATIENCE):
            async with await self.transport.dial(to.address) as stream:
                await stream.send_all(b"hello")
                assert await stream.receive_some() == b"hello"
        return trio.current_time() - began


@asynccontextmanager
async def running(*members: Member) -> AsyncIterator[Callable[[Faults], None]]:
    """Run members, and yield a function that sets their faults. No injector knows the member `unknown`."""
    addresses = {member.name: member.address for member in members if member.name != "unknown"}

    def update(faults: Faults) -> None:
        for member in members:
            member.transport.injector.update(faults, addresses)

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
        one.transport.injector.update(fault(delay=0.3), {"one": one.address, "two": two.address})
        began = trio.current_time()
        Transport.send_packet(one.transport, b"ping", two.address)  # bypasses the injector
        await until(lambda: refused == [two.address])
        assert trio.current_time() - began >= 0.3


async def test_without_faults_packets_and_streams_pass_directly() -> None:
    one = Member("one")
    one.send(b"x", one)
    assert one.counters.packets_out == 1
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


async def test_the_receiver_applies_the_faults_of_unknown_senders() -> None:
    one, two, unknown = Member("one"), Member("two"), Member("unknown")
    async with running(one, two, unknown) as update:
        update(fault(loss=1.0))
        for other in (unknown, two):
            Transport.send_packet(other.transport, other.name.encode(), one.address)  # bypasses the injector
        await until(lambda: one.counters.packets_in == 2)
        assert one.received == [b"two"]


async def test_a_firewall_refuses_packets_and_connections_but_not_its_own_errors() -> None:
    one, two, refused = Member("one"), Member("two"), list[Address]()
    one.transport.report_refusals(refused.append)
    async with running(one, two) as update:
        update(fault(loss=1.0, rejects=True))
        one.send(b"rejected", two)
        assert refused == []  # the engine is still sending
        await until(lambda: refused == [two.address])
        with pytest.raises(ConnectionRefusedError):
            await one.exchange(two)
        assert (one.counters.packets_out, two.received) == (0, [])


async def test_an_mtu_counts_the_headers_and_spares_streams() -> None:
    one, two = Member("one"), Member("two")
    async with running(one, two) as update:
        update(fault(mtu=100))
        one.send(bytes(73), two)
        one.send(bytes(72), two)
        await until(lambda: two.received == [bytes(72)])
        update(fault(mtu=1))
        await one.exchange(two)


async def test_the_number_of_delayed_packets_is_limited(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("moot.lab.network.faulty.DELAYED_MAX", 2)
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


async def test_an_established_stream_survives_a_firewall_that_rejects_its_data() -> None:
    one, two = Member("one"), Member("two")
    async with running(one, two) as update, await one.transport.dial(two.address) as stream:
        update(fault(loss=1.0, rejects=True))
        async with trio.open_nursery() as nursery:
            nursery.start_soon(stream.send_all, b"hello")
            await trio.testing.wait_all_tasks_blocked()
            assert len(nursery.child_tasks) == 1
            update(Faults())
        assert await stream.receive_some() == b"hello"


async def test_a_stream_is_delayed_in_both_directions() -> None:
    one, two = Member("one"), Member("two")
    async with running(one, two) as update:
        update(fault(delay=0.05))
        # Connecting takes one round trip, and the data takes another.
        assert await one.exchange(two) >= 0.2


async def test_data_that_arrived_together_is_delayed_together(autojump_clock: MockClock) -> None:
    injector = FaultInjector("one")
    injector.update(fault(delay=1.0), {})
    near, far = trio.testing.memory_stream_pair()
    stream = FaultyStream(near, injector, "two")  # type: ignore[arg-type]  # no socket
    await far.send_all(bytes(10 * 65_536))
    began = trio.current_time()
    assert sum([len(await stream.receive_some(65_536)) for _ in range(10)]) == 10 * 65_536
    assert trio.current_time() - began == 1.0
    await stream.send_all(b"reply")
    assert trio.current_time() - began == 2.0


async def test_the_sockets_of_a_node_use_its_injector() -> None:
    injector = FaultInjector("a")
    with closing(FaultyMachine(injector).open_transport("127.41.0.1", 0, Counters())) as transport:
        assert isinstance(transport, FaultyTransport)
        assert transport.injector is injector


async def test_a_held_member_loses_no_time_and_no_packets(autojump_clock: MockClock) -> None:
    one, two = Member("one"), Member("two")
    injector = two.transport.injector
    fired: list[float] = []
    timers = injector.create_timers(lambda *_: fired.append(trio.current_time()), lambda *_: True)
    async with trio.open_nursery() as nursery:
        with injector.hold():
            nursery.start_soon(two.transport.receive_packets, two.handle)
            nursery.start_soon(timers.run, lambda: None, lambda _: None)
            timers.add(injector.now() + 1.0, Timer.REAP, 0)
            one.send(b"early", two)
            await trio.sleep(60.0)
            assert (two.received, fired) == ([], [])
        await trio.sleep(2.0)
        autojump_clock.autojump_threshold = inf
        autojump_clock.rate = 1.0
        await until(lambda: two.received == [b"early"])
        assert fired == [61.0]
        nursery.cancel_scope.cancel()
    one.transport.close()
    two.transport.close()
