"""The proxy in front of a Serf agent, which cannot apply faults itself. Here the agent is a plain transport."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, closing, suppress

import pytest
import trio
import trio.testing

from moot.agent.cluster import serf_proxy
from moot.agent.cluster.serf_proxy import SerfProxy
from moot.gossip.counters import Counters
from moot.gossip.faults.conditions import Conditions
from moot.gossip.faults.operations import Operation, apply
from moot.gossip.net.faulty import FaultInjector, FaultyTransport
from moot.gossip.net.transport import ByteStream, Transport
from moot.gossip.record import Address
from tests.support.pool import PATIENCE, until


class End:
    """A transport that keeps the packets it receives."""

    def __init__(self, injector: FaultInjector | None = None) -> None:
        kind, options = (FaultyTransport, [injector]) if injector else (Transport, [])
        self.transport = kind.bind("127.41.4.1", 0, Counters(), *options)
        self.address = self.transport.address
        self.send = self.transport.send_packet
        self.received: list[tuple[bytes, Address]] = []

    def handle(self, data: bytes, source: Address) -> None:
        self.received.append((data, source))


class ProxiedAgent:
    """An agent behind its proxy, and two members that communicate with it."""

    def __init__(self) -> None:
        self.injector = FaultInjector("serf", relays=True, owner=lambda source, here: "one", seed=1)
        self.proxy, self.agent, self.first, self.second = End(self.injector), End(), End(), End()
        self.apply()

    def apply(self, *operations: str) -> None:
        """Replace the faults."""
        conditions, names = Conditions(), ["serf", "one", "two"]
        for operation in operations:
            apply(conditions, Operation(operation), names)
        addresses = dict(zip(names, ([end.address] for end in (self.agent, self.first, self.second)), strict=True))
        self.injector.update(conditions, addresses, frozenset(names))


@asynccontextmanager
async def proxied(*, gone: bool = False) -> AsyncIterator[ProxiedAgent]:
    """Run the agent, its proxy and the members. With `gone`, no agent listens at the address that the proxy uses."""

    async def respond(stream: ByteStream) -> None:
        async with stream:
            await stream.send_all(b"re: " + await stream.receive_some(100))

    setup = ProxiedAgent()
    agent = setup.agent.transport
    address = Address.parse("127.41.4.2", agent.address.port) if gone else agent.address
    with (
        closing(setup.proxy.transport),
        closing(agent),
        closing(setup.first.transport),
        closing(setup.second.transport),
    ):
        async with trio.open_nursery() as nursery:
            for end in (setup.agent, setup.first, setup.second):
                nursery.start_soon(end.transport.receive_packets, end.handle)
            nursery.start_soon(agent.accept_streams, respond, nursery)
            nursery.start_soon(SerfProxy(setup.proxy.transport, address).run)  # type: ignore[arg-type]  # checked above
            await trio.testing.wait_all_tasks_blocked()
            yield setup
            nursery.cancel_scope.cancel()


async def test_packets_reach_the_agent_and_its_responses_their_senders() -> None:
    async with proxied() as setup:
        setup.first.send(b"1", setup.proxy.address)
        setup.second.send(b"2", setup.proxy.address)
        await until(lambda: len(setup.agent.received) == 2)
        for data, source in setup.agent.received:
            setup.agent.send(b"re: " + data, source)
        await until(lambda: setup.first.received == [(b"re: 1", setup.proxy.address)])
        await until(lambda: setup.second.received == [(b"re: 2", setup.proxy.address)])
        setup.apply("cut one>serf")
        setup.first.send(b"lost", setup.proxy.address)
        setup.second.send(b"3", setup.proxy.address)
        await until(lambda: len(setup.agent.received) == 3)
        assert setup.agent.received[-1][0] == b"3"


async def test_streams_pass_with_the_faults_of_passive_members() -> None:
    async with proxied() as setup:
        for operations, least in (((), 0.0), (("delay 100ms one<>serf tcp",), 0.2)):
            setup.apply(*operations)
            began = trio.current_time()
            with trio.fail_after(PATIENCE):
                async with await setup.first.transport.dial(setup.proxy.address) as stream:
                    await stream.send_all(b"hello")
                    assert await stream.receive_some(100) == b"re: hello"
            assert trio.current_time() - began >= least


async def test_a_stream_ends_if_the_agent_has_ended() -> None:
    async with proxied(gone=True) as setup:
        setup.first.send(b"lost", setup.proxy.address)
        with trio.fail_after(PATIENCE), suppress(trio.BrokenResourceError):
            async with await setup.first.transport.dial(setup.proxy.address) as stream:
                assert await stream.receive_some(10) == b""


async def test_the_proxy_forgets_the_peer_that_was_silent_longest(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(serf_proxy, "ROUTES_MAX", 1)
    async with proxied() as setup:
        setup.first.send(b"x", setup.proxy.address)
        await until(lambda: len(setup.agent.received) == 1)
        setup.second.send(b"x", setup.proxy.address)
        await until(lambda: len(setup.agent.received) == 2)
        for _, source in setup.agent.received:
            setup.agent.send(b"response", source)
        await until(lambda: len(setup.second.received) == 1)
        assert setup.first.received == []
