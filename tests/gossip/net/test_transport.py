"""The UDP and TCP sockets of a node."""

import errno
import socket
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from unittest.mock import DEFAULT, Mock

import pytest
import trio
from trio.testing import MockClock

from moot.common.errors import ConfigError
from moot.gossip.address import Address
from moot.gossip.counters import Counters
from moot.gossip.net import transport
from moot.gossip.net.transport import DRAIN_MAX, ByteStream, Transport, peer_address, refused_packets, to_address
from tests.support.counting import another_task
from tests.support.pool import PATIENCE, until

HOST = "127.41.1.1"
HOSTS = [HOST, "::1"]


class End:
    """A transport, and the packets that it received."""

    def __init__(self, host: str) -> None:
        self.counters = Counters()
        self.transport = Transport.bind(host, 0, self.counters)
        self.address = self.transport.address
        self.send = self.transport.send_packet
        self.arrived, self._packets = trio.open_memory_channel[tuple[bytes, Address]](10_000)

    def handle(self, data: bytes, source: Address) -> None:
        self.arrived.send_nowait((data, source))

    async def receive(self) -> tuple[bytes, Address]:
        with trio.fail_after(PATIENCE):
            return await self._packets.receive()


@asynccontextmanager
async def ends(*hosts: str) -> AsyncIterator[list[End]]:
    """Transports that receive packets until the block ends."""
    opened = [End(host) for host in hosts]
    async with trio.open_nursery() as nursery:
        for end in opened:
            nursery.start_soon(end.transport.receive_packets, end.handle)
        yield opened
        nursery.cancel_scope.cancel()
    for end in opened:
        end.transport.close()


@pytest.mark.parametrize("host", HOSTS)
async def test_packets_arrive_in_order_from_the_address_that_also_receives(host: str) -> None:
    async with ends(host, host) as (one, two):
        for number in range(100):
            one.send(b"%d" % number, two.address)
        assert [await two.receive() for _ in range(100)] == [(b"%d" % number, one.address) for number in range(100)]
        assert one.counters.packets_out == two.counters.packets_in == 100
        assert one.counters.bytes_out == two.counters.bytes_in == 190


@pytest.mark.parametrize("retries", [False, True])
async def test_packets_that_cannot_be_sent_are_counted(retries: bool) -> None:
    async with ends(HOST, HOST) as (one, two):
        if retries:
            one.transport.report_refusals(lambda address: None)
        one.send(b"x", Address.parse("::1", 7946))
        one.send(b"x", Address(b"odd", 7946))
        one.send(bytes(65_508), two.address)
        assert one.counters.unsent == {"EAFNOSUPPORT": 2, "EMSGSIZE": 1}
        assert one.transport.send_errors == {errno.EAFNOSUPPORT: 2, errno.EMSGSIZE: 1}
        one.send(b"", two.address)  # ignored by the receiver
        one.send(bytes(65_507), Address(bytes(10) + b"\xff\xff" + two.address.ip, two.address.port))
        assert await two.receive() == (bytes(65_507), one.address)


async def test_the_ipv6_wildcard_address_is_used_for_ipv4_too() -> None:
    async with ends("::", HOST, "::1") as (both, four, six):
        for end, host in ((four, "127.41.1.2"), (six, "::1")):
            end.send(b"hello", Address.parse(host, both.address.port))
            assert await both.receive() == (b"hello", end.address)
            both.send(b"reply", end.address)
            assert (await end.receive())[0] == b"reply"


async def test_a_batch_of_packets_is_limited_by_number_and_cpu_time(
    mock_clock: MockClock, monkeypatch: pytest.MonkeyPatch
) -> None:
    end = End(HOST)
    received: list[bytes] = []

    def handle(data: bytes, source: Address) -> None:
        received.append(data)
        mock_clock.jump(60)

    monkeypatch.setattr("time.thread_time", lambda: 0.002 * len(received))
    for number in range(20):
        end.send(b"%d" % number, end.address)
    end.transport.drain(handle, 2, 60)
    assert received == [b"0", b"1"]
    end.transport.drain(handle, 64, 0.005)
    assert len(received) == 5
    end.transport.close()


