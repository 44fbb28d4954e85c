"""A node that is late reads its backlog before its timers fire. Both clocks advance only with the packets."""

import socket

import pytest
import trio
from trio.testing import MockClock

from moot.gossip.address import Address
from moot.gossip.net.node import Node
from moot.gossip.net.transport import CATCH_UP_REST, CATCH_UP_TIME, DRAIN_TIME
from tests.support.pool import open_pool, settings_of

CPU_PER_PACKET = 0.001
SLOWDOWN = 30


async def test_under_a_flood_a_starved_node_catches_up_once_and_then_lets_other_tasks_run(
    mock_clock: MockClock, monkeypatch: pytest.MonkeyPatch
) -> None:
    def on_packet(_node: Node, data: bytes, _source: Address) -> None:
        mock_clock.jump(SLOWDOWN * CPU_PER_PACKET)
        flood.send(data)

    monkeypatch.setattr(Node, "_on_packet", on_packet)
    async with open_pool(settings_of("n0")) as pool:
        node = pool["n0"]
        monkeypatch.setattr("time.thread_time", lambda: CPU_PER_PACKET * node.counters.packets_in)
        with socket.socket(type=socket.SOCK_DGRAM) as flood:
            flood.connect((node.settings.bind_host, node.address.port))
            for _ in range(10):
                flood.send(b"junk")
            mock_clock.jump(16)
            end = trio.current_time() + SLOWDOWN * CATCH_UP_TIME + CATCH_UP_REST - 1
            turns = []
            while (before := trio.current_time()) < end:
                await trio.lowlevel.checkpoint()
                turns.append((trio.current_time() - before) / SLOWDOWN)
            flood.connect(flood.getsockname())
            for _ in range(10):  # the last packets
                await trio.lowlevel.checkpoint()
    *others, longest = sorted(turns)
    assert longest > CATCH_UP_TIME - CPU_PER_PACKET
    assert max(others) < 3 * DRAIN_TIME