async def test_a_flood_of_packets_leaves_time_for_other_tasks() -> None:
    end = End(HOST)
    async with another_task() as turns, trio.open_nursery() as nursery:
        for _ in range(50):
            end.send(b"x", end.address)
        nursery.start_soon(end.transport.receive_packets, end.send)  # each packet causes the next one
        await until(lambda: end.counters.packets_in >= 20 * DRAIN_MAX)
        assert len(turns) >= end.counters.packets_in // DRAIN_MAX - 1
        nursery.cancel_scope.cancel()
    end.transport.close()


@pytest.mark.parametrize(("host", "other"), [(HOST, HOST), ("::1", "::1"), ("::", HOST)])
async def test_refused_packets_are_reported_and_no_other_is_lost(host: str, other: str) -> None:
    async with ends(host, other) as (one, two):
        with socket.socket(socket.AF_INET6 if ":" in other else socket.AF_INET, socket.SOCK_DGRAM) as udp:
            udp.bind((other, 0))
            closed = to_address(*udp.getsockname()[:2])
        reports, refused = trio.open_memory_channel[Address](100)
        one.transport.report_refusals(reports.send_nowait)
        for number in range(10):
            one.send(b"x", closed)
            one.send(b"%d" % number, two.address)
        assert [(await two.receive())[0] for _ in range(10)] == [b"%d" % number for number in range(10)]
        with trio.fail_after(PATIENCE):
            assert {await refused.receive() for _ in range(10)} == {closed}
        assert one.counters.packets_out == 20
        assert set(one.counters.unsent) == {"ECONNREFUSED"}
        assert not one.transport.send_errors
        assert list(refused_packets(one.transport._udp)) == []


@pytest.mark.parametrize("host", HOSTS)
async def test_streams_use_the_same_port_and_waiting_ones_are_accepted_together(host: str) -> None:
    peers: list[Address | None] = []

    async def serve(stream: ByteStream) -> None:
        async with stream:
            peers.append(peer_address(stream))
            await stream.send_all(await stream.receive_some(100))

    async with ends(host) as (end,), trio.open_nursery() as nursery:
        streams = [await end.transport.dial(end.address) for _ in range(40)]
        nursery.start_soon(end.transport.accept_streams, serve, nursery)
        for _ in range(10):
            await trio.lowlevel.checkpoint()
        assert {to_address(*stream.socket.getsockname()[:2]) for stream in streams} == set(peers)
        for stream in streams:
            async with stream:
                await stream.send_all(b"echo")
                assert await stream.receive_some(100) == b"echo"
        nursery.cancel_scope.cancel()


@pytest.mark.parametrize("kind", [socket.SOCK_STREAM, socket.SOCK_DGRAM], ids=["tcp", "udp"])
async def test_a_port_in_use_is_named(kind: socket.SocketKind) -> None:
    with socket.socket(socket.AF_INET, kind) as other:
        other.bind((HOST, 0))
        port = other.getsockname()[1]
        with pytest.raises(ConfigError, match=rf"cannot listen on {HOST}:{port}: address already in use"):
            Transport.bind(HOST, port, Counters())


@pytest.mark.parametrize(("host", "port"), [("localhost", 0), ("", 0), ("127.0.0.1", 70_000), ("1.2.3", 0)])
async def test_invalid_addresses_are_refused(host: str, port: int) -> None:
    with pytest.raises(ConfigError):
        Transport.bind(host, port, Counters())


async def test_port_0_is_tried_again_if_the_selected_port_is_in_use(monkeypatch: pytest.MonkeyPatch) -> None:
    in_use = OSError(errno.EADDRINUSE, "Address already in use")
    monkeypatch.setattr(transport, "_bind_pair", Mock(wraps=transport._bind_pair, side_effect=[in_use, DEFAULT]))
    Transport.bind(HOST, 0, Counters()).close()
